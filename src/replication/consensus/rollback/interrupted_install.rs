//! Repair after a crash during the installation of a snapshot, which replaces the state and then purges the log.
//!
//! Releases up to 0.3.0 purged first. A master that crashed in between can apply none of its entries. It drops them, and
//! since it has acknowledged them, it counts as rolled back until it has caught up.

use database::{Batch, Durability, Owner, Storage};
use tracing::warn;

use super::ledger::Ledger;
use super::record;
use super::report::Mark;
use crate::raft_storage::state_machine::load_applied;
use crate::types::{LogId, Vote};
use crate::{Error, formats};

const PURGED: &str = "the last purged log id";

/// Repairs the storage of this master if it needs that. Blocks.
pub fn repair(storage: &Storage, owner: &Owner) -> Result<(), Error> {
    let purged: Option<LogId> = storage.last_purged()?.map(|bytes| formats::decode(PURGED, &bytes)).transpose()?;
    let applied = load_applied(storage)?.last;
    let mut batch = Batch::new();
    if purged <= applied {
        // openraft completes the purge itself only if the log ends in no later term than the snapshot.
        let last = storage.log_bounds()?.map(|(_, last)| last);
        if let Some(applied) = applied.filter(|applied| last.is_some_and(|last| last < applied.index)) {
            batch.purge(applied.index, formats::encode(PURGED, &applied)?);
            storage.write(&batch, Durability::Synced)?;
        }
        return Ok(());
    }
    let vote: Option<Vote> = storage.vote()?.map(|bytes| formats::decode("the vote", &bytes)).transpose()?;
    let term = vote.map_or(0, |vote| vote.leader_id.term);
    let mut ledger = Ledger::new(owner.id, &owner.cluster, record::load(storage)?);
    ledger.record_rollback(Mark { term, committed: purged }, term);
    batch.reset_log(applied.map(|id| formats::encode(PURGED, &id)).transpose()?);
    batch.progress(record::encode(&ledger.record)?);
    storage.write(&batch, Durability::Synced)?;
    let [purged, applied] = [purged, applied].map(|id| id.map(|id| id.index));
    warn!(
        purged,
        applied, "the installation of a snapshot was interrupted: dropped the log, to get it again from the leader"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_storage::state_machine::Applied;

    #[test]
    fn log_that_ends_before_an_installed_snapshot_is_purged_even_if_its_term_is_later() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path()).unwrap();
        let snapshot = LogId::new_term_index(4, 20);
        let mut batch = Batch::new();
        batch.append(10, b"an uncommitted entry of term 5".to_vec());
        batch.applied(crate::codec::encode("it", &Applied { last: Some(snapshot), ..Applied::default() }).unwrap());
        storage.write(&batch, Durability::Synced).unwrap();
        repair(&storage, &Owner { cluster: "c".into(), id: 1 }).unwrap();
        assert_eq!(storage.log_bounds().unwrap(), None);
        assert_eq!(storage.last_purged().unwrap(), Some(formats::encode(PURGED, &snapshot).unwrap()));
    }
}
