//! The transaction of a write: who proposes it, what belongs to it besides the object, and conflicts with other
//! writers.

use state::{Change, Precondition, Refusal, Revision};
use store::Error;

use crate::Writer;

/// The part of a transaction that is not about the object itself. Its changes come before that of the object.
#[derive(Debug, Default)]
pub struct SideChanges {
    /// What must hold.
    pub preconditions: Vec<Precondition>,
    /// Changes of other objects.
    pub changes: Vec<Change>,
}

impl SideChanges {
    /// Adds other side changes.
    pub fn extend(&mut self, other: Self) {
        self.preconditions.extend(other.preconditions);
        self.changes.extend(other.changes);
    }
}

/// Whether a transaction was refused because a quota that it charges has been changed or deleted since it was read.
pub fn is_quota_conflict(error: &Error) -> bool {
    matches!(error, Error::Refused(Refusal::Changed { key, .. } | Refusal::NotFound(key))
        if key.resource.as_str() == "resourcequotas")
}

/// Commits a transaction. A dry run only checks it, and returns `None`.
///
/// # Errors
/// Those of the store.
pub async fn commit(
    writer: &dyn Writer,
    preconditions: Vec<Precondition>,
    changes: Vec<Change>,
    dry_run: bool,
) -> Result<Option<Revision>, Error> {
    if dry_run {
        writer.registry().store.dry_run(writer.origin(), preconditions, changes, writer.store_deadline()).await?;
        return Ok(None);
    }
    let done =
        writer.registry().store.transact(writer.origin(), preconditions, changes, writer.store_deadline()).await?;
    Ok(Some(done.revision()))
}
