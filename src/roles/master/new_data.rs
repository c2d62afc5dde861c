//! Data that are prepared beside those of a master, and then take their place in one step.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::{Member, Remains};
use database::{Owner, Storage};
use identity::Epoch;
use jiff::Timestamp;
use state::{State, Stored};

use crate::health::FormerMasters;
use crate::record::{DATA, NEW_DATA, Record};
use crate::survivors::Hearsay;
use crate::{Error, Options, folder, record};

/// The new data. They are removed again unless they take over.
pub struct NewData {
    /// Closed before the folder is removed: fields are dropped in this order.
    storage: Storage,
    folder: Folder,
    /// Keeps others from opening the original until the new data have taken its place.
    _original: Option<File>,
    /// Keeps others from preparing data for the same master.
    _turn: File,
}

/// When the last change was made. The log's time alone can be hours behind after an outage; agents renew their Leases every few
/// seconds.
pub fn newest_change_ms(state: &State) -> u64 {
    // A node's clock may be wrong.
    let newest = renewals(state).into_iter().max().map(|at| at.min(base::clock::now()));
    newest.map_or(0, |at| u64::try_from(at.as_millisecond()).unwrap_or(0)).max(state.time_ms())
}

/// When each node has last renewed its Lease, by its own clock.
fn renewals(state: &State) -> Vec<Timestamp> {
    let renewed = |lease: &Arc<Stored>| lease.to_value().ok()?["spec"]["renewTime"].as_str()?.parse().ok();
    state.list_in(&"leases.coordination.k8s.io".into(), "kube-node-lease").filter_map(renewed).collect()
}

/// The second until which a state certainly has all pods, if it was taken at the time `taken` or before. Agents stop older pods that
/// it lacks, so this errs on the early side, whichever clock is ahead. Pure.
fn complete_until(mut renewals: Vec<Timestamp>, taken: Timestamp) -> u64 {
    renewals.sort();
    let median = renewals.get(renewals.len().saturating_sub(1) / 2);
    median.map_or(0, |at| u64::try_from(taken.min(*at).as_second()).unwrap_or(0))
}

/// A folder that is removed unless it is kept.
struct Folder {
    path: PathBuf,
    kept: bool,
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.kept {
            // The next attempt removes what this one cannot.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

impl NewData {
    /// A copy of the data of the master in `dir`, which must not run.
    pub fn copied(dir: &Path) -> Result<Self, Error> {
        let turn = folder::lock(dir)?;
        let folder = Folder::new(dir)?;
        let original = Some(database::copy(&dir.join(DATA), &folder.path)?);
        Ok(Self { storage: Storage::open(&folder.path)?, folder, _original: original, _turn: turn })
    }

    /// Empty data for the master in `dir`.
    pub fn empty(dir: &Path) -> Result<Self, Error> {
        let turn = folder::lock(dir)?;
        let folder = Folder::new(dir)?;
        Ok(Self { storage: Storage::open(&folder.path)?, folder, _original: None, _turn: turn })
    }

    /// The data.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Makes the master the only one of its cluster, with this state, which was taken at the time `taken` or before. Its epoch
    /// comes after that of the record and after all that agents have seen.
    pub fn take_over(
        self,
        options: &Options,
        (remains, taken): (Remains, Timestamp),
        seen: &Hearsay,
        record: &mut Record,
    ) -> Result<(), Error> {
        let own = Epoch::of_cluster(&record.cluster);
        let newest = if seen.epoch.is_after(&own) { &seen.epoch } else { &own };
        let epoch = newest.next(base::clock::now(), complete_until(renewals(&remains.state), taken));
        let cluster = epoch.id_of_cluster(&record.cluster);
        let member = Member {
            name: options.name.clone(),
            peer: options.peers.advertise.clone(),
            api: format!("https://{}", options.api.advertise),
        };
        let former = remains.members.values().map(|member| member.api.clone()).collect();
        remains.install(&self.storage, &Owner { cluster: cluster.clone(), id: record.id }, member, seen.revision)?;
        let Self { storage, mut folder, _original, _turn } = self;
        drop(storage);
        folder.kept = true;
        (record.cluster, record.begun, record.replaced, record.removed) = (cluster, true, true, false);
        record::write(&options.dir, record)?;
        // Only a hint for `barque status`: the recovery is complete without it.
        let _ = FormerMasters::record(&options.dir, former, base::clock::now());
        record::complete_replacement(&options.dir, record)
    }
}

impl Folder {
    fn new(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(NEW_DATA);
        match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::Replacement { place: path, reason: format!("failed to remove it: {error}") })
            }
            _ => Ok(Self { path, kept: false }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_timestamps_do_not_make_a_restored_state_look_newer() {
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        for (renewals, taken, expected) in
            [(&[100, 9_000, 98][..], 5_000, 100), (&[9_000, 100], 5_000, 100), (&[9_000], 101, 101), (&[], 101, 0)]
        {
            let found = complete_until(renewals.iter().copied().map(at).collect(), at(taken));
            assert_eq!(found, expected, "{renewals:?}");
        }
    }
}
