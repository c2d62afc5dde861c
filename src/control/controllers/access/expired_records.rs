//! Deletion of the records of credentials and revocations that have expired.

use std::time::Duration;

use access_model::{KnownCertificate, Record, Revocation, Session};
use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::Draft;
use registry::access::records;
use state::{Event, State};

use crate::framework::runner::{Controller, Requeue};
use crate::{Context, Error};

/// The longest timer. Some records last for years.
const WAIT_MAX: Duration = Duration::from_hours(30 * 24);

/// The controller.
pub(crate) struct ExpiredRecords(pub Context);

impl ExpiredRecords {
    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let Some(stored) = self.0.store.current().get(key).cloned() else { return Ok(Requeue::Never) };
        let Some(expires) = records::expires(&stored) else { return Ok(Requeue::Never) };
        let left = expires.duration_since(base::clock::now());
        if left.is_positive() {
            return Ok(Requeue::After(left.unsigned_abs().min(WAIT_MAX)));
        }
        let mut draft = Draft::new();
        draft.forget(&stored);
        draft.commit(&self.0.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for ExpiredRecords {
    fn name(&self) -> &'static str {
        "access-record-cleaner"
    }

    fn resources(&self) -> Vec<Resource> {
        [KnownCertificate::RESOURCE, Revocation::RESOURCE, Session::RESOURCE].map(Resource::from).into()
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.resources().iter().flat_map(|resource| state.list(resource)).map(|stored| stored.key.clone()).collect()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        vec![event.key().clone()]
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
