//! System namespaces: created at the start of a tenure, and again after a deletion.
//!
//! As upstream's `controlplane/controller/systemnamespaces`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::json;
use state::{Event, EventKind, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

const NAMES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

/// The controller.
pub(crate) struct SystemNamespaces {
    context: Context,
}

impl SystemNamespaces {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if state.get(key).is_none() {
            let mut draft = Draft::new();
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": &*key.name}});
            draft.create(&self.context.registry, &state, kind_named("v1", "Namespace")?, namespace).await?;
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Never)
    }
}

impl Controller for SystemNamespaces {
    fn name(&self) -> &'static str {
        "system-namespaces-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["namespaces".into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        NAMES.iter().map(|name| Key::new("namespaces", "", name)).collect()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let is_missing = event.kind == EventKind::Deleted && NAMES.contains(&&*event.key().name);
        is_missing.then(|| event.key().clone()).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
