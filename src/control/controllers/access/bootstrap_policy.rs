//! Default roles and bindings: reconciled at the start of a tenure and whenever one is changed or deleted. Those with
//! the annotation `autoupdate: "false"` are only created.
//!
//! As upstream's `pkg/registry/rbac/rest/storage_rbac.go`, which does it at the start of an API server only.

use std::collections::HashMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use rbac::RbacKind;
use rbac::reconcile::{self, Step};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::{background, kind_named};
use crate::{Context, Error};

const API_VERSION: &str = "rbac.authorization.k8s.io/v1";

/// The controller.
pub(crate) struct BootstrapPolicy {
    context: Context,
    /// Roles come before the bindings that refer to them.
    keys: Vec<Key>,
    expected: HashMap<Key, (RbacKind, Value)>,
}

impl BootstrapPolicy {
    pub fn new(context: Context) -> Self {
        let objects = rbac::bootstrap::objects().unwrap_or_else(|error| {
            tracing::error!(%error, "failed to load default RBAC roles and bindings, none are created");
            Vec::new()
        });
        let named = |(kind, object): (RbacKind, Value)| {
            let text = |key: &str| object["metadata"][key].as_str().unwrap_or("").to_owned();
            (Key::new(kind.resource(), &text("namespace"), &text("name")), (kind, object))
        };
        let expected: Vec<_> = objects.into_iter().map(named).collect();
        let keys = expected.iter().map(|(key, _)| key.clone()).collect();
        Self { context, keys, expected: expected.into_iter().collect() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let Some((kind, expected)) = self.expected.get(key) else { return Ok(Requeue::Never) };
        let state = self.context.store.current();
        let stored = state.get(key);
        // An object that is being deleted is created again once it is gone.
        if stored.is_some_and(|stored| stored.meta().deleting) {
            return Ok(Requeue::Never);
        }
        let existing = stored.map(|stored| value_of(stored)).transpose()?;
        let step = reconcile::step(*kind, existing.as_ref(), expected).map_err(|error| error.status())?;
        let (mut draft, now) = (Draft::new(), base::clock::now());
        match (step, stored) {
            (Step::Create(object), None) => {
                draft.create(&self.context.registry, &state, kind_named(API_VERSION, kind.name())?, object).await?;
            }
            (Step::Update(object), Some(stored)) => {
                draft.edit(stored, |value: &mut Value| *value = object)?;
            }
            // Its deletion queues the key again, and then it is created.
            (Step::Recreate(_), Some(stored)) => {
                draft.delete(stored, &background(), now)?;
            }
            _ => {}
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for BootstrapPolicy {
    fn name(&self) -> &'static str {
        "bootstrap-policy-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        RbacKind::ALL.map(RbacKind::resource).to_vec()
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        self.keys.clone()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        self.expected.contains_key(event.key()).then(|| event.key().clone()).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
