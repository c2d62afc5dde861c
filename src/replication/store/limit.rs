//! Size limit of the cluster's state. Each master keeps the whole state in memory and on its disk: without a limit,
//! anyone who may create objects could end all masters at once, and nothing can be deleted through an API that does not
//! run.
//!
//! Checked where a write is proposed, never where it is applied, so that masters with different limits still hold the
//! same state. Writes that are proposed at the same time do not see each other: together they may exceed the limit by
//! their own size.
//!
//! Agents, the scheduler, controllers and small updates have a reserve above the limit.

use access_model::{Record, Revocation};
use objects::sealing::DATA_KEYS;
use state::{Change, Origin, State, Transaction};

use crate::Error;

/// Default limit, in bytes as [`State::bytes`] counts; the same as the quota of etcd.
pub const STATE_BYTES_MAX: u64 = 2 << 30;

/// Growth up to which an update counts as a small one, in bytes: another number of replicas with its entry in
/// `managedFields`, a taint, the holder of a lease.
const SMALL_BYTES_MAX: u64 = 1024;

/// Size from which a write counts as a large one for the log: far above what agents and controllers write.
const LARGE_BYTES_MIN: usize = 64 << 10;

/// Events: nothing depends on them.
const EVENTS: &str = "events";

/// What controllers create even when they may create nothing else: without a data key no Secret can be written, and
/// without a ControllerRevision no StatefulSet or DaemonSet is reconciled, not even to be scaled down.
const RESERVED_RESOURCES: [&str; 2] = [DATA_KEYS, "controllerrevisions.apps"];

/// Checks a transaction against a limit of `max` bytes.
///
/// A transaction that does not make the state grow is always accepted, and so is one that sets a deletion timestamp,
/// with all that an eviction writes beside it. Beyond the limit there is a reserve for what brings a cluster back below
/// it and keeps it running meanwhile:
///
/// - Agents, scheduler and controllers may create objects up to an eighth beyond the limit: pods are replaced, and
///   nodes join that have a token already (a new token is a Secret, which a client creates). It is bounded because a
///   small object of a client can ask for any number of pods. Data keys and ControllerRevisions, which reconciling
///   needs first, have as much again for themselves, because a client can also ask for any number of revisions.
/// - Clients may make small updates up to a sixteenth beyond the limit; the rest is for pods and nodes. So a workload
///   with too many pods can still be scaled down, and a node drained. An object that is being deleted may grow by more:
///   it is removed once its finalizers have written down their progress.
/// - Updates by agents and controllers have no bound here. Statuses are removed with their objects, and some objects
///   are only deleted after a controller has written down its progress.
///
/// Events have no part in the reserve, whatever their origin. Revocations are always accepted, because they stop whoever
/// fills the state.
///
/// # Errors
/// [`Error::Full`].
pub(crate) fn check(state: &State, transaction: &Transaction, max: u64) -> Result<(), Error> {
    let (bytes, after) = (state.bytes(), state.bytes_after(&transaction.changes));
    if after <= bytes.max(max) || transaction.changes.iter().any(|change| marks_deletion(state, change)) {
        return Ok(());
    }
    let changes = &transaction.changes;
    let created: Vec<&str> = changes.iter().filter(|change| is_creation(state, change)).map(resource).collect();
    let is_small = after - bytes <= SMALL_BYTES_MAX || changes.iter().all(|change| is_being_deleted(state, change));
    let bound = match transaction.origin {
        _ if changes.iter().any(|change| resource(change) == EVENTS) => max,
        _ if changes.iter().all(|change| resource(change) == Revocation::RESOURCE) => return Ok(()),
        Origin::Client(_) | Origin::Editor { .. } if !created.is_empty() || !is_small => max,
        Origin::Client(_) | Origin::Editor { .. } => max.saturating_add(max / 16),
        Origin::Node(_) | Origin::Leader(_) if created.is_empty() => return Ok(()),
        Origin::Leader(_) if created.iter().all(|resource| RESERVED_RESOURCES.contains(resource)) => {
            max.saturating_add(max / 4)
        }
        Origin::Node(_) | Origin::Leader(_) => max.saturating_add(max / 8),
    };
    if after <= bound { Ok(()) } else { Err(Error::Full { bytes, max }) }
}

/// Checks a transaction while disks are nearly full and the state may hold `max` bytes: as [`check`], and nothing large
/// that does not make the state smaller, because it takes as much of the log as a new object.
pub(crate) fn check_under_disk_pressure(state: &State, transaction: &Transaction, max: u64) -> bool {
    let rewrites = transaction.size() > LARGE_BYTES_MIN
        && state.bytes_after(&transaction.changes) >= state.bytes()
        && !transaction.changes.iter().any(|change| marks_deletion(state, change));
    !rewrites && check(state, transaction, max).is_ok()
}

/// Whether a change sets the deletion timestamp of an object. Only a deletion writes that: updates keep what was there.
fn marks_deletion(state: &State, change: &Change) -> bool {
    let Change::Put { key, object } = change else { return false };
    object.meta.deleting && state.get(key).is_some_and(|stored| !stored.meta().deleting)
}

/// Whether an object exists and is being deleted.
fn is_being_deleted(state: &State, change: &Change) -> bool {
    state.get(change.key()).is_some_and(|stored| stored.meta().deleting)
}

fn resource(change: &Change) -> &str {
    change.key().resource.as_str()
}

fn is_creation(state: &State, change: &Change) -> bool {
    matches!(change, Change::Put { key, .. } if state.get(key).is_none())
}
