//! Batches of the control plane's writes, sized by the bytes that they take in the log.
//!
//! A change is measured when it is added, so after admission and with its managed fields. A batch that is not full has
//! space for two more objects of the largest size ([`store::BATCH_BYTES`]), so nothing is estimated or taken back.

use std::collections::HashMap;

use ::admission::QuotaCharges;
use objects::Key;
use state::command::encoded_size;
use state::{Change, Committed, Precondition, Revision};
use store::FencedStore;

use crate::Error;

/// Changes for one transaction or, where a split was allowed and needed, for several.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Preconditions of all transactions.
    shared: Vec<Precondition>,
    /// Positions in `shared` by object, so that a large batch finds duplicates without a scan.
    positions: HashMap<Key, Vec<usize>>,
    full: Vec<Part>,
    open: Part,
}

/// One transaction.
#[derive(Debug, Default)]
struct Part {
    /// One for each change.
    preconditions: Vec<Precondition>,
    changes: Vec<Change>,
    bytes: usize,
    /// The usage that this part and those before it add to quotas.
    charges: QuotaCharges,
}

impl Batch {
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.full.iter().chain([&self.open]).flat_map(|part| &part.changes)
    }

    pub fn charges(&mut self) -> &mut QuotaCharges {
        &mut self.open.charges
    }

    pub fn is_full(&self) -> bool {
        self.open.bytes >= store::BATCH_BYTES
    }

    /// Begins another transaction if the present one is full.
    pub fn allow_split(&mut self) {
        if self.is_full() {
            let next = Part { charges: self.open.charges.clone(), ..Part::default() };
            self.full.push(std::mem::replace(&mut self.open, next));
        }
    }

    /// Adds a precondition to all transactions, except those before which the batch itself has outdated it.
    pub fn require(&mut self, precondition: Precondition) {
        let positions = self.positions.entry(precondition.key().clone()).or_default();
        if !positions.iter().any(|&at| self.shared[at] == precondition) {
            positions.push(self.shared.len());
            self.shared.push(precondition);
        }
    }

    /// Adds a change of an object that was read at a revision, or did not exist.
    pub fn push(&mut self, change: Change, read: Option<Revision>) {
        let key = change.key().clone();
        let precondition = match read {
            Some(revision) => Precondition::Unchanged { key, revision },
            None => Precondition::Absent(key),
        };
        self.open.bytes += encoded_size(&(&precondition, &change));
        self.open.preconditions.push(precondition);
        self.open.changes.push(change);
    }

    /// Commits the transactions in order, and stops at the first that fails.
    pub async fn commit(self, store: &FencedStore) -> Result<Committed, Error> {
        let (mut revisions, mut written) = (Vec::new(), HashMap::<Key, Revision>::new());
        let is_split = !self.full.is_empty();
        for part in self.full.into_iter().chain([self.open]) {
            if part.changes.is_empty() {
                continue;
            }
            let (mut preconditions, mut changes) = part.charges.into_parts()?;
            for quota in &mut preconditions {
                if let Precondition::Unchanged { key, revision } = quota {
                    *revision = written.get(key).copied().unwrap_or(*revision);
                }
            }
            let charges = changes.len();
            let applies = |one: &&Precondition| match one {
                Precondition::Absent(key) | Precondition::Unchanged { key, .. } => !written.contains_key(key),
                Precondition::Active(_) | Precondition::Exists { .. } => true,
            };
            preconditions.extend(self.shared.iter().filter(applies).cloned());
            preconditions.extend(part.preconditions);
            changes.extend(part.changes);
            let keys: Vec<Key> = changes.iter().filter(|_| is_split).map(|change| change.key().clone()).collect();
            let committed = store.transact(preconditions, changes).await?;
            written.extend(keys.into_iter().zip(committed.revisions.iter().copied()));
            revisions.extend(committed.revisions.into_iter().skip(charges));
        }
        Ok(Committed { revisions })
    }
}
