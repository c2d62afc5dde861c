//! Deletes snapshots, and the data that only they need.
//!
//! Packs are marked first, and deleted by a prune 23 hours or more later. So a restore in progress keeps its packs, and a
//! prune that is interrupted, or that a deposed leader still runs, destroys nothing.
//!
//! A store's listings can be incomplete. That of the snapshots is compared with the catalog. The library refuses to plan if
//! an index file or a pack is not listed that one of those snapshots needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use backup_model::JobError;
use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{FileType, Id, LimitOption, PruneOptions, ReadBackend};

use crate::overlay::Overlay;
use crate::session::{OrDamage, Session, message_of};

/// How long a snapshot is kept that the catalog has never had. It is of a failed run, or newer than a restored catalog.
const UNKNOWN_KEPT: SignedDuration = SignedDuration::from_hours(30 * 24);
/// A prune rewrites up to a tenth of the repository, or this much: in a small one, a single pack is more than a tenth.
const REPACK_BYTES_MIN: u64 = 256 << 20;

pub(crate) fn run(
    session: &Session,
    kept: &BTreeSet<String>,
    expired: &BTreeSet<String>,
    started: Timestamp,
) -> Result<(), JobError> {
    // No backup has got as far as creating the repository.
    if kept.is_empty() && session.closed()?.config_id().or_damage()?.is_none() {
        return Ok(());
    }
    let repository = session.open()?;
    let listed: BTreeSet<SnapshotId> = repository.list().or_damage()?.collect();
    // Nothing is deleted unless all that is to stay can be read.
    let mut staying = BTreeMap::new();
    for name in kept {
        let id: SnapshotId = name.parse().or_damage()?;
        staying.insert(id, repository.get_file::<SnapshotFile>(&id).or_damage()?);
        if !listed.contains(&id) {
            return Err(incomplete(&format!(
                "{} exists, but is not listed",
                session.backend.path(FileType::Snapshot, &id)
            )));
        }
    }
    // Expired snapshots are deleted whether they are listed or not: the catalog forgets them after this prune.
    let mut removed: Vec<SnapshotId> =
        expired.difference(kept).map(|name| name.parse()).collect::<Result<_, _>>().or_damage()?;
    let mut unknown = BTreeMap::new();
    for id in listed {
        if !staying.contains_key(&id) && !removed.contains(&id) {
            unknown.insert(id, repository.get_file::<SnapshotFile>(&id).or_damage()?);
        }
    }
    // Ages count from the newest backup, not by the clock. A backup from a clock that was ahead is not the newest.
    let newest = staying.values().map(|snapshot| snapshot.time.timestamp()).filter(|time| *time <= started).max();
    let of_files = staying.values().chain(unknown.values()).filter(|snapshot| !is_dump(snapshot));
    let times_of_files: BTreeSet<Timestamp> = of_files.map(|snapshot| snapshot.time.timestamp()).collect();
    for (id, snapshot) in unknown {
        let time = snapshot.time.timestamp();
        let is_old = newest.is_some_and(|newest| newest.duration_since(time) > UNKNOWN_KEPT);
        // A run stores its dump first, and then its files with the same time.
        let is_of_failed_run = is_dump(&snapshot) && time < started && !times_of_files.contains(&time);
        if is_old || is_of_failed_run {
            removed.push(id);
        } else {
            staying.insert(id, snapshot);
        }
    }
    let packs = session.backend.list_with_size(FileType::Pack).or_damage()?;
    let tenth = packs.iter().map(|(_, size)| u64::from(*size)).sum::<u64>() / 10;
    let limit: LimitOption = format!("{}B", tenth.max(REPACK_BYTES_MIN)).parse().or_damage()?;
    let options = PruneOptions::default().fast_repack(true).max_repack(limit);
    // The library would list the snapshots again, and might get another answer.
    let staying: Vec<(Id, u32)> = staying.keys().map(|id| (**id, 0)).collect();
    let overlay = Overlay::new(Arc::clone(&session.backend), vec![(FileType::Snapshot, staying)]);
    let plan = session.open_through(Arc::new(overlay))?.prune_plan(&options);
    let plan = plan.map_err(|error| incomplete(message_of(&error).trim_end_matches('.')))?;
    repository.delete_snapshots(&removed).or_damage()?;
    repository.prune(&options, plan).or_damage()
}

fn is_dump(snapshot: &SnapshotFile) -> bool {
    snapshot.paths.contains("/dump")
}

/// This is not reported as damage, which would close a repository that may be intact.
fn incomplete(detail: &str) -> JobError {
    JobError::from(format!(
        "the store's listing is incomplete, or it has lost files ({detail}), so nothing was deleted: check its server, and \
         run `barque backup drill`"
    ))
}
