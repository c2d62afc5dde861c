//! Filter TaintToleration: a node is excluded by taints that the pod does not tolerate.

use placement::verdict::Obstacle;

use super::Reason;
use crate::{NodeInfo, PodInfo};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    if node.is_open {
        return Vec::new();
    }
    let taints = node.node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    for taint in taints.into_iter().flatten() {
        let value = taint.value.as_deref().unwrap_or("");
        if taint.effect != "PreferNoSchedule" && !tolerates(pod, &taint.key, value, &taint.effect) {
            return vec![untolerated(&taint.key, value)];
        }
    }
    // A node that has just become unready has no taint for a moment; no pod must be bound to it then.
    let tainted = taints.into_iter().flatten().any(|taint| taint.key == NOT_READY || taint.key == UNREACHABLE);
    if !tainted && !node.is_ready() && !tolerates(pod, NOT_READY, "", "NoSchedule") {
        return vec![untolerated(NOT_READY, "")];
    }
    Vec::new()
}

/// All taints that exclude the pod. Those that stand for a condition or a cordon are named as such.
pub(super) fn obstacles(pod: &PodInfo, node: &NodeInfo) -> Vec<Obstacle> {
    if tolerates_taints(pod, node) {
        return Vec::new();
    }
    let mut obstacles = Vec::new();
    for taint in node.node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()) {
        let (key, value, effect) = (taint.key.as_str(), taint.value.as_deref().unwrap_or(""), &taint.effect);
        if effect != "PreferNoSchedule" && !tolerates(pod, key, value, effect) {
            obstacles.push(match (key, value) {
                (NOT_READY | UNREACHABLE, _) => Obstacle::NotReady,
                ("node.kubernetes.io/unschedulable", _) => Obstacle::Cordoned,
                (_, "") => Obstacle::Taint(format!("{key}:{effect}")),
                _ => Obstacle::Taint(format!("{key}={value}:{effect}")),
            });
        }
    }
    if obstacles.is_empty() { vec![Obstacle::NotReady] } else { obstacles }
}

/// Whether a pod tolerates all taints that exclude pods from a node.
pub(crate) fn tolerates_taints(pod: &PodInfo, node: &NodeInfo) -> bool {
    check(pod, node).is_empty()
}

fn untolerated(key: &str, value: &str) -> Reason {
    format!("node(s) had untolerated taint {{{key}: {value}}}")
}

/// Whether a pod tolerates a taint.
pub(crate) fn tolerates(pod: &PodInfo, key: &str, value: &str, effect: &str) -> bool {
    placement::tolerates(&pod.template.tolerations, key, value, effect)
}
