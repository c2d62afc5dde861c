//! The storage of a master whose damaged data was set aside: a rollback to nothing, which the master knows of.

use database::{Batch, Durability, Owner, Storage};

use super::ledger::Ledger;
use super::record;
use super::report::Mark;
use crate::types::{NO_MASTER, Vote};
use crate::{Error, formats};

/// Writes into an empty storage that its master must reach `target` before it votes. Blocks.
pub fn prepare(storage: &Storage, owner: &Owner, target: Mark) -> Result<(), Error> {
    storage.claim(owner)?;
    let mut ledger = Ledger::new(owner.id, &owner.cluster, None);
    ledger.record_rollback(target, target.term);
    ledger.record.was_emptied = true;
    let mut batch = Batch::new();
    // With a vote, a founder cannot found the cluster again either.
    batch.vote(formats::encode("the vote", &Vote::new(target.term, NO_MASTER))?);
    batch.progress(record::encode(&ledger.record)?);
    Ok(storage.write(&batch, Durability::Synced)?)
}

/// Whether a storage was emptied, and has not been refilled yet. Blocks.
pub fn is_incomplete(storage: &Storage) -> Result<bool, Error> {
    Ok(record::load(storage)?.is_some_and(|record| record.was_emptied))
}
