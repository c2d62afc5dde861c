//! Rotation of the keys that sign tokens of service accounts: creates keys, replaces old ones, and deletes those whose
//! tokens have all expired. When that is due is decided in `identity`.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use identity::signing::SECRET_NAME;
use identity::{KeyRing, token};
use objects::{Key, Resource};
use registry::{Draft, value_of};
use state::{Event, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

/// The interval at which the age of the keys is checked, which is counted in months.
const INTERVAL: Duration = Duration::from_secs(3600);

/// The controller.
pub(crate) struct SigningKeys {
    context: Context,
}

impl SigningKeys {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let (stored, seal) = (state.get(key), &self.context.options.seal);
        let ring = match stored
            .map(|stored| Ok::<_, Error>(KeyRing::of_secret(&value_of(stored)?, seal)))
            .transpose()?
        {
            Some(Ok(ring)) => ring,
            Some(Err(error)) => {
                tracing::error!(secret = %key, %error, "failed to read token signing keys, replacing them; all existing tokens become invalid");
                KeyRing::default()
            }
            None => KeyRing::default(),
        };
        let corrected = |created| self.context.real_time().corrected(created, now);
        let Some(renewed) = ring.renewed_by(now, corrected)? else { return Ok(Requeue::After(INTERVAL)) };
        let mut secret = renewed.secret(seal)?;
        let mut draft = Draft::new();
        match stored {
            Some(stored) => {
                draft.edit(stored, |value| value["data"] = secret["data"].take())?;
            }
            None => {
                draft.create(&self.context.registry, &state, kind_named("v1", "Secret")?, secret).await?;
            }
        }
        draft.commit(&self.context.store).await?;
        tracing::info!(secret = %key, before = ?ring, after = ?renewed, "signing keys rotated");
        Ok(Requeue::After(INTERVAL))
    }
}

impl Controller for SigningKeys {
    fn name(&self) -> &'static str {
        "signing-keys-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["secrets".into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![Key::new("secrets", token::NAMESPACE, SECRET_NAME)]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        self.all_keys(state).into_iter().filter(|key| key == event.key()).collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
