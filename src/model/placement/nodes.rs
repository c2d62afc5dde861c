//! Node affinity and tolerations of a pod (`component-helpers/scheduling/corev1`).

use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Toleration};

/// Whether the node selector and the required node affinity of a pod match the node.
pub fn matches_node_affinity(spec: &PodSpec, node: &Node) -> bool {
    let plain = spec.node_selector.iter().flatten().all(|(key, value)| label(node, key) == Some(value));
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    plain && required.is_none_or(|selector| selector.node_selector_terms.iter().any(|term| matches_term(term, node)))
}

/// Whether a node satisfies every requirement of a term; an empty term matches nothing.
pub fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    if expressions.is_empty() && fields.is_empty() {
        return false;
    }
    let name = node.metadata.name.as_deref();
    expressions.iter().all(|one| holds(one, label(node, &one.key)))
        && fields.iter().all(|one| one.key == "metadata.name" && holds(one, name))
}

/// Whether one of the tolerations matches a taint.
pub fn tolerates(tolerations: &[Toleration], key: &str, value: &str, effect: &str) -> bool {
    tolerations.iter().any(|toleration| toleration_matches(toleration, key, value, effect))
}

/// Whether a toleration matches a taint.
pub fn toleration_matches(toleration: &Toleration, key: &str, value: &str, effect: &str) -> bool {
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    let (given_key, given_effect) = (part(&toleration.key), part(&toleration.effect));
    let values_match = match toleration.operator.as_deref().unwrap_or("") {
        "" | "Equal" => part(&toleration.value) == value,
        "Exists" => true,
        _ => false,
    };
    (given_effect.is_empty() || given_effect == effect) && (given_key.is_empty() || given_key == key) && values_match
}

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

fn holds(requirement: &NodeSelectorRequirement, found: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let listed = |found: &str| values.iter().any(|value| value == found);
    let number = |text: &str| text.parse::<i64>().ok();
    let compare = |accepts: fn(i64, i64) -> bool| match (found.and_then(number), values) {
        (Some(found), [bound]) => number(bound).is_some_and(|bound| accepts(found, bound)),
        _ => false,
    };
    match requirement.operator.as_str() {
        "In" => found.is_some_and(listed),
        "NotIn" => !found.is_some_and(listed),
        "Exists" => found.is_some(),
        "DoesNotExist" => found.is_none(),
        "Gt" => compare(|found, bound| found > bound),
        "Lt" => compare(|found, bound| found < bound),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn node_affinity_matches_labels_and_names() {
        let node: Node =
            serde_json::from_value(json!({"metadata": {"name": "n1", "labels": {"zone": "a", "cores": "8"}}})).unwrap();
        let affinity = |term: Value| {
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
            json!({"affinity": {"nodeAffinity": required}})
        };
        let of_label = |key: &str, operator: &str, values: &[&str]| {
            affinity(json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]}))
        };
        let named = |name: &str| {
            affinity(json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}))
        };
        for (spec, expected) in [
            (json!({}), true),
            (json!({"nodeSelector": {"zone": "a"}}), true),
            (json!({"nodeSelector": {"zone": "b"}}), false),
            (of_label("zone", "In", &["b", "a"]), true),
            (of_label("zone", "NotIn", &["a"]), false),
            (of_label("disk", "NotIn", &["a"]), true),
            (of_label("disk", "DoesNotExist", &[]), true),
            (of_label("cores", "Gt", &["4"]), true),
            (of_label("cores", "Lt", &["4"]), false),
            (affinity(json!({})), false),
            (named("n1"), true),
            (named("n2"), false),
        ] {
            let mut whole = spec.clone();
            whole["containers"] = json!([]);
            assert_eq!(matches_node_affinity(&serde_json::from_value(whole).unwrap(), &node), expected, "{spec}");
        }
    }

    #[test]
    fn toleration_matches_only_the_taints_it_names() {
        for (toleration, expected) in [
            (json!({"operator": "Exists"}), true),
            (json!({"key": "a", "operator": "Exists"}), true),
            (json!({"key": "b", "operator": "Exists"}), false),
            (json!({"key": "a", "value": "1"}), true),
            (json!({"key": "a", "value": "2"}), false),
            (json!({"key": "a", "value": "1", "effect": "NoSchedule"}), true),
            (json!({"key": "a", "value": "1", "effect": "NoExecute"}), false),
        ] {
            let one: Toleration = serde_json::from_value(toleration.clone()).unwrap();
            assert_eq!(tolerates(&[one], "a", "1", "NoSchedule"), expected, "{toleration}");
        }
        assert!(!tolerates(&[], "a", "1", "NoSchedule"));
    }
}
