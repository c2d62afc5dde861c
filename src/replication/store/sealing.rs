//! Sealing of Secrets in a transaction: each is encrypted before it is proposed, on the condition that its data key
//! still exists when the write is applied.
//!
//! Memory and disks hold the ciphertext beside readable metadata; `Stored::content` decrypts it. Re-encrypting a Secret
//! keeps its revision (`Change::Rewrite`).

use std::sync::Arc;

use objects::Sealer;
use objects::sealing::{self, DATA_KEYS};
use state::{Change, Committed, Origin, Precondition, Refusal};
use tokio::time::Instant;

use crate::{Error, Store};

/// Whether a change has to be sealed.
pub(crate) fn is_due(change: &Change) -> bool {
    match change {
        Change::Put { key, object } | Change::Rewrite { key, object } => {
            sealing::is_sealed(&key.resource) && !object.is_sealed()
        }
        Change::Delete { .. } => false,
    }
}

/// Proposes changes of which some have to be sealed; tries again with a newer key when the first one was removed
/// meanwhile.
pub(crate) async fn transact(
    store: &Store,
    origin: Origin,
    preconditions: Vec<Precondition>,
    changes: Vec<Change>,
    deadline: Instant,
) -> Result<Committed, Error> {
    let mut news = store.changes();
    loop {
        news.borrow_and_update();
        let Some(sealer) = store.current().sealer().cloned() else {
            return store.propose(origin, preconditions, changes, deadline).await;
        };
        let sealed = seal(&*sealer, &preconditions, &changes).map_err(|error| Error::Unavailable(error.to_string()))?;
        let Some((preconditions, changes)) = sealed else {
            let changed = tokio::time::timeout_at(deadline, news.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return Err(Error::Unavailable(
                    "no encryption key for Secrets exists yet: wait for the leader to create one".into(),
                ));
            }
            continue;
        };
        match store.propose(origin.clone(), preconditions, changes, deadline).await {
            // This master must have applied the removal before it chooses another key.
            Err(Error::Refused(Refusal::Terminating(key) | Refusal::NotFound(key)))
                if key.resource.as_str() == DATA_KEYS && Instant::now() < deadline =>
            {
                store.fresh(deadline).await?;
            }
            outcome => return outcome,
        }
    }
}

/// Preconditions and changes of a transaction.
type Parts = (Vec<Precondition>, Vec<Change>);

/// The same with sealed objects; `None` while there is no data key.
fn seal(
    sealer: &dyn Sealer,
    preconditions: &[Precondition],
    changes: &[Change],
) -> Result<Option<Parts>, objects::Error> {
    let (mut preconditions, mut changes) = (preconditions.to_vec(), changes.to_vec());
    for change in changes.iter_mut().filter(|change| is_due(change)) {
        let (Change::Put { key, object } | Change::Rewrite { key, object }) = change else { continue };
        let Some(sealed) = sealer.seal(key, object)? else { return Ok(None) };
        let serves = Precondition::Active(sealing::record_key(sealed.number));
        if !preconditions.contains(&serves) {
            preconditions.push(serves);
        }
        *object = Arc::new(sealed.object);
    }
    Ok(Some((preconditions, changes)))
}
