//! The administrator, who repeats each write until the state shows it: creates the first objects, drains nodes, and in
//! the end lifts the quota.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use objects::Key;
use registry::Registry;
use serde_json::{Value, json};
use state::{State, Stored};

use super::api::Api;
use super::manifests::{self, APPS};

/// A limit of pods that no workload reaches.
const PODS_UNLIMITED: u64 = 500;

/// What the administrator wants now.
pub struct Goals {
    pub creates_workloads: bool,
    pub drained: BTreeSet<Key>,
    pub lifts_quota: bool,
}

/// Whether the first objects exist.
pub fn is_prepared(state: &State) -> bool {
    APPS.iter().all(|app| state.get(&app.key()).is_some())
}

/// Makes one attempt at each goal. Returns whether the master has served them all.
pub async fn pursue(registry: Arc<Registry>, goals: Goals) -> bool {
    let api = Api::of_administrator(registry);
    let state = api.watched();
    let mut outcomes = Vec::new();
    if goals.creates_workloads {
        let mut wanted = manifests::fixtures();
        // A quota is enforced once it has a status.
        if state.get(&manifests::quota_key()).is_some_and(|quota| !field(quota, "/status/hard").is_null()) {
            wanted.extend(APPS.iter().map(|app| (app.key(), app.manifest(3, 0))));
        }
        for (key, object) in wanted.into_iter().filter(|(key, _)| state.get(key).is_none()) {
            outcomes.push(api.create(&key, object).await);
        }
    }
    let nodes: Vec<_> = state.list(&"nodes".into()).collect();
    for node in nodes {
        let is_drained = goals.drained.contains(&node.key);
        if (field(node, "/spec/unschedulable") == true) != is_drained {
            outcomes.push(api.patch(&node.key, None, |node| node["spec"]["unschedulable"] = json!(is_drained)).await);
        } else if is_drained {
            let pods = state.list(&"pods".into()).filter(|pod| pod.meta().field("spec.nodeName") == &*node.key.name);
            let evictions: Vec<_> = pods.filter(|pod| !pod.meta().deleting).map(|pod| api.evict(&pod.key)).collect();
            outcomes.extend(join_all(evictions).await);
        }
    }
    let (key, lifted) = (manifests::quota_key(), manifests::limits(PODS_UNLIMITED));
    if goals.lifts_quota && state.get(&key).is_some_and(|quota| field(quota, "/spec/hard") != lifted) {
        outcomes.push(api.patch(&key, None, |quota| quota["spec"]["hard"] = lifted.clone()).await);
    }
    outcomes.into_iter().all(|outcome| outcome.err().is_none_or(|status| status.code < 500))
}

fn field(stored: &Stored, pointer: &str) -> Value {
    stored.typed::<Value>().ok().and_then(|object| object.pointer(pointer).cloned()).unwrap_or_default()
}
