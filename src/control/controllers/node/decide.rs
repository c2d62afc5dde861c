//! Conditions of unreachable nodes, and the taints that follow from conditions. Pure.
//!
//! Follows upstream's `controller/nodelifecycle/node_lifecycle_controller.go`.

use std::time::Duration;

use jiff::Timestamp;
use network_model::reachability::{self, Fault};
use objects::{conditions, time};
use serde_json::{Value, json};

use super::outage::{self, Outage, Router};

pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The reason of the conditions of a silent node that has never reported them.
pub(super) const NEVER_UPDATED: &str = "NodeStatusNeverUpdated";
const NETWORK_UNAVAILABLE: &str = "node.kubernetes.io/network-unavailable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Conditions that the node reports itself.
const REPORTED: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// Conditions that taint a node while they are true.
const PRESSURES: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", NETWORK_UNAVAILABLE),
];

/// Status of the condition `Ready`; empty for a node that has never reported it.
pub(super) fn ready(node: &Value) -> &str {
    conditions::field(&node["status"], "Ready", "status")
}

/// Reason of the condition `Ready`.
pub(super) fn ready_reason(node: &Value) -> &str {
    conditions::field(&node["status"], "Ready", "reason")
}

/// How long the condition `Ready` has been `Unknown`, with its time `corrected` for jumps of the clock.
pub(super) fn unknown_for(node: &Value, now: Timestamp, corrected: impl Fn(Timestamp) -> Timestamp) -> Duration {
    if ready(node) != "Unknown" {
        return Duration::ZERO;
    }
    let since = conditions::field(&node["status"], "Ready", "lastTransitionTime").parse::<Timestamp>().ok();
    // The time has whole seconds: count from the end of that second.
    let elapsed = since.map(|since| now.duration_since(corrected(since)));
    let elapsed = elapsed.and_then(|elapsed| Duration::try_from(elapsed).ok()).unwrap_or_default();
    elapsed.saturating_sub(Duration::from_secs(1))
}

/// Whether the agent has written the node's status since it was marked as unreachable.
pub(super) fn has_returned(node: &Value) -> bool {
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    matches!(ready(node), "True" | "False") && taints.any(|taint| taint["key"] == UNREACHABLE)
}

/// Whether the node was marked as unreachable while evictions were held.
pub(super) fn is_held(node: &Value) -> bool {
    let taints = node["spec"]["taints"].as_array().into_iter().flatten();
    let effects: Vec<&Value> =
        taints.filter(|taint| taint["key"] == UNREACHABLE).map(|taint| &taint["effect"]).collect();
    ready(node) == "Unknown" && matches!(effects[..], [effect] if effect == "NoSchedule")
}

/// When a lost node was tainted. A node is lost if its machine is silent and not expected back, and evictions are not held.
pub(super) fn lost_since(node: &Value) -> Option<Timestamp> {
    if ready(node) != "Unknown" || Outage::of(ready_reason(node)) != Outage::Down {
        return None;
    }
    let mut taints = node["spec"]["taints"].as_array()?.iter();
    let taint = taints.find(|taint| taint["key"] == UNREACHABLE && taint["effect"] == "NoExecute")?;
    taint["timeAdded"].as_str()?.parse().ok()
}

/// Sets the reported conditions of an unreachable node to `Unknown`, and the reason of `Ready` to the verdict.
pub(super) fn mark_unreachable(node: &mut Value, router: Router, unknown_for: Duration, now: Timestamp) {
    let (reason, message) = outage::verdict(ready_reason(node), router, unknown_for);
    if !node["status"].is_object() {
        node["status"] = json!({});
    }
    for kind in REPORTED {
        if conditions::field(&node["status"], kind, "status") == "Unknown" {
            continue;
        }
        let mut condition = match conditions::find(&node["status"], kind).cloned() {
            Some(mut known) => {
                known["reason"] = json!("NodeStatusUnknown");
                known["message"] = json!("Kubelet stopped posting node status.");
                known
            }
            None => json!({"type": kind, "reason": NEVER_UPDATED,
                "message": "Kubelet never posted node status.", "lastHeartbeatTime": node["metadata"]["creationTimestamp"]}),
        };
        condition["status"] = json!("Unknown");
        conditions::set(&mut node["status"], condition, now);
    }
    if let Some(mut ready) = conditions::find(&node["status"], "Ready").cloned()
        && ready["reason"] != NEVER_UPDATED
    {
        ready["reason"] = json!(reason);
        ready["message"] = json!(message);
        conditions::set(&mut node["status"], ready, now);
    }
}

/// Updates the taints that follow from conditions and from a cordon, and leaves all others as they are. While evictions
/// are held, unreachable nodes get no `NoExecute` taint.
pub(super) fn taint(node: &mut Value, evictions_held: bool, now: Timestamp) {
    let mut wanted: Vec<(&str, &str)> = Vec::new();
    match ready(node) {
        "True" => {}
        "Unknown" => {
            wanted.push((UNREACHABLE, "NoSchedule"));
            if !evictions_held {
                wanted.push((UNREACHABLE, "NoExecute"));
            }
        }
        "False" => wanted.extend([(NOT_READY, "NoSchedule"), (NOT_READY, "NoExecute")]),
        // A node that has just registered gets no pods before it is ready, but keeps those that it has.
        _ => wanted.push((NOT_READY, "NoSchedule")),
    }
    for (condition, key) in PRESSURES {
        if conditions::is_true(&node["status"], condition) {
            wanted.push((key, "NoSchedule"));
        }
    }
    if conditions::field(&node["status"], reachability::CONDITION, "reason") == Fault::CutOff.reason() {
        wanted.push((NETWORK_UNAVAILABLE, "NoSchedule"));
    }
    if node["spec"]["unschedulable"] == true {
        wanted.push((UNSCHEDULABLE, "NoSchedule"));
    }
    let ours = |taint: &Value| {
        let key = taint["key"].as_str().unwrap_or("");
        [UNREACHABLE, NOT_READY, UNSCHEDULABLE].contains(&key) || PRESSURES.iter().any(|(_, known)| *known == key)
    };
    let names = |taint: &Value, (key, effect): (&str, &str)| taint["key"] == key && taint["effect"] == effect;
    let mut taints: Vec<Value> = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    taints.retain(|taint| !ours(taint) || wanted.iter().any(|one| names(taint, *one)));
    for one in wanted {
        if !taints.iter().any(|taint| names(taint, one)) {
            taints.push(json!({"key": one.0, "effect": one.1, "timeAdded": time::format(now)}));
        }
    }
    if taints.is_empty() {
        if let Some(spec) = node["spec"].as_object_mut() {
            spec.remove("taints");
        }
    } else {
        if !node["spec"].is_object() {
            node["spec"] = json!({});
        }
        node["spec"]["taints"] = Value::Array(taints);
    }
}

/// Marks a pod as not ready, because its node is not ready (`util/node/node.go`, `MarkPodsNotReady`).
pub(super) fn mark_pod_not_ready(status: &mut Value, now: Timestamp) {
    if conditions::is_true(status, "Ready") {
        let condition =
            json!({"type": "Ready", "status": "False", "reason": "NodeNotReady", "message": "Node is not ready"});
        conditions::set(status, condition, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn node(ready: &str) -> Value {
        json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "spec": {}, "status": {"conditions": [
            {"type": "Ready", "status": ready, "reason": "KubeletReady", "lastTransitionTime": "2026-01-01T00:00:00Z",
                "lastHeartbeatTime": "2026-01-01T00:00:00Z"}]}})
    }

    fn taints(node: &Value) -> Vec<String> {
        let list = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        list.iter()
            .map(|taint| format!("{}:{}", taint["key"].as_str().unwrap(), taint["effect"].as_str().unwrap()))
            .collect()
    }

    #[test]
    fn each_pressure_has_its_taint() {
        for (kind, key) in [("MemoryPressure", "memory"), ("DiskPressure", "disk"), ("PIDPressure", "pid")] {
            let mut node = node("True");
            node["status"]["conditions"].as_array_mut().unwrap().push(json!({"type": kind, "status": "True"}));
            taint(&mut node, false, at(0));
            assert_eq!(taints(&node), [format!("node.kubernetes.io/{key}-pressure:NoSchedule")]);
        }
    }

    #[test]
    fn node_taints_follow_readiness_and_cordon_and_user_taints_are_kept() {
        const UN: &str = "node.kubernetes.io/unreachable:NoSchedule";
        const UX: &str = "node.kubernetes.io/unreachable:NoExecute";
        const NN: &str = "node.kubernetes.io/not-ready:NoSchedule";
        const NX: &str = "node.kubernetes.io/not-ready:NoExecute";
        for (ready, cordon, held, expected) in [
            ("True", false, false, &[] as &[&str]),
            ("True", true, false, &["node.kubernetes.io/unschedulable:NoSchedule"]),
            ("False", false, false, &[NN, NX]),
            ("Unknown", false, false, &[UN, UX]),
            ("Unknown", false, true, &[UN]),
            ("", false, false, &[NN]),
        ] {
            let mut node = node(ready);
            node["spec"]["unschedulable"] = json!(cordon);
            node["spec"]["taints"] =
                json!([{"key": "mine", "effect": "NoSchedule"}, {"key": UNREACHABLE, "effect": "NoExecute"}]);
            taint(&mut node, held, at(0));
            let mut all = vec!["mine:NoSchedule"];
            all.extend(expected);
            let mut found = taints(&node);
            found.sort();
            all.sort();
            assert_eq!(found, all, "{ready} {cordon} {held}");
            let before = node.clone();
            taint(&mut node, held, at(9));
            assert_eq!(node, before, "a second sync changes nothing");
        }
    }

    #[test]
    fn the_conditions_of_an_unreachable_node_are_unknown() {
        let mut lost = node("True");
        mark_unreachable(&mut lost, Router::Unknown, Duration::ZERO, at(0));
        let ready = conditions::find(&lost["status"], "Ready").unwrap();
        assert_eq!(
            (&ready["status"], &ready["reason"], &ready["lastTransitionTime"], &ready["lastHeartbeatTime"]),
            (
                &json!("Unknown"),
                &json!("NodeStatusUnknown"),
                &json!("2027-01-15T08:00:00Z"),
                &json!("2026-01-01T00:00:00Z")
            )
        );
        let memory = conditions::find(&lost["status"], "MemoryPressure").unwrap();
        assert_eq!(memory["reason"], "NodeStatusNeverUpdated");
        let before = lost.clone();
        mark_unreachable(&mut lost, Router::Unknown, Duration::from_secs(59), at(60));
        assert_eq!(lost, before);
    }
}
