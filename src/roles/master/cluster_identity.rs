//! A new identity for the copy of a cluster, one master at a time: another cluster id and other addresses.

use std::path::Path;
use std::time::Duration;

use consensus::Member;
use database::Storage;
use identity::Epoch;

use crate::record::DATA;
use crate::{Error, record};

/// Longest wait for the release of the data folder.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

/// Assigns the master in this folder, which must not run, to the cluster `cluster`, whose `members` are matched by
/// name. To be done with all masters of the copy before any of them starts; repeating it does no harm.
///
/// The authorities stay, so that certificates and sealed Secrets are valid in both clusters.
///
/// # Errors
/// [`Error::NoMaster`] when the folder holds none; otherwise the reason why its files cannot be read or written.
pub fn assign_to_cluster(dir: &Path, cluster: &str, members: &[Member]) -> Result<(), Error> {
    let (mut record, _) = record::load(dir)?.ok_or_else(|| Error::NoMaster(dir.to_owned()))?;
    let cluster = Epoch::of_cluster(&record.cluster).id_of_cluster(cluster);
    let data = dir.join(DATA);
    if record.begun {
        Storage::must_exist(&data)?;
    }
    let storage = Storage::open(&data)?;
    let closed = storage.closed();
    let outcome = consensus::assign_to_cluster(&storage, &cluster, members);
    drop(storage);
    closed.wait(CLOSE_DEADLINE);
    outcome?;
    record.cluster = cluster;
    record::write(dir, &record)
}
