//! System priority classes: created at the start of a tenure, and again after a deletion.
//!
//! As upstream's `registry/scheduling/rest/storage_scheduling.go`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::json;
use state::{Event, EventKind, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

const CLASSES: &str = "priorityclasses.scheduling.k8s.io";

/// Name, value and description.
const SYSTEM: [(&str, i64, &str); 2] = [
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
];

/// The controller.
pub(crate) struct PriorityClasses {
    context: Context,
}

impl PriorityClasses {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let wanted = SYSTEM.iter().find(|(name, ..)| *name == &*key.name);
        if let (Some((name, value, description)), None) = (wanted, state.get(key)) {
            let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
                "metadata": {"name": name}, "value": value, "description": description});
            let mut draft = Draft::new();
            let kind = kind_named("scheduling.k8s.io/v1", "PriorityClass")?;
            draft.create(&self.context.registry, &state, kind, class).await?;
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Never)
    }
}

impl Controller for PriorityClasses {
    fn name(&self) -> &'static str {
        "system-priority-classes-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CLASSES.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        SYSTEM.iter().map(|(name, ..)| Key::new(CLASSES, "", name)).collect()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let is_missing =
            event.kind == EventKind::Deleted && SYSTEM.iter().any(|(name, ..)| *name == &*event.key().name);
        is_missing.then(|| event.key().clone()).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
