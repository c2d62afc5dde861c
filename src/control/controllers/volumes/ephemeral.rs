//! Claims of ephemeral volumes: created with their pod, and deleted with it.
//!
//! Follows `pkg/controller/volume/ephemeral`.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource, pod_phase};
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored};

use super::CLAIMS;
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, claims_of};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

/// The controller.
pub(crate) struct EphemeralClaims {
    context: Context,
    indexes: Arc<Indexes>,
}

impl EphemeralClaims {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key).filter(|stored| has_ephemeral(stored)) else {
            return Ok(Requeue::Never);
        };
        let ended = pod_phase::is_terminal(stored.meta().field("status.phase"));
        if stored.meta().deleting || ended {
            return Ok(Requeue::Never);
        }
        let mut draft = Draft::new();
        for claim in claims(&value_of(stored)?) {
            let name = claim["metadata"]["name"].as_str().unwrap_or_default();
            // One that is somebody else's stays so; the scheduler says that the pod cannot have it.
            if state.get(&Key::new(CLAIMS, &key.namespace, name)).is_none() {
                let kind = kind_named("v1", "PersistentVolumeClaim")?;
                draft.allow_split();
                draft.create(&self.context.registry, &state, kind, claim).await?;
            }
        }
        if !draft.is_empty() {
            draft.require_exists(stored);
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Never)
    }
}

fn has_ephemeral(stored: &Stored) -> bool {
    claims_of(stored).iter().any(|claim| claim.is_ephemeral)
}

/// The claims of a pod's ephemeral volumes.
fn claims(pod: &Value) -> Vec<Value> {
    let metadata = &pod["metadata"];
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"],
        "controller": true, "blockOwnerDeletion": true});
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let claim = |volume: &Value| {
        let template = volume["ephemeral"]["volumeClaimTemplate"].as_object()?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": format!("{}-{}", text(&metadata["name"]), text(&volume["name"])),
                "namespace": metadata["namespace"], "ownerReferences": [owner],
            },
            "spec": template.get("spec"),
        });
        for key in ["labels", "annotations"] {
            if let Some(value) = template.get("metadata").and_then(|metadata| metadata.get(key)) {
                claim["metadata"][key] = value.clone();
            }
        }
        Some(claim)
    };
    volumes.filter_map(claim).collect()
}

impl Controller for EphemeralClaims {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["pods".into(), CLAIMS.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        keys_of(self.indexes.find(state, &Relation::UsesClaims))
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            CLAIMS if event.kind == EventKind::Deleted => {
                let owners = event.current.meta().owners.iter().filter(|owner| &*owner.kind == "Pod");
                owners.map(|owner| Key::new("pods", &key.namespace, &owner.name)).collect()
            }
            CLAIMS => Vec::new(),
            _ => (event.kind == EventKind::Created && has_ephemeral(&event.current))
                .then(|| key.clone())
                .into_iter()
                .collect(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_named_after_pod_and_volume_and_owned_by_the_pod() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"accessModes": ["ReadWriteOnce"]}});
        let volumes =
            json!([{"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}, {"name": "x", "emptyDir": {}}]);
        let pod = json!({"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"volumes": volumes}});
        let [claim] = &claims(&pod)[..] else { panic!("one claim") };
        assert_eq!((&claim["metadata"]["name"], &claim["metadata"]["labels"]["a"]), (&json!("p-scratch"), &json!("b")));
        assert_eq!(claim["metadata"]["ownerReferences"][0]["uid"], "u");
        assert_eq!(claim["spec"]["accessModes"], json!(["ReadWriteOnce"]));
    }
}
