//! Validation of affinity, tolerations, topology spread constraints and host aliases, and the selectors that
//! `matchLabelKeys` extend.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use crate::kinds::label_selector;
use crate::validation::{Faults, list, names, text};
use crate::values;

/// Effects of taints, in upstream's order.
pub(in crate::kinds) const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "PreferNoSchedule"];

/// Adds to selectors the values that the new pod has for the labels in `matchLabelKeys` and `mismatchLabelKeys`. It is
/// called again after admission, for labels that admission has set.
pub(super) fn follow_labels(pod: &mut Value) {
    let labels = pod["metadata"]["labels"].clone();
    let needed = "requiredDuringSchedulingIgnoredDuringExecution";
    let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
    for side in ["podAffinity", "podAntiAffinity"] {
        for term in terms(pod, &format!("/spec/affinity/{side}/{needed}")) {
            follow(term, &labels);
        }
        for term in terms(pod, &format!("/spec/affinity/{side}/{preferred}")) {
            term.get_mut("podAffinityTerm").into_iter().for_each(|term| follow(term, &labels));
        }
    }
    terms(pod, "/spec/topologySpreadConstraints").for_each(|constraint| follow(constraint, &labels));
}

fn terms<'a>(pod: &'a mut Value, path: &str) -> impl Iterator<Item = &'a mut Value> {
    pod.pointer_mut(path).and_then(Value::as_array_mut).into_iter().flatten()
}

fn follow(term: &mut Value, labels: &Value) {
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let Some(keys) = term.get(field).and_then(Value::as_array).cloned() else { continue };
        // An absent selector selects nothing, whatever the keys.
        let Some(selector) = term.get_mut("labelSelector").and_then(Value::as_object_mut) else { return };
        let mut known: HashSet<Value> =
            selector.get("matchExpressions").into_iter().flat_map(values::list).cloned().collect();
        for key in keys {
            let Some(value) = key.as_str().and_then(|key| labels.get(key)) else { continue };
            let wanted = json!({"key": key, "operator": operator, "values": [value]});
            let expressions = selector.entry("matchExpressions").or_insert_with(|| json!([]));
            if let Some(expressions) = expressions.as_array_mut().filter(|_| known.insert(wanted.clone())) {
                expressions.push(wanted);
            }
        }
    }
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`, after [`follow_labels`] has extended the selector.
fn label_keys(faults: &mut Faults, path: &str, term: &Value) {
    let selector = &term["labelSelector"];
    for field in ["matchLabelKeys", "mismatchLabelKeys"] {
        if selector.is_null() && term[field].as_array().is_some_and(|keys| !keys.is_empty()) {
            faults.forbidden(&format!("{path}.{field}"), "must not be specified when labelSelector is not set");
            continue;
        }
        for (path, key) in list(&format_args!("{path}.{field}"), &term[field]) {
            let key = key.as_str().unwrap_or("");
            faults.named(&path, key, names::label_key(key));
        }
    }
    let mut expressions: HashMap<&Value, usize> = HashMap::new();
    for expression in values::list(&selector["matchExpressions"]) {
        *expressions.entry(&expression["key"]).or_default() += 1;
    }
    let mismatched: HashSet<&Value> = values::list(&term["mismatchLabelKeys"]).iter().collect();
    for (path, key) in list(&format_args!("{path}.matchLabelKeys"), &term["matchLabelKeys"]) {
        let named = expressions.get(key).copied().unwrap_or(0);
        if named > 1 || named == 1 && !selector["matchLabels"][key.as_str().unwrap_or("")].is_null() {
            faults.invalid(&path, key, "exists in both matchLabelKeys and labelSelector");
        }
        if mismatched.contains(key) {
            faults.invalid(&path, key, "exists in both matchLabelKeys and mismatchLabelKeys");
        }
    }
}

pub(in crate::kinds) fn affinity(faults: &mut Faults, path: &str, affinity: &Value) {
    let node = format!("{path}.nodeAffinity");
    let needed = &affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    if !needed.is_null() {
        node_selector(faults, &format!("{node}.requiredDuringSchedulingIgnoredDuringExecution"), needed);
    }
    let preferred = "preferredDuringSchedulingIgnoredDuringExecution";
    for (path, term) in list(&format_args!("{node}.{preferred}"), &affinity["nodeAffinity"][preferred]) {
        weight(faults, &path, term);
        node_term(faults, &format!("{path}.preference"), &term["preference"]);
    }
    for side in ["podAffinity", "podAntiAffinity"] {
        let needed = "requiredDuringSchedulingIgnoredDuringExecution";
        for (path, term) in list(&format_args!("{path}.{side}.{needed}"), &affinity[side][needed]) {
            pod_term(faults, &path, term);
        }
        for (path, term) in list(&format_args!("{path}.{side}.{preferred}"), &affinity[side][preferred]) {
            weight(faults, &path, term);
            pod_term(faults, &format!("{path}.podAffinityTerm"), &term["podAffinityTerm"]);
        }
    }
}

/// Validates a `NodeSelector`, of which one term must match.
pub(in crate::kinds) fn node_selector(faults: &mut Faults, path: &str, selector: &Value) {
    let path = format!("{path}.nodeSelectorTerms");
    if selector["nodeSelectorTerms"].as_array().is_none_or(Vec::is_empty) {
        faults.required(&path, "must have at least one node selector term");
    }
    for (path, term) in list(&path, &selector["nodeSelectorTerms"]) {
        node_term(faults, &path, term);
        faults.tolerate(|faults| {
            for (path, expression) in list(&format_args!("{path}.matchExpressions"), &term["matchExpressions"]) {
                for (path, value) in list(&format_args!("{path}.values"), &expression["values"]) {
                    faults.may_be_named(&path, value, names::label_value);
                }
            }
        });
    }
}

fn weight(faults: &mut Faults, path: &str, term: &Value) {
    if !(1..=100).contains(&term["weight"].as_i64().unwrap_or(0)) {
        faults.invalid(&format!("{path}.weight"), &term["weight"], "must be in the range 1-100");
    }
}

fn node_term(faults: &mut Faults, path: &str, term: &Value) {
    for (path, expression) in list(&format_args!("{path}.matchExpressions"), &term["matchExpressions"]) {
        let key = text(expression, "key");
        node_requirement(faults, &path, expression);
        faults.named(&format_args!("{path}.key"), key, names::label_key(key));
    }
    for (path, expression) in list(&format_args!("{path}.matchFields"), &term["matchFields"]) {
        if text(expression, "key") != "metadata.name" {
            faults.invalid(&format!("{path}.key"), &expression["key"], "not a valid field selector key");
        }
        faults.tolerate(|faults| {
            faults.supported(&format_args!("{path}.operator"), &expression["operator"], &["In", "NotIn"]);
            faults.needs_name(&format_args!("{path}.values[0]"), &expression["values"][0], names::dns_subdomain);
        });
        let values = expression["values"].as_array().map_or(0, Vec::len);
        if values != 1 {
            faults.required(
                &format!("{path}.values"),
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector",
            );
        }
    }
}

fn node_requirement(faults: &mut Faults, path: &str, expression: &Value) {
    match text(expression, "operator") {
        "Gt" | "Lt" => {
            if expression["values"].as_array().map_or(0, Vec::len) != 1 {
                faults.required(
                    &format!("{path}.values"),
                    "must be specified single value when `operator` is 'Lt' or 'Gt'",
                );
            }
        }
        _ => label_selector::validate_operator(faults, path, expression),
    }
}

fn pod_term(faults: &mut Faults, path: &str, term: &Value) {
    for selector in ["labelSelector", "namespaceSelector"] {
        label_selector::validate(faults, &format!("{path}.{selector}"), &term[selector]);
    }
    label_keys(faults, path, term);
    for (path, namespace) in list(&format_args!("{path}.namespaces"), &term["namespaces"]) {
        let name = namespace.as_str().unwrap_or("");
        faults.named(&path, name, names::dns_label(name));
    }
    let key = text(term, "topologyKey");
    if key.is_empty() {
        faults.required(&format!("{path}.topologyKey"), "can not be empty");
    } else {
        faults.named(&format_args!("{path}.topologyKey"), key, names::label_key(key));
    }
}

pub(in crate::kinds) fn tolerations(faults: &mut Faults, path: &str, tolerations: &Value) {
    for (path, toleration) in list(path, tolerations) {
        let (key, operator) = (text(toleration, "key"), text(toleration, "operator"));
        if !key.is_empty() {
            faults.named(&format_args!("{path}.key"), key, names::label_key(key));
        } else if operator != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            faults.invalid(&format!("{path}.operator"), &json!(operator), detail);
        }
        if !toleration["tolerationSeconds"].is_null() && text(toleration, "effect") != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            faults.invalid(&format!("{path}.effect"), &json!(text(toleration, "effect")), detail);
        }
        let value = text(toleration, "value");
        match operator {
            "" | "Equal" => {
                for fault in names::label_value(value) {
                    faults.invalid(&format!("{path}.operator"), &json!(value), fault);
                }
            }
            "Exists" if !value.is_empty() => {
                faults.invalid(
                    &format!("{path}.operator"),
                    toleration,
                    "value must be empty when `operator` is 'Exists'",
                );
            }
            "Exists" => {}
            _ => faults.one_of(&format_args!("{path}.operator"), &toleration["operator"], &["Equal", "Exists"]),
        }
        if !text(toleration, "effect").is_empty() {
            faults.one_of(&format_args!("{path}.effect"), &toleration["effect"], &EFFECTS);
        }
    }
}

pub(in crate::kinds) fn topology_spread(faults: &mut Faults, path: &str, constraints: &Value) {
    let mut seen = HashSet::new();
    for (path, constraint) in list(path, constraints) {
        let (key, when) = (text(constraint, "topologyKey"), text(constraint, "whenUnsatisfiable"));
        faults.positive(&format_args!("{path}.maxSkew"), &constraint["maxSkew"]);
        if key.is_empty() {
            faults.required(&format!("{path}.topologyKey"), "can not be empty");
        }
        faults.one_of(&format_args!("{path}.whenUnsatisfiable"), &json!(when), &["DoNotSchedule", "ScheduleAnyway"]);
        faults.positive(&format_args!("{path}.minDomains"), &constraint["minDomains"]);
        if !constraint["minDomains"].is_null() && when != "DoNotSchedule" {
            let detail = "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway";
            faults.invalid(&format!("{path}.minDomains"), &constraint["minDomains"], detail);
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            faults.one_of(&format_args!("{path}.{policy}"), &constraint[policy], &["Honor", "Ignore"]);
        }
        label_selector::validate(faults, &format!("{path}.labelSelector"), &constraint["labelSelector"]);
        label_keys(faults, &path, constraint);
        if !seen.insert((key, when)) {
            faults
                .duplicate(&format!("{path}.{{topologyKey, whenUnsatisfiable}}"), &json!(format!("{{{key}, {when}}}")));
        }
    }
}

pub(in crate::kinds) fn host_aliases(faults: &mut Faults, path: &str, aliases: &Value) {
    for (path, alias) in list(path, aliases) {
        let address = text(alias, "ip");
        if address.parse::<std::net::IpAddr>().is_err() {
            faults.invalid(
                &format!("{path}.ip"),
                &alias["ip"],
                "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
            );
        }
        for (_, name) in list("", &alias["hostnames"]) {
            let name = name.as_str().unwrap_or("");
            faults.named(&format_args!("{path}.hostnames"), name, names::dns_subdomain(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_keys_are_merged_into_selectors_at_pod_creation() {
        let keys = json!({"labelSelector": {"matchLabels": {"app": "a"}}, "matchLabelKeys": ["hash", "absent"],
            "mismatchLabelKeys": ["tenant"]});
        let mut pod = json!({"metadata": {"labels": {"hash": "1", "tenant": "t"}}, "spec": {
            "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [keys],
                "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": keys}]}},
            "topologySpreadConstraints": [{"labelSelector": {}, "matchLabelKeys": ["hash"]}, {"matchLabelKeys": ["hash"]}],
        }});
        let same = json!({"key": "hash", "operator": "In", "values": ["1"]});
        let apart = json!({"key": "tenant", "operator": "NotIn", "values": ["t"]});
        // Once before admission and once after it.
        for _ in 0..2 {
            follow_labels(&mut pod);
            let anti = &pod["spec"]["affinity"]["podAntiAffinity"];
            let needed = &anti["requiredDuringSchedulingIgnoredDuringExecution"][0];
            let preferred = &anti["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
            for term in [needed, preferred] {
                assert_eq!(term["labelSelector"]["matchExpressions"], json!([same, apart]));
            }
            let spread = &pod["spec"]["topologySpreadConstraints"];
            assert_eq!(spread[0]["labelSelector"]["matchExpressions"], json!([same]));
            assert_eq!(spread[1], json!({"matchLabelKeys": ["hash"]}));
        }
    }

    #[test]
    fn conflicting_match_label_keys_are_rejected() {
        let found = |term: Value| {
            let mut faults = Faults::default();
            label_keys(&mut faults, "t", &term);
            faults.causes().iter().map(|cause| cause.field.clone()).collect::<Vec<_>>()
        };
        let expression = json!({"key": "a", "operator": "In", "values": ["1"]});
        for (term, expected) in [
            (json!({"labelSelector": {"matchExpressions": [expression]}, "matchLabelKeys": ["a"]}), &[][..]),
            (json!({"matchLabelKeys": ["a"]}), &["t.matchLabelKeys"]),
            (json!({"labelSelector": {}, "mismatchLabelKeys": ["-"]}), &["t.mismatchLabelKeys[0]"]),
            (
                json!({"labelSelector": {}, "matchLabelKeys": ["a"], "mismatchLabelKeys": ["a"]}),
                &["t.matchLabelKeys[0]"],
            ),
            (
                json!({"labelSelector": {"matchLabels": {"a": "1"}, "matchExpressions": [expression]}, "matchLabelKeys": ["a"]}),
                &["t.matchLabelKeys[0]"],
            ),
        ] {
            assert_eq!(found(term.clone()), expected, "{term}");
        }
    }
}
