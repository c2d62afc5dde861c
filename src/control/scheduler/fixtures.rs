//! Fixtures for tests: pods, nodes and snapshots.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{NodeInfo, Plan, Planner, PodInfo, Snapshot, Templates};

/// A pod of namespace `d`, with `spec` laid over a spec of one container.
pub(crate) fn pod(name: &str, spec: Value) -> Arc<PodInfo> {
    labelled(name, json!({}), spec)
}

/// As [`pod`], with labels.
pub(crate) fn labelled(name: &str, labels: Value, spec: Value) -> Arc<PodInfo> {
    let mut whole = json!({"containers": [{"name": "c"}]});
    for (key, value) in spec.as_object().unwrap() {
        whole[key] = value.clone();
    }
    let metadata = json!({"name": name, "namespace": "d", "uid": format!("uid-{name}"), "labels": labels});
    let pod = serde_json::from_value(json!({"metadata": metadata, "spec": whole})).unwrap();
    Arc::new(Templates::default().read(&pod))
}

/// The pod while it is being deleted.
pub(crate) fn leaving(pod: &PodInfo) -> Arc<PodInfo> {
    Arc::new(PodInfo { deleting: true, ..pod.clone() })
}

/// A pod that asks for CPU and memory.
pub(crate) fn asking(name: &str, cpu: &str, memory: &str) -> Arc<PodInfo> {
    let resources = json!({"requests": {"cpu": cpu, "memory": memory}});
    pod(name, json!({"containers": [{"name": "c", "resources": resources}]}))
}

/// A ready node with 4 cores, 8 GiB and room for 10 pods; `change` is laid over its spec, labels and status.
pub(crate) fn node(name: &str, labels: Value, spec: Value) -> NodeInfo {
    let mut all = json!({"kubernetes.io/hostname": name});
    for (key, value) in labels.as_object().unwrap() {
        all[key] = value.clone();
    }
    let amounts = json!({"cpu": "4", "memory": "8Gi", "ephemeral-storage": "10Gi", "pods": "10"});
    let status = json!({"allocatable": amounts, "conditions": [{"type": "Ready", "status": "True"}]});
    let metadata = json!({"name": name, "uid": format!("uid-{name}"), "labels": all});
    let node = json!({"metadata": metadata, "spec": spec, "status": status});
    NodeInfo::of(serde_json::from_value(node).unwrap())
}

/// A snapshot of nodes with their pods.
pub(crate) fn snapshot(nodes: Vec<NodeInfo>) -> Snapshot {
    let mut snapshot = Snapshot::default();
    snapshot.set_namespace("d", Some(&vec![("team".into(), "red".into())]));
    for mut node in nodes {
        let (name, pods) = (node.name.clone(), node.take_pods());
        snapshot.set_node(node);
        pods.into_iter().for_each(|pod| snapshot.add_pod(&name, pod));
    }
    snapshot
}

/// The first plan for a snapshot.
pub(crate) fn plan(mut snapshot: Snapshot, pending: &[Arc<PodInfo>], placed: &[Arc<PodInfo>]) -> Plan {
    Planner::default().plan(&mut snapshot, pending, placed)
}

/// The next pseudo-random number below `limit`.
pub(crate) fn dice(seed: &mut u64, limit: i64) -> i64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    i64::try_from(*seed >> 33).unwrap() % limit
}
