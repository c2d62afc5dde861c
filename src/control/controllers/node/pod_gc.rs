//! Pod garbage collection: deletes pods whose node is gone, pods that were deleted before they had a node, and the
//! oldest terminated pods.
//!
//! Follows upstream's `controller/podgc/gc_controller.go`.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource, conditions};
use registry::Draft;
use serde_json::json;
use state::{Event, EventKind, State, Stored};
use tokio::time::Instant;

use super::summary::NodeSummary;
use crate::framework::indexes::Indexes;
use crate::framework::relations::Relation;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::forced;
use crate::pods::{is_terminal, on_node};
use crate::{Context, Error};

/// Terminated pods deleted in one sync.
const BATCH: usize = 500;
/// One terminated pod is kept for so many bytes of the state's limit, so that they take about a seventh of a small state.
const LIMIT_BYTES_PER_POD: u64 = 32 << 10;

/// The controller. Its keys are pods, and one that stands for all terminated pods.
pub(crate) struct PodGc {
    context: Context,
    indexes: Arc<Indexes>,
    /// Since when a node is missing that pods are bound to, by name.
    missing: Mutex<HashMap<String, Instant>>,
}

impl PodGc {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes, missing: Mutex::default() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if *key == terminated_pods() {
            return self.delete_terminated(&state).await;
        }
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let (meta, name) = (stored.meta(), stored.meta().field("spec.nodeName"));
        if name.is_empty() {
            // No agent deletes a pod without a node.
            return if meta.deleting { self.remove(stored, None).await } else { Ok(Requeue::Never) };
        }
        let Some(node) = state.get(&Key::new("nodes", "", name)) else {
            let since = *self.missing().entry(name.to_owned()).or_insert_with(Instant::now);
            let left = self.context.options.orphan_grace.saturating_sub(since.elapsed());
            if !left.is_zero() {
                return Ok(Requeue::After(left));
            }
            return self.remove(stored, Some("PodGC: node no longer exists")).await;
        };
        self.missing().remove(name);
        if meta.deleting && is_out_of_service(node) {
            return self.remove(stored, Some("PodGC: node is out of service")).await;
        }
        Ok(Requeue::Never)
    }

    async fn remove(&self, pod: &Stored, why: Option<&str>) -> Result<Requeue, Error> {
        let now = base::clock::now();
        let mut draft = Draft::new();
        if !is_terminal(pod) && (why.is_some() || !pod.meta().finalizers.is_empty()) {
            // Controllers whose finalizer keeps the pod need its phase.
            draft.edit(pod, |value| {
                value["status"]["phase"] = json!("Failed");
                let Some(why) = why else { return };
                let condition =
                    json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC", "message": why});
                conditions::set(&mut value["status"], condition, now);
            })?;
            draft.commit(&self.context.store).await?;
            // The pod is terminated now, and the next sync deletes it.
            return Ok(Requeue::Now);
        }
        draft.delete(pod, &forced(), now)?;
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }

    async fn delete_terminated(&self, state: &State) -> Result<Requeue, Error> {
        let fitting = usize::try_from(self.context.store.bytes_max() / LIMIT_BYTES_PER_POD).unwrap_or(usize::MAX);
        let kept = self.context.options.ended_pods_max.min(fitting);
        let surplus = |count: usize| count.saturating_sub(kept).min(BATCH);
        let pods = self.indexes.oldest(state, &Relation::Terminated, surplus);
        if pods.is_empty() {
            return Ok(Requeue::Never);
        }
        for pod in pods {
            let mut draft = Draft::new();
            draft.delete(pod, &forced(), base::clock::now())?;
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Now)
    }

    fn missing(&self) -> std::sync::MutexGuard<'_, HashMap<String, Instant>> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Controller for PodGc {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn concurrency(&self) -> usize {
        super::CONCURRENCY
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), "pods".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let nodes: HashSet<&str> = state.list(&"nodes".into()).map(|node| &*node.key.name).chain([""]).collect();
        // A node may have returned while the watch was lost.
        self.missing().retain(|name, _| !nodes.contains(name.as_str()));
        let is_due = |pod: &&Arc<Stored>| pod.meta().deleting || !nodes.contains(pod.meta().field("spec.nodeName"));
        let mut keys = keys_of(state.list(&"pods".into()).filter(is_due));
        keys.push(terminated_pods());
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        if key.resource.as_str() == "nodes" {
            // Its pods are not synced while it exists.
            if event.kind == EventKind::Created {
                self.missing().remove(&*key.name);
            }
            let gone = event.kind == EventKind::Deleted || is_out_of_service(&event.current);
            return if gone { keys_of(on_node(state, &key.name)) } else { Vec::new() };
        }
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        let meta = event.current.meta();
        let node = meta.field("spec.nodeName");
        let missing = !node.is_empty() && state.get(&Key::new("nodes", "", node)).is_none();
        let mut keys = Vec::new();
        if meta.deleting || missing {
            keys.push(key.clone());
        }
        if is_terminal(&event.current) {
            keys.push(terminated_pods());
        }
        keys
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

/// The key that stands for all terminated pods; no pod has an empty name.
fn terminated_pods() -> Key {
    Key::new("pods", "", "")
}

/// Whether the node has the out-of-service taint, by which an administrator confirms that it is shut down, and is not
/// ready.
fn is_out_of_service(node: &Stored) -> bool {
    NodeSummary::of(node).is_out_of_service
}
