//! Pods of a DaemonSet: their tolerations, their node, and which nodes are eligible. Pure.
//!
//! Follows upstream's `controller/daemon/util/daemonset_util.go` and `NodeShouldRunDaemonPod`.

use k8s_openapi::api::core::v1::{Node, PodSpec};
use serde_json::{Value, json};

use super::decide::Placement;

/// Taints that all daemon pods tolerate, by key and effect: they stay on their node in any condition.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// A taint that daemon pods with host networking tolerate as well.
const NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// A pod spec with the tolerations of DaemonSets.
pub(super) fn with_tolerations(spec: &Value) -> Value {
    let mut spec = spec.clone();
    let network = (spec["hostNetwork"] == true).then_some(NETWORK);
    let mut all = spec["tolerations"].as_array().cloned().unwrap_or_default();
    for (key, effect) in TOLERATED.into_iter().chain(network) {
        let own = json!({"key": key, "operator": "Exists", "effect": effect});
        let same = |one: &Value| ["key", "operator", "effect", "value"].iter().all(|field| one[*field] == own[*field]);
        match all.iter().position(same) {
            // Without `tolerationSeconds`.
            Some(at) => all[at] = own,
            None => all.push(own),
        }
    }
    spec["tolerations"] = json!(all);
    spec
}

/// Pins a pod spec to a node by a required node affinity.
pub(super) fn pin_to_node(spec: &mut Value, node: &str) {
    let field = json!({"key": "metadata.name", "operator": "In", "values": [node]});
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
}

/// The node that a pod is pinned to.
pub(super) fn pinned_node(spec: &PodSpec) -> Option<&str> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    let mut fields = terms.iter().flat_map(|term| term.match_fields.iter().flatten());
    let name = fields.find(|field| field.key == "metadata.name" && field.operator == "In")?;
    match name.values.as_deref() {
        Some([node]) => Some(node),
        _ => None,
    }
}

/// Whether a node should run a pod of this spec.
pub(super) fn placement(spec: &PodSpec, node: &Node) -> Placement {
    let named = spec.node_name.as_deref().filter(|name| !name.is_empty());
    if named.is_some_and(|name| Some(name) != node.metadata.name.as_deref())
        || !placement::matches_node_affinity(spec, node)
    {
        return Placement::Never;
    }
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut untolerated = taints
        .filter(|taint| {
            !placement::tolerates(tolerations, &taint.key, taint.value.as_deref().unwrap_or(""), &taint.effect)
        })
        .map(|taint| taint.effect.as_str())
        .filter(|effect| *effect != "PreferNoSchedule")
        .peekable();
    if untolerated.peek().is_none() {
        Placement::Run
    } else if untolerated.all(|effect| effect != "NoExecute") {
        Placement::Continue
    } else {
        Placement::Never
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(value: Value) -> PodSpec {
        let mut whole = with_tolerations(&value);
        whole["containers"] = json!([]);
        serde_json::from_value(whole).unwrap()
    }

    #[test]
    fn tolerations_are_added_once() {
        let own = json!([
            {"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5},
            {"key": "mine", "operator": "Exists"}]);
        let found = with_tolerations(&json!({"tolerations": own}));
        let list = found["tolerations"].as_array().unwrap();
        assert_eq!(list.len(), 7);
        assert_eq!(
            list[0],
            json!({"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute"})
        );
        assert_eq!(with_tolerations(&found), found);
        assert_eq!(with_tolerations(&json!({"hostNetwork": true}))["tolerations"].as_array().unwrap().len(), 7);
    }

    #[test]
    fn a_pod_is_pinned_to_its_node() {
        let mut value = json!({"affinity": {"podAffinity": {}, "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "Exists"}]}]}}}});
        assert_eq!(pinned_node(&spec(value.clone())), None);
        pin_to_node(&mut value, "n1");
        assert_eq!(pinned_node(&spec(value.clone())), Some("n1"));
        assert!(value["affinity"]["podAffinity"].is_object());
        let mut plain = json!({});
        pin_to_node(&mut plain, "n2");
        assert_eq!(pinned_node(&spec(plain)), Some("n2"));
        assert_eq!(pinned_node(&spec(json!({}))), None);
    }

    #[test]
    fn selectors_and_taints_decide_which_nodes_are_eligible() {
        let node = |taints: Value| -> Node {
            serde_json::from_value(
                json!({"metadata": {"name": "n1", "labels": {"disk": "ssd"}}, "spec": {"taints": taints}}),
            )
            .unwrap()
        };
        let taint = |key: &str, effect: &str| json!([{"key": key, "effect": effect}]);
        for (pod, taints, expected) in [
            (json!({}), json!([]), Placement::Run),
            (json!({"nodeName": "n1"}), json!([]), Placement::Run),
            (json!({"nodeName": "n2"}), json!([]), Placement::Never),
            (json!({"nodeSelector": {"disk": "ssd"}}), json!([]), Placement::Run),
            (json!({"nodeSelector": {"disk": "hdd"}}), json!([]), Placement::Never),
            (json!({}), taint("a", "PreferNoSchedule"), Placement::Run),
            (json!({}), taint("a", "NoSchedule"), Placement::Continue),
            (json!({}), taint("a", "NoExecute"), Placement::Never),
            (json!({"tolerations": [{"key": "a", "operator": "Exists"}]}), taint("a", "NoExecute"), Placement::Run),
            (json!({}), taint("node.kubernetes.io/unschedulable", "NoSchedule"), Placement::Run),
            (json!({}), taint("node.kubernetes.io/unreachable", "NoExecute"), Placement::Run),
            (json!({}), taint("node.kubernetes.io/unreachable", "NoSchedule"), Placement::Continue),
        ] {
            assert_eq!(placement(&spec(pod.clone()), &node(taints.clone())), expected, "{pod} {taints}");
        }
    }
}
