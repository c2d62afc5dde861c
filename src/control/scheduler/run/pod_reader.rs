//! Reads stored pods. Of the replicas of a workload only the first is decoded; the others are recognized by their bytes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use objects::Owner;
use serde::Deserialize;
use serde_json::value::RawValue;
use state::Stored;

use super::storage::decode;
use crate::pod::Template;
use crate::{PodInfo, Templates};

/// Most fingerprints that are cached; beyond it the cache starts over. Replicas mostly follow each other.
const FINGERPRINTS_MAX: usize = 256;
/// A longer fingerprint is not cached.
const FINGERPRINT_BYTES_MAX: usize = 32 << 10;

/// What the scheduler needs of a stored pod.
#[derive(Debug)]
pub(super) struct ReadPod {
    pub info: PodInfo,
    /// Whether it has scheduling gates.
    pub is_gated: bool,
    /// The message of its condition `PodScheduled`, if that says that its present generation is unschedulable.
    pub shown: Option<String>,
}

/// Reads pods, with a cache of their templates.
#[derive(Debug, Default)]
pub(super) struct PodReader {
    templates: Templates,
    by_fingerprint: HashMap<Vec<u8>, Arc<Template>>,
    last: Option<Replica>,
}

/// A pending pod that has a fingerprint. Replicas that were created with it are recognized without parsing.
#[derive(Debug)]
struct Replica {
    /// The end of its bytes, with the whole spec and status.
    tail: Vec<u8>,
    controller: Option<Owner>,
    template: Arc<Template>,
}

impl Replica {
    fn of(stored: &Stored, template: &Arc<Template>) -> Option<Self> {
        let bytes = stored.object.bytes();
        let text = std::str::from_utf8(&bytes).ok()?;
        // Keys are sorted. A match within the metadata only makes the tail longer.
        let start = text.find(r#","spec":{"#)?;
        let tail = text.as_bytes()[start..].to_vec();
        Some(Self { tail, controller: stored.meta().controller().cloned(), template: Arc::clone(template) })
    }

    /// True only for a pod with the same fingerprint.
    fn matches(&self, stored: &Stored) -> bool {
        let meta = stored.meta();
        meta.controller() == self.controller.as_ref()
            && meta.labels == self.template.labels
            && *stored.key.namespace == *self.template.namespace
            && stored.object.bytes().ends_with(&self.tail)
    }
}

impl PodReader {
    /// `None` if the pod cannot be decoded.
    pub fn read(&mut self, stored: &Stored) -> Option<ReadPod> {
        let repeated = self.last.as_ref().filter(|last| last.matches(stored)).map(|last| &last.template);
        let fingerprint = if repeated.is_some() { None } else { fingerprint(stored) };
        let known = repeated.or_else(|| self.by_fingerprint.get(fingerprint.as_ref()?)).cloned();
        if let Some(template) = known {
            let meta = stored.meta();
            if fingerprint.is_some() && meta.field("spec.nodeName").is_empty() {
                self.last = Replica::of(stored, &template);
            }
            let deadline = meta.deleting.then(|| decode::<DeadlineView>(stored)?.metadata.deletion_timestamp).flatten();
            let info = PodInfo {
                name: stored.key.name.to_string(),
                uid: meta.uid.to_string(),
                node_name: meta.field("spec.nodeName").to_owned(),
                nominated: Some(meta.field("status.nominatedNodeName").to_owned()).filter(|node| !node.is_empty()),
                created: stored.created.0,
                deleting: meta.deleting,
                is_moving: is_moving(stored),
                move_target: move_target(stored),
                deadline_seconds: deadline.map(|time| time.0.as_second()),
                is_pinned: false,
                claims: Vec::new(),
                template,
            };
            return Some(ReadPod { info, is_gated: false, shown: None });
        }
        let pod = Pod::from(decode::<views::SlimPod>(stored)?);
        let info = PodInfo {
            created: stored.created.0,
            is_moving: is_moving(stored),
            move_target: move_target(stored),
            ..self.templates.read(&pod)
        };
        if let Some(fingerprint) = fingerprint {
            if self.by_fingerprint.len() >= FINGERPRINTS_MAX {
                self.by_fingerprint.clear();
            }
            self.by_fingerprint.insert(fingerprint, Arc::clone(&info.template));
        }
        let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref());
        let is_gated = gates.is_some_and(|gates| !gates.is_empty());
        Some(ReadPod { info, is_gated, shown: unschedulable_message(pod, stored.meta().generation) })
    }
}

/// Whether a pod on a node is marked for a move.
pub(super) fn is_moving(pod: &Stored) -> bool {
    pod.meta().field("status.phase") == "Running" && registry::moves::mark_of(pod).is_some_and(|mark| mark.is_active())
}

fn move_target(pod: &Stored) -> Option<String> {
    if pod.meta().field("spec.nodeName").is_empty() { registry::moves::target_node(pod) } else { None }
}

/// The unparsed members of a JSON object.
type Members<'a> = BTreeMap<&'a str, &'a RawValue>;

#[derive(Deserialize)]
struct RawPod<'a> {
    #[serde(borrow)]
    spec: Members<'a>,
    #[serde(borrow, default)]
    status: RawStatus<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawStatus<'a> {
    #[serde(borrow, default)]
    conditions: Vec<RawCondition<'a>>,
    #[serde(borrow, default)]
    container_statuses: Vec<RawContainerStatus<'a>>,
    #[serde(borrow, default)]
    init_container_statuses: Vec<RawContainerStatus<'a>>,
}

#[derive(Deserialize)]
struct RawCondition<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    status: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawContainerStatus<'a> {
    name: &'a str,
    #[serde(borrow)]
    allocated_resources: Option<&'a RawValue>,
}

/// Bytes that are equal only for pods with equal templates. `None` for a pod that has to be decoded: one with claims,
/// scheduling gates, a pending resize, or the condition that it is not scheduled.
fn fingerprint(stored: &Stored) -> Option<Vec<u8>> {
    let bytes = stored.object.bytes();
    let RawPod { mut spec, status } = serde_json::from_slice(&bytes).ok()?;
    let has_claims = take_list(&mut spec, "volumes")?
        .iter()
        .any(|volume| volume.contains_key("persistentVolumeClaim") || volume.contains_key("ephemeral"));
    let is_waiting = status
        .conditions
        .iter()
        .any(|one| matches!((one.kind, one.status), ("PodResizePending", _) | ("PodScheduled", "False")));
    if has_claims || is_waiting || spec.contains_key("schedulingGates") {
        return None;
    }
    // These differ between replicas, and are not part of a template.
    spec.remove("nodeName");
    let mut containers = [take_list(&mut spec, "containers")?, take_list(&mut spec, "initContainers")?];
    for container in containers.iter_mut().flatten() {
        container.remove("volumeMounts");
    }
    let statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
    let allocated: Vec<_> = statuses.map(|one| (one.name, one.allocated_resources)).collect();
    let meta = stored.meta();
    let identity = (&*stored.key.namespace, &meta.labels, meta.controller().map(|owner| (&owner.uid, &owner.name)));
    serde_json::to_vec(&(identity, spec, containers, allocated)).ok().filter(|all| all.len() <= FINGERPRINT_BYTES_MAX)
}

/// Removes a member that is a list of objects, and splits it. `None` if it is something else.
fn take_list<'a>(members: &mut Members<'a>, name: &str) -> Option<Vec<Members<'a>>> {
    serde_json::from_str(members.remove(name).map_or("[]", RawValue::get)).ok()
}

/// Only the end of a pod's grace period.
#[derive(Deserialize)]
struct DeadlineView {
    metadata: DeadlineMetadata,
}

impl views::View for DeadlineView {}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeadlineMetadata {
    deletion_timestamp: Option<Time>,
}

fn unschedulable_message(pod: Pod, generation: i64) -> Option<String> {
    let condition = pod.status?.conditions?.into_iter().find(|condition| condition.type_ == "PodScheduled")?;
    let is_unschedulable = condition.status == "False" && condition.reason.as_deref() == Some("Unschedulable");
    condition.message.filter(|_| is_unschedulable && condition.observed_generation.unwrap_or(0) == generation)
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object, kind};
    use serde_json::{Value, json};
    use state::Revision;

    use super::*;

    /// A replica as admission and its node leave it, after a change.
    fn replica(name: &str, change: fn(&mut Value)) -> Stored {
        let volume = format!("kube-api-access-{name}");
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "s", "controller": true});
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "d", "uid": name, "labels": {"app": "a"}, "ownerReferences": [owner]},
            "spec": {"nodeName": format!("node-{name}"), "volumes": [{"name": volume, "projected": {}}],
                "containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}},
                    "volumeMounts": [{"name": volume, "mountPath": "/token"}]}]},
            "status": {"podIP": name, "conditions": [{"type": "PodScheduled", "status": "True"}],
                "containerStatuses": [{"name": "c", "containerID": name, "image": "i", "imageID": "i", "ready": true,
                    "restartCount": 0, "allocatedResources": {"cpu": "1"}}]}});
        change(&mut pod);
        let key = Key::new("pods", pod["metadata"]["namespace"].as_str().unwrap(), name);
        let object = Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap();
        Stored::new(key, Arc::new(object), Revision(1), Revision(1))
    }

    #[test]
    fn replicas_share_a_fingerprint() {
        let [first, second] = ["a", "b"].map(|name| fingerprint(&replica(name, |_| {})).unwrap());
        assert_eq!(first, second);
    }

    #[test]
    fn replica_matches_only_pods_with_its_fingerprint() {
        let changes: [fn(&mut Value); 7] = [
            |pod| pod["metadata"]["uid"] = json!("other"),
            |pod| pod["metadata"]["namespace"] = json!("other"),
            |pod| pod["metadata"]["labels"]["app"] = json!("b"),
            |pod| pod["metadata"]["ownerReferences"][0]["uid"] = json!("t"),
            |pod| pod["metadata"]["ownerReferences"][0]["name"] = json!("t"),
            |pod| pod["spec"]["affinity"] = json!({}),
            |pod| pod["status"]["conditions"][0]["status"] = json!("False"),
        ];
        let first = replica("a", |_| {});
        let known = Replica::of(&first, &PodReader::default().read(&first).unwrap().info.template).unwrap();
        for (number, change) in changes.into_iter().enumerate() {
            let pod = replica("a", change);
            assert_eq!(known.matches(&pod), fingerprint(&pod) == fingerprint(&first), "{number}");
        }
    }

    #[test]
    fn cached_pod_info_equals_freshly_parsed_pod_info() {
        let changes: [fn(&mut Value); 17] = [
            |_| {},
            |pod| pod["metadata"]["namespace"] = json!("other"),
            |pod| pod["metadata"]["labels"]["app"] = json!("b"),
            |pod| pod["metadata"]["ownerReferences"][0]["uid"] = json!("t"),
            |pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"),
            |pod| pod["spec"]["priority"] = json!(5),
            |pod| pod["spec"]["preemptionPolicy"] = json!("Never"),
            |pod| pod["spec"]["schedulerName"] = json!("other"),
            |pod| pod["status"]["nominatedNodeName"] = json!("n"),
            |pod| pod["spec"]["schedulingGates"] = json!([{"name": "g"}]),
            |pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("3"),
            |pod| pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]),
            |pod| pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]),
            |pod| pod["spec"]["volumes"] = json!([{"name": "v", "ephemeral": {}}]),
            |pod| pod["status"]["containerStatuses"][0]["allocatedResources"]["cpu"] = json!("4"),
            |pod| {
                pod["status"]["conditions"][0] =
                    json!({"type": "PodResizePending", "status": "True", "reason": "Infeasible"})
            },
            |pod| {
                pod["status"]["conditions"][0] =
                    json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "m"});
            },
        ];
        let mut reader = PodReader::default();
        for (number, change) in changes.into_iter().enumerate() {
            for name in ["a", "b"] {
                let pod = replica(name, change);
                let (cached, fresh) = (reader.read(&pod).unwrap(), PodReader::default().read(&pod).unwrap());
                assert!(cached.info.is_equivalent(&fresh.info), "{number} {name}");
                let rest = |info: &PodInfo| (info.nominated.clone(), info.created, info.deadline_seconds);
                assert_eq!(rest(&cached.info), rest(&fresh.info), "{number} {name}");
                assert_eq!(
                    (cached.info.name, cached.info.node_name, cached.is_gated, cached.shown),
                    (fresh.info.name, fresh.info.node_name, fresh.is_gated, fresh.shown),
                );
            }
        }
    }
}
