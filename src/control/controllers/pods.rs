//! Pods of workloads: their state as controllers read it, their creation from a template, and their deletion.

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use messages::creation::Creation;
pub(crate) use objects::pod_phase::Phase;
use objects::{Resource, Status, pod_phase};
use registry::Draft;
use rollout_model::Mark;
use serde::Deserialize;
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored, Term};
use store::FencedStore;

use crate::framework::controller_refs::controller_ref;
use crate::framework::reads;
use crate::framework::writes::{DELETIONS_MAX, background, kind_named};
use crate::{Context, Error};

/// Pods that one sync creates or deletes at most, as upstream's.
pub(crate) const BURST_REPLICAS: usize = 500;
/// The most pods in one transaction, if they are small: enough to share an fsync, few enough to fail together.
pub(crate) const BATCH_PODS_MAX: usize = 50;
/// Pods that are admitted before the thread is yielded to other tasks.
const YIELD_EVERY: usize = 10;

/// The state of a pod, as decisions read it.
#[derive(Debug, Clone)]
pub(crate) struct PodInfo {
    pub name: String,
    pub uid: String,
    /// Name of its node; empty while it has none.
    pub node: String,
    pub phase: Phase,
    /// Since when it is ready; `None` while it is not.
    pub ready_since: Option<Timestamp>,
    /// Whether it is being deleted.
    pub terminating: bool,
    pub created: Timestamp,
    /// The most restarts of any of its containers.
    pub restarts: i32,
    /// `controller.kubernetes.io/pod-deletion-cost`.
    pub deletion_cost: i32,
}

/// The parts of [`PodInfo`] that are not in the indexed metadata; kept with each revision of a pod.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Details {
    ready_since: Option<Timestamp>,
    created: Timestamp,
    restarts: i32,
    deletion_cost: i32,
    /// Whether it has the mark of a move that has not failed.
    is_marked: bool,
}

impl Details {
    fn of(stored: &Stored) -> Result<Self, Error> {
        reads::summary(stored, |stored| Self::of_unstarted(stored).map_or_else(|| Self::decode(stored), Ok))
    }

    /// Avoids decoding a pending pod without annotations, readiness and restart counts: only its creation time is needed.
    /// Keys are sorted, so that time begins the metadata unless there are annotations.
    fn of_unstarted(stored: &Stored) -> Option<Self> {
        const PREFIX: &[u8] = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"creationTimestamp":""#;
        if stored.meta().field("status.phase") != "Pending" {
            return None;
        }
        let bytes = stored.object.bytes();
        let (created, rest) = std::str::from_utf8(bytes.strip_prefix(PREFIX)?).ok()?.split_once('"')?;
        if rest.contains("Ready") || rest.contains("restartCount") {
            return None;
        }
        Some(Self {
            ready_since: None,
            created: created.parse().ok()?,
            restarts: 0,
            deletion_cost: 0,
            is_marked: false,
        })
    }

    fn decode(stored: &Stored) -> Result<Self, objects::Error> {
        let SlimPod { metadata, status } = stored.decode()?;
        let status = status.unwrap_or_default();
        let created = metadata.creation_timestamp.map_or(Timestamp::UNIX_EPOCH, |time| time.0);
        let conditions = status.conditions.unwrap_or_default();
        let holding = |name: &str| conditions.iter().find(|one| one.r#type == name && one.status == "True");
        Ok(Self {
            ready_since: holding("Ready")
                .map(|ready| ready.last_transition_time.as_ref().map_or(created, |time| time.0)),
            is_marked: holding(Mark::CONDITION).is_some(),
            created,
            restarts: status.container_statuses.iter().flatten().map(|one| one.restart_count).max().unwrap_or(0),
            deletion_cost: metadata.annotations.and_then(|all| all.deletion_cost?.parse().ok()).unwrap_or(0),
        })
    }
}

#[derive(Deserialize)]
struct SlimPod {
    metadata: SlimMetadata,
    status: Option<SlimStatus>,
}

impl views::View for SlimPod {}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlimMetadata {
    creation_timestamp: Option<Time>,
    annotations: Option<SlimAnnotations>,
}

#[derive(Deserialize)]
struct SlimAnnotations {
    #[serde(rename = "controller.kubernetes.io/pod-deletion-cost")]
    deletion_cost: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlimStatus {
    conditions: Option<Vec<SlimCondition>>,
    container_statuses: Option<Vec<SlimContainerStatus>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SlimCondition {
    r#type: String,
    status: String,
    last_transition_time: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SlimContainerStatus {
    restart_count: i32,
}

impl PodInfo {
    /// Reads a pod. Each revision is decoded once.
    pub fn of(stored: &Stored) -> Result<Self, Error> {
        let Details { ready_since, created, restarts, deletion_cost, .. } = Details::of(stored)?;
        let meta = stored.meta();
        Ok(Self {
            name: stored.key.name.to_string(),
            uid: meta.uid.to_string(),
            node: meta.field("spec.nodeName").to_owned(),
            phase: Phase::of(meta.field("status.phase")),
            ready_since,
            terminating: meta.deleting,
            created,
            restarts,
            deletion_cost,
        })
    }

    /// Whether the pod has terminated: it has succeeded or failed.
    pub fn is_terminal(&self) -> bool {
        self.phase.is_terminal()
    }

    /// Whether the pod counts as a replica (`controller_utils.go`, `IsPodActive`).
    pub fn is_active(&self) -> bool {
        !self.is_terminal() && !self.terminating
    }

    /// Seconds until the pod is available: zero when it is, `None` while it is not ready.
    pub fn available_in(&self, min_ready_seconds: i64, now: Timestamp) -> Option<i64> {
        let since = self.ready_since?;
        if objects::time::is_ahead(since, now) {
            return Some(0);
        }
        let waited = now.as_second().saturating_sub(since.as_second());
        Some((min_ready_seconds.max(0) - waited).clamp(0, min_ready_seconds.max(0)))
    }
}

/// Whether a pod has terminated: it has succeeded or failed.
pub(crate) fn is_terminal(pod: &Stored) -> bool {
    pod_phase::is_terminal(pod.meta().field("status.phase"))
}

/// Whether a pod has the mark of a move that has not failed. The mark stays while the moved pod terminates.
pub(crate) fn is_marked(pod: &Stored) -> bool {
    Details::of(pod).is_ok_and(|details| details.is_marked)
}

/// Removes the replacements of running moves from the pods of a workload: they are not replicas yet.
pub(crate) fn remove_surge(state: &State, pods: &mut Vec<Arc<Stored>>) {
    if pods.iter().any(|pod| is_marked(pod)) {
        pods.retain(|pod| !registry::moves::is_surge(state, pod));
    }
}

/// Whether an event changes how a pod counts as a replica: its labels, owners, phase, readiness, mark or deletion. Its binding
/// and most updates of its status do not.
pub(crate) fn changes_replica(event: &Event) -> bool {
    let Some(previous) = event.previous.as_ref().filter(|_| event.kind == EventKind::Updated) else { return true };
    let (old, new) = (previous.meta(), event.current.meta());
    let standing = |pod: &Stored| Details::of(pod).map(|details| (details.ready_since, details.is_marked));
    old.deleting != new.deleting
        || old.field("status.phase") != new.field("status.phase")
        || old.labels != new.labels
        || old.owners != new.owners
        || !matches!((standing(previous), standing(&event.current)), (Ok(old), Ok(new)) if old == new)
}

/// Pods of a namespace.
pub(crate) fn in_namespace<'a>(state: &'a State, namespace: &str) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
    state.list_in(&pods(), namespace)
}

/// Pods that are bound to a node.
pub(crate) fn on_node<'a>(state: &'a State, node: &'a str) -> impl Iterator<Item = &'a Arc<Stored>> {
    state.find(&pods(), "", Term::node(node))
}

/// The resource of pods.
pub(crate) fn pods() -> Resource {
    "pods".into()
}

/// A pod of a template, controlled by its owner (`controller_utils.go`, `GetPodFromTemplate`).
pub(crate) fn from_template(owner: &Stored, template: &Value) -> Result<Value, Error> {
    let mut metadata = json!({
        // With the dash, at most the 253 characters of a name.
        "generateName": format!("{:.252}-", owner.key.name),
        "namespace": &*owner.key.namespace,
        "ownerReferences": [controller_ref(owner)?],
    });
    for part in ["labels", "annotations", "finalizers"] {
        if !template["metadata"][part].is_null() {
            metadata[part] = template["metadata"][part].clone();
        }
    }
    Ok(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}))
}

/// Commits a draft with new pods, or other dependents of a workload. That the cluster is full counts as a refusal by admission, as an exceeded quota does,
/// so that an event and the owner's status report it.
///
/// # Errors
/// [`Error::Invalid`] when the cluster is full; otherwise as [`Draft::commit`].
pub(crate) async fn commit(draft: Draft, store: &FencedStore) -> Result<(), Error> {
    match draft.commit(store).await {
        Err(registry::Error::Store(full)) if full.is_full() => Err(Status::new(500, "", full.to_string()).into()),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// Creates pods for their owner, as many as are admitted, and records an event for each.
///
/// # Errors
/// That of the first pod that is refused; those before it are created. In a full cluster, a whole batch is refused.
pub(crate) async fn create(
    context: &Context,
    component: &'static str,
    owner: &Stored,
    pods: Vec<Cow<'_, Value>>,
) -> Result<(), Error> {
    let kind = kind_named("v1", "Pod")?;
    let mut pods = VecDeque::from(pods);
    while !pods.is_empty() {
        let (mut draft, state) = (Draft::new(), context.store.current());
        draft.require_exists(owner);
        let (mut names, mut refused) = (Vec::new(), None);
        while names.len() < BATCH_PODS_MAX && !draft.is_full() {
            let Some(pod) = pods.pop_front() else { break };
            if names.len() % YIELD_EVERY == YIELD_EVERY - 1 {
                tokio::task::yield_now().await;
            }
            match draft.create_from(&context.registry, &state, kind, pod).await {
                Ok(key) => names.push(key.name),
                Err(error) => {
                    refused = Some(Error::from(error));
                    break;
                }
            }
        }
        if !names.is_empty() {
            match commit(draft, &context.store).await {
                Err(full @ Error::Invalid(_)) => {
                    names.clear();
                    refused = Some(full);
                }
                outcome => outcome?,
            }
        }
        for name in &names {
            context.record_event(
                component,
                owner,
                false,
                "SuccessfulCreate",
                Creation::PodCreated { name }.to_string(),
            );
        }
        if let Some(error) = refused {
            let message = Creation::PodRefused { error: &error.to_string() }.to_string();
            context.record_event(component, owner, true, "FailedCreate", message);
            return Err(error.recorded());
        }
    }
    Ok(())
}

/// Deletes the pods of an owner that have these names, and records an event for each. `mutate` changes a pod in the
/// write that begins its deletion.
///
/// # Errors
/// That of the first deletion that failed; the others are carried out all the same.
pub(crate) async fn delete<T>(
    context: &Context,
    component: &'static str,
    owner: &Stored,
    pods: &[(Arc<Stored>, T)],
    names: &[String],
    mutate: fn(&mut Value),
) -> Result<(), Error> {
    let names: HashSet<&str> = names.iter().map(String::as_str).collect();
    let mut deletions: Vec<BoxFuture<'_, Result<(), Error>>> = Vec::new();
    for (pod, _) in pods {
        if names.contains(&*pod.key.name) {
            deletions.push(delete_one(context, component, owner, pod, mutate).boxed());
        }
    }
    let outcomes: Vec<Result<(), Error>> = stream::iter(deletions).buffer_unordered(DELETIONS_MAX).collect().await;
    outcomes.into_iter().collect()
}

async fn delete_one(
    context: &Context,
    component: &'static str,
    owner: &Stored,
    pod: &Stored,
    mutate: fn(&mut Value),
) -> Result<(), Error> {
    let mut draft = Draft::new();
    draft.require_exists(owner);
    if draft.delete_after(pod, &background(), base::clock::now(), mutate)? {
        draft.commit(&context.store).await?;
        context.record_event(component, owner, false, "SuccessfulDelete", format!("Deleted pod: {}", pod.key.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use registry::events;

    use objects::{Key, Object, canonical, defaulting, kind};
    use registry::value_of;
    use state::{Change, Revision};
    use store::testing::DirectProposer;

    use super::*;
    use crate::Options;
    use crate::framework::runner::{Controller, Requeue};
    use crate::workloads::daemonset::DaemonSets;
    use crate::workloads::replicaset::ReplicaSets;
    use crate::workloads::statefulset::StatefulSets;

    #[test]
    fn details_of_pending_pods_are_the_same_with_and_without_decoding() {
        for (part, field, value, is_unstarted) in [
            ("status", "conditions", json!([{"type": "PodScheduled", "status": "True"}]), true),
            ("status", "conditions", json!([{"type": "Ready", "status": "True"}]), false),
            ("status", "containerStatuses", json!([{"restartCount": 2}]), false),
            ("metadata", "annotations", json!({"controller.kubernetes.io/pod-deletion-cost": "5"}), false),
        ] {
            let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Pending"},
                "metadata": {"name": "p", "uid": "u", "creationTimestamp": "2027-01-15T08:01:00Z"}});
            pod[part][field] = value;
            let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap());
            let stored = Stored::new(Key::new("pods", "d", "p"), object, Revision(1), Revision(1));
            assert_eq!(Details::of_unstarted(&stored).is_some(), is_unstarted, "{pod}");
            assert_eq!(Details::of(&stored).unwrap(), Details::decode(&stored).unwrap(), "{pod}");
        }
    }

    #[tokio::test]
    async fn pod_create_rejected_by_a_full_store_records_an_event_and_still_updates_status() {
        let (store, direct) = DirectProposer::start();
        let put = |mut value: Value| {
            let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
            defaulting::apply(kind, &mut value);
            canonical::canonicalize(kind, &mut value).unwrap();
            let text = |field: &str| value["metadata"][field].as_str().unwrap_or("");
            let key = Key::new(kind.resource(), text("namespace"), text("name"));
            direct.write(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
            key
        };
        put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d", "uid": "d"}}));
        put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n", "uid": "n"}}));
        put(json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": "default", "namespace": "d", "uid": "a"}}));
        put(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "x".repeat(100_000)},
            "metadata": {"name": "large", "namespace": "d", "uid": "l"}}));

        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let (recorder, mut notes) = events::Recorder::to_channel(16);
        let options = Options::new("PEM", crate::tests::seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        let context =
            Context { store: fenced, registry: crate::tests::registry(&store), recorder, options: Arc::new(options) };
        let controllers: [(&str, Box<dyn Controller>); 3] = [
            ("ReplicaSet", Box::new(ReplicaSets::new(context.clone()))),
            ("StatefulSet", Box::new(StatefulSets::new(context.clone()))),
            ("DaemonSet", Box::new(DaemonSets::new(context))),
        ];
        for (kind, controller) in controllers {
            let template = json!({"metadata": {"labels": {"app": kind}},
                "spec": {"containers": [{"name": "c", "image": "i"}]}});
            let key = put(json!({"apiVersion": "apps/v1", "kind": kind,
                "metadata": {"name": "web", "namespace": "d", "uid": kind, "generation": 1},
                "spec": {"selector": {"matchLabels": {"app": kind}}, "replicas": 1, "serviceName": "web", "template": template}}));
            // Revisions of the template are created first.
            if kind != "ReplicaSet" {
                store.set_bytes_max(store::STATE_BYTES_MAX);
                assert_eq!(controller.sync(&key).await.unwrap(), Requeue::Now);
            }
            store.set_bytes_max(store.current().bytes() / 2);
            while let Ok(Requeue::Now) = controller.sync(&key).await {}
            let events: Vec<_> = std::iter::from_fn(|| notes.try_recv().ok()).collect();
            let is_reported = events.iter().any(|event| {
                event.reason == "FailedCreate" && event.warning && event.message.contains("the cluster is full")
            });
            assert!(is_reported, "{kind}: {events:?}");
            let set = value_of(store.current().get(&key).unwrap()).unwrap();
            assert_eq!(set["status"]["observedGeneration"], 1, "{set}");
        }
    }
}
