//! Objects that every namespace has: the service account `default`, and the ConfigMap with the cluster's CA.
//!
//! As upstream's `controller/serviceaccount` and `controller/certificates/rootcacertpublisher`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Event, EventKind, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

const ACCOUNT: &str = "default";
const ROOT_CA: &str = "kube-root-ca.crt";

/// The controller.
pub(crate) struct ServiceAccounts {
    context: Context,
}

impl ServiceAccounts {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if state.get(key).is_none_or(|namespace| namespace.meta().deleting) {
            return Ok(Requeue::Never);
        }
        let namespace = &*key.name;
        let mut draft = Draft::new();
        if state.get(&Key::new("serviceaccounts", namespace, ACCOUNT)).is_none() {
            let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
                "metadata": {"name": ACCOUNT, "namespace": namespace}});
            draft.create(&self.context.registry, &state, kind_named("v1", "ServiceAccount")?, account).await?;
        }
        let data = json!({"ca.crt": &*self.context.options.root_ca_pem});
        match state.get(&Key::new("configmaps", namespace, ROOT_CA)) {
            None => {
                let about = "Contains a CA bundle that can be used to verify the API server of this cluster.";
                let published = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data, "metadata": {
                    "name": ROOT_CA, "namespace": namespace,
                    "annotations": {"kubernetes.io/description": about}}});
                draft.create(&self.context.registry, &state, kind_named("v1", "ConfigMap")?, published).await?;
            }
            Some(stored) if value_of(stored)?["data"] != data => {
                draft.edit(stored, |value: &mut Value| value["data"] = data)?;
            }
            Some(_) => {}
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for ServiceAccounts {
    fn name(&self) -> &'static str {
        "serviceaccount-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["namespaces".into(), "serviceaccounts".into(), "configmaps".into()]
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let key = event.key();
        let is_relevant = match key.resource.as_str() {
            "namespaces" => event.kind == EventKind::Created,
            "serviceaccounts" => event.kind == EventKind::Deleted && &*key.name == ACCOUNT,
            _ => event.kind != EventKind::Created && &*key.name == ROOT_CA,
        };
        let namespace = if key.namespace.is_empty() { &key.name } else { &key.namespace };
        is_relevant.then(|| Key::new("namespaces", "", namespace)).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
