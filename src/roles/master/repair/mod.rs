//! The repair of a master that has found its data damaged: it waits for the clearance of the others, sets the data aside,
//! and starts empty. `consensus` finds the damage, makes the decision and refills the master.
//!
//! Files that are lost while the master runs are written again from memory instead (`keeper`).

mod file;
mod keeper;
mod location;
mod report;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping};
use consensus::{Applicant, Consensus, Denial, LastKnown, RepairOptions, TlsDialer};
use database::Storage;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{error, info, warn};

pub use self::file::RepairFile;
pub use self::keeper::Keeper;
pub use self::report::report;
use crate::certificates::Certificates;
use crate::{Error, Options, Record, folder, record};

/// Delay after the first failed write of the repair file.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Interval in which the progress of this master is stored.
const STORE_EVERY: Duration = Duration::from_secs(30);

/// What consensus needs to decide whether a state that differs is damage. `cluster` is the id with the epoch.
pub fn options(dir: &Path, cluster: String) -> RepairOptions {
    let is_on_trial = move |state: &state::State| {
        let Some(operation) = maintenance::records::operation(state, &cluster) else { return false };
        operation.may_take_back(versions::release())
    };
    RepairOptions { last_known: RepairFile::load(dir).last_known, is_on_trial: Arc::new(is_on_trial) }
}

/// Replaces the data of a stopped master, if `error` says that it is damaged. Does nothing once it is `stopping`.
///
/// # Errors
/// `error` if it has another cause or the master has no peers; else why it is not repaired.
pub async fn run(
    options: &Options,
    error: Error,
    up: &mut Option<oneshot::Sender<Record>>,
    stopping: &Stopping,
) -> Result<(), Error> {
    let (mut file, data) = (RepairFile::load(&options.dir), options.dir.join(record::DATA));
    // A data directory that is gone or empty may be on a disk that is not mounted.
    let is_repairable = |_: &String| file.last_known.has_peers() && folder::has_data(&data).unwrap_or(false);
    let Some(reason) = error.damage().filter(is_repairable) else { return Err(error) };
    let Some((record, authority)) = record::load(&options.dir)? else { return Err(error) };
    error!(reason, "the data of this master is damaged: it serves nothing, and asks the other masters for a repair");
    // The wait has no limit, and the machine's agent starts only after its master.
    if file.last_known.allows_repair(&record.cluster) {
        drop(up.take().map(|up| up.send(record.clone())));
    }
    if let Ok(storage) = Storage::must_exist(&data).and_then(|()| Storage::open(&data)) {
        file.last_known.update_from(&storage);
    }
    let applicant = Applicant {
        dialer: Arc::new(TlsDialer(Certificates::issue(&authority, &record, options)?.peer_client)),
        cluster: record.cluster,
        id: record.id,
        address: options.peers.advertise.clone(),
        other_masters: options.other_masters.clone(),
        last_known: file.last_known.clone(),
    };
    let not_before = Instant::now() + file.delay(base::clock::now());
    let clearance = match stopping.unless(applicant.wait_for_clearance(&reason, not_before)).await {
        None => return Ok(()),
        Some(Ok(clearance)) => clearance,
        Some(Err(Denial::Impossible(why))) => return Err(Error::NotRepaired { error: Box::new(error), why }),
        Some(Err(Denial::Removed)) => {
            return record::remove(&options.dir).and(Err(Error::Removed(options.dir.clone())));
        }
        Some(Err(Denial::Halted(error))) => return Err(error.into()),
    };
    // First, so that a repair which fails halfway counts against the limit.
    file.record_repair(reason, base::clock::now());
    file.save(&options.dir)?;
    let aside = database::replace(&data, |empty| clearance.prepare(empty))?;
    info!(kept = %aside.display(), "set the damaged data aside; the leader refills this master");
    Ok(())
}

/// Keeps on disk what a repair needs, until it is dropped.
pub async fn keep_stored(dir: Arc<Path>, consensus: Arc<Consensus>) {
    let mut stored: Option<LastKnown> = None;
    let mut retries = Backoff::doubling(RETRY_MIN, STORE_EVERY);
    loop {
        let Some(current) = consensus.last_known() else {
            consensus.refilled().await;
            continue;
        };
        // The progress of a single master is of no use: nobody can repair it.
        let is_stale = |known: &LastKnown| !current.has_same_masters(known) || current.has_peers() && current != *known;
        if stored.as_ref().is_none_or(is_stale) && !store(&dir, current.clone()).await {
            retries.wait().await;
            continue;
        }
        retries.reset();
        let _ = tokio::time::timeout(STORE_EVERY, consensus.masters_changed(stored.insert(current))).await;
    }
}

/// Stores what a repair needs, and returns whether that succeeded. A failure is only logged: the master works without it.
pub async fn store(dir: &Arc<Path>, last_known: LastKnown) -> bool {
    let dir = Arc::clone(dir);
    let Ok(written) = base::spawn_blocking(move || RepairFile::update(&dir, last_known)).await else { return false };
    written.inspect_err(|error| warn!(%error, "failed to store what this master needs to repair itself")).is_ok()
}
