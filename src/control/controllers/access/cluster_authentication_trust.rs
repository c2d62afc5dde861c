//! The ConfigMap `kube-system/extension-apiserver-authentication`, by which aggregated API servers authenticate
//! requests.
//!
//! As upstream's `controlplane/controller/clusterauthenticationtrust`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::json;
use state::{Event, State};

use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::{kind_named, map_at};
use crate::{Context, Error};

const NAME: &str = "extension-apiserver-authentication";
const NAMESPACE: &str = "kube-system";

/// The controller.
pub(crate) struct ClusterAuthenticationTrust {
    context: Context,
}

impl ClusterAuthenticationTrust {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, data) = (self.context.store.current(), &self.context.options.extension_authentication);
        // The creation of the namespace queues the key again.
        if data.is_empty() || state.get(&Key::new("namespaces", "", NAMESPACE)).is_none() {
            return Ok(Requeue::Never);
        }
        let mut draft = Draft::new();
        match state.get(key) {
            None => {
                let made = json!({"apiVersion": "v1", "kind": "ConfigMap",
                    "metadata": {"name": NAME, "namespace": NAMESPACE}, "data": data});
                draft.create(&self.context.registry, &state, kind_named("v1", "ConfigMap")?, made).await?;
            }
            Some(stored) => {
                draft.edit(stored, |value| {
                    let known = map_at(value, "data");
                    data.iter().for_each(|(name, text)| known[name] = json!(text));
                })?;
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for ClusterAuthenticationTrust {
    fn name(&self) -> &'static str {
        "extension-authentication-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["configmaps".into(), "namespaces".into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        vec![Key::new("configmaps", NAMESPACE, NAME)]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        let name = if key.resource.as_str() == "namespaces" { NAMESPACE } else { NAME };
        if &*key.name == name { self.all_keys(state) } else { Vec::new() }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
