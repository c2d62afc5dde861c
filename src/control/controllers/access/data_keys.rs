//! Rotation of the data keys that seal Secrets: creates and replaces keys, seals all Secrets with the newest one, and
//! deletes unused keys.
//!
//! A Secret that is sealed again keeps its revision and causes no event. Secrets that an older release stored unsealed
//! are sealed in the same way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use identity::{DataKeys, data_keys};
use jiff::Timestamp;
use objects::sealing::{self, DATA_KEYS};
use objects::{Key, Resource};
use registry::Draft;
use state::{Change, Event, Precondition, State, Stored};

use crate::framework::runner::{Controller, Requeue, versions};
use crate::{Context, Error};

/// The interval at which the age of the newest key is checked, which is counted in months.
const INTERVAL: Duration = Duration::from_secs(3600);
/// The interval at which old keys are checked: they are needed until history is compacted, which takes minutes.
const OLD_KEYS_INTERVAL: Duration = Duration::from_secs(10);
/// Secrets that are sealed again in one sync, and at the same time: their writes then share log entries.
const BATCH: usize = 256;
const CONCURRENCY: usize = 16;

/// The controller.
pub(crate) struct DataKeyRotation {
    context: Context,
}

impl DataKeyRotation {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self) -> Result<Requeue, Error> {
        let Some(keys) = &self.context.options.data_keys else { return Ok(Requeue::Never) };
        let (state, now) = (self.context.store.current(), base::clock::now());
        let records = records(&state);
        let newest = records.last_key_value();
        let Some((number, record)) = newest.filter(|(_, record)| !record.meta().deleting) else {
            self.create_key(keys, newest.map_or(1, |(number, _)| number + 1), now).await?;
            return Ok(Requeue::Now);
        };
        let changes = state.revision().0.saturating_sub(record.created.0);
        // The journal loses the contents of Secrets with their key.
        let made = self.context.real_time().corrected(sealing::read_record(&record.object)?.1, now);
        if data_keys::is_due(made, changes, now) {
            let retired = Arc::new(sealing::given_up(&record.object, now)?);
            let unchanged = Precondition::Unchanged { key: record.key.clone(), revision: record.revision };
            let change = Change::Put { key: record.key.clone(), object: retired };
            self.context.store.transact(vec![unchanged], vec![change]).await?;
            return Ok(Requeue::Now);
        }
        let old: Vec<&Arc<Stored>> =
            state.list(&secrets()).filter(|secret| sealed_by(secret) != Some(*number)).take(BATCH).collect();
        if !old.is_empty() {
            return self.seal_again(&old).await;
        }
        let (used, unused): (Vec<_>, Vec<_>) =
            records.iter().filter(|(other, _)| *other != number).partition(|(other, _)| is_used(&state, **other));
        for (other, record) in unused {
            let mut draft = Draft::new();
            draft.forget(record);
            draft.commit(&self.context.store).await?;
            tracing::info!(number = other, "deleted unused encryption key");
        }
        Ok(Requeue::After(if used.is_empty() { INTERVAL } else { OLD_KEYS_INTERVAL }))
    }

    async fn create_key(&self, keys: &DataKeys, number: u32, now: Timestamp) -> Result<(), Error> {
        let mut draft = Draft::new();
        draft.record(sealing::record_key(number), keys.make(number, now)?);
        draft.commit(&self.context.store).await?;
        tracing::info!(number, "created new encryption key for Secrets");
        Ok(())
    }

    /// Seals Secrets with the newest key. One that has changed meanwhile was sealed with it by that write.
    async fn seal_again(&self, old: &[&Arc<Stored>]) -> Result<Requeue, Error> {
        let mut rewrites: Vec<BoxFuture<'_, Result<(), Error>>> = Vec::with_capacity(old.len());
        for secret in old {
            rewrites.push(self.rewrite(secret).boxed());
        }
        let outcomes: Vec<Result<(), Error>> = stream::iter(rewrites).buffer_unordered(CONCURRENCY).collect().await;
        let (mut sealed, mut failed) = (0, 0);
        for outcome in outcomes {
            match outcome {
                Ok(()) => sealed += 1,
                Err(error) if error.is_conflict() => {}
                // The others are sealed all the same, and the old key is kept.
                Err(Error::Object(error)) => {
                    tracing::error!(%error, "failed to re-encrypt Secret");
                    failed += 1;
                }
                Err(error) => return Err(error),
            }
        }
        tracing::info!(sealed, failed, "re-encrypted Secrets with the newest key");
        Ok(if failed > 0 { Requeue::After(OLD_KEYS_INTERVAL) } else { Requeue::Now })
    }

    async fn rewrite(&self, secret: &Stored) -> Result<(), Error> {
        let object = Arc::new(secret.content()?.into_owned());
        let unchanged = Precondition::Unchanged { key: secret.key.clone(), revision: secret.revision };
        // The store seals the content.
        let change = Change::Rewrite { key: secret.key.clone(), object };
        self.context.store.transact(vec![unchanged], vec![change]).await?;
        Ok(())
    }
}

/// The records of the data keys by number.
fn records(state: &State) -> BTreeMap<u32, &Arc<Stored>> {
    state.list(&DATA_KEYS.into()).filter_map(|record| Some((sealing::number_of(&record.key)?, record))).collect()
}

/// Whether a Secret in the state or in history is sealed with this key.
fn is_used(state: &State, number: u32) -> bool {
    let (secrets, is_sealed) = (secrets(), |stored: &Arc<Stored>| sealed_by(stored) == Some(number));
    let events = state.events_after(&secrets, state.compacted());
    state.list(&secrets).any(is_sealed)
        || events.is_none_or(|mut events| events.any(|event| versions(event).any(is_sealed)))
}

fn sealed_by(secret: &Arc<Stored>) -> Option<u32> {
    secret.object.sealed().map(|(number, _)| number)
}

fn secrets() -> Resource {
    "secrets".into()
}

impl Controller for DataKeyRotation {
    fn name(&self) -> &'static str {
        "data-key-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![DATA_KEYS.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![Key::new(DATA_KEYS, "", "")]
    }

    fn keys_for_event(&self, _: &Event, state: &State) -> Vec<Key> {
        self.all_keys(state)
    }

    fn sync<'a>(&'a self, _: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile().boxed()
    }
}
