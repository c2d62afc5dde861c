//! `podFailurePolicy` and `successPolicy` of a Job: the consequence of a pod's failure, and early success. Pure.
//!
//! Follows upstream's `controller/job/{pod_failure_policy,success_policy}.go`, messages included.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use serde_json::Value;

use super::indexes;

/// What the failure of a pod means for its Job: the actions of a `podFailurePolicy`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum FailureAction {
    /// It counts.
    #[default]
    Count,
    /// It does not count, and the pod is replaced.
    Ignore,
    /// It counts, and its index is not tried again.
    FailIndex,
    /// The Job has failed, for this reason.
    FailJob(String),
}

/// The action of the first rule of a `podFailurePolicy` that matches a failed pod.
pub(super) fn failure_action(policy: &Value, pod: &Pod) -> FailureAction {
    let Some(status) = &pod.status else { return FailureAction::Count };
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (namespace, name) = (text(&pod.metadata.namespace), text(&pod.metadata.name));
    for (index, rule) in policy["rules"].as_array().into_iter().flatten().enumerate() {
        let action = rule["action"].as_str().unwrap_or("");
        let why = if rule["onExitCodes"].is_object() {
            ended(status, &rule["onExitCodes"]).map(|(container, code)| {
                format!("Container {container} for pod {namespace}/{name} failed with exit code {code}")
            })
        } else {
            condition(status, &rule["onPodConditions"])
                .map(|condition| format!("Pod {namespace}/{name} has condition {condition}"))
        };
        let Some(why) = why else { continue };
        return match action {
            "Ignore" => FailureAction::Ignore,
            "FailIndex" => FailureAction::FailIndex,
            "FailJob" => FailureAction::FailJob(format!("{why} matching {action} rule at index {index}")),
            _ => FailureAction::Count,
        };
    }
    FailureAction::Count
}

/// The first container whose exit code matches, with that code; 0 never matches.
fn ended<'a>(status: &'a PodStatus, wanted: &Value) -> Option<(&'a str, i32)> {
    let codes: BTreeSet<i64> = wanted["values"].as_array().into_iter().flatten().filter_map(Value::as_i64).collect();
    let among = wanted["operator"] == "In";
    let code = |container: &'a ContainerStatus| {
        let code = container.state.as_ref()?.terminated.as_ref()?.exit_code;
        let named = wanted["containerName"].as_str().is_none_or(|name| name == container.name);
        (named && code != 0 && codes.contains(&code.into()) == among).then_some((container.name.as_str(), code))
    };
    let containers = status.container_statuses.iter().flatten();
    containers.chain(status.init_container_statuses.iter().flatten()).find_map(code)
}

/// The type of the first condition that matches one of the patterns.
fn condition<'a>(status: &'a PodStatus, patterns: &Value) -> Option<&'a str> {
    let wanted = |kind: &str, is: &str| {
        patterns.as_array().into_iter().flatten().any(|pattern| pattern["type"] == kind && pattern["status"] == is)
    };
    let mut conditions = status.conditions.iter().flatten();
    conditions.find(|one| wanted(&one.type_, &one.status)).map(|one| one.type_.as_str())
}

/// The message about the first rule of a `successPolicy` that the succeeded indexes meet, if there is one.
pub(super) fn matched_success_rule(policy: &Value, completions: i64, succeeded: &BTreeSet<i64>) -> Option<String> {
    if succeeded.is_empty() {
        return None;
    }
    let met = |rule: &Value| {
        let enough = |number: usize| {
            rule["succeededCount"]
                .as_i64()
                .is_some_and(|wanted| i64::try_from(number).is_ok_and(|number| number >= wanted))
        };
        match rule["succeededIndexes"].as_str() {
            Some(text) => {
                let wanted = indexes::parse(text, completions);
                let found = wanted.intersection(succeeded).count();
                !wanted.is_empty() && (found == wanted.len() || enough(found))
            }
            None => enough(succeeded.len()),
        }
    };
    let index = policy["rules"].as_array()?.iter().position(met)?;
    Some(format!("Matched rules at index {index}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn first_matching_pod_failure_policy_rule_decides_the_action() {
        let codes = |action: &str, operator: &str, values: &[i64], name: Value| json!({"action": action, "onExitCodes": {"operator": operator, "values": values, "containerName": name}});
        let disrupted =
            json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
        // A pod whose containers a and b ended with these codes; a capital letter stands for a disruption.
        let pod = |a: i32, b: i32, is_disrupted: bool| -> Pod {
            let one = |name: &str, code: i32| json!({"name": name, "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": code}}});
            let conditions =
                if is_disrupted { json!([{"type": "DisruptionTarget", "status": "True"}]) } else { json!([]) };
            serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "d"},
                "status": {"containerStatuses": [one("a", a), one("b", b)], "conditions": conditions}}))
            .unwrap()
        };
        let fail = |why: &str| FailureAction::FailJob(format!("{why} matching FailJob rule at index 0"));
        for (rules, seen, expected) in [
            (json!([]), pod(1, 0, false), FailureAction::Count),
            (
                json!([codes("FailJob", "In", &[42], json!(null))]),
                pod(0, 42, false),
                fail("Container b for pod d/p failed with exit code 42"),
            ),
            (json!([codes("FailJob", "In", &[42], json!("a"))]), pod(0, 42, false), FailureAction::Count),
            (json!([codes("FailIndex", "NotIn", &[1], json!(null))]), pod(0, 0, false), FailureAction::Count),
            (json!([codes("FailIndex", "NotIn", &[1], json!(null))]), pod(1, 2, false), FailureAction::FailIndex),
            (
                json!([codes("Count", "In", &[1], json!(null)), codes("Ignore", "In", &[1], json!(null))]),
                pod(1, 0, false),
                FailureAction::Count,
            ),
            (json!([disrupted]), pod(1, 0, true), FailureAction::Ignore),
            (json!([disrupted]), pod(1, 0, false), FailureAction::Count),
            (
                json!([{"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]),
                pod(0, 0, true),
                fail("Pod d/p has condition DisruptionTarget"),
            ),
        ] {
            assert_eq!(failure_action(&json!({"rules": rules}), &seen), expected, "{rules}");
        }
        assert_eq!(failure_action(&Value::Null, &pod(1, 1, true)), FailureAction::Count);
    }

    #[test]
    fn success_policy_rules_match_succeeded_indexes() {
        let first = Some("Matched rules at index 0");
        for (rules, succeeded, expected) in [
            (json!([{"succeededIndexes": "0,2-3"}]), "0,2,3", first),
            (json!([{"succeededIndexes": "0,2-3"}]), "0-2", None),
            (json!([{"succeededIndexes": "0,2-3", "succeededCount": 2}]), "0-2", first),
            (json!([{"succeededIndexes": "0,2-3", "succeededCount": 2}]), "0,1", None),
            (json!([{"succeededCount": 2}]), "1,4", first),
            (json!([{"succeededCount": 2}]), "1", None),
            (json!([{"succeededIndexes": "9"}, {"succeededCount": 1}]), "1", Some("Matched rules at index 1")),
            (json!([{"succeededIndexes": "x"}]), "1", None),
            (json!([{"succeededCount": 0}]), "", None),
        ] {
            let found = matched_success_rule(&json!({"rules": rules}), 5, &indexes::parse(succeeded, 5));
            assert_eq!(found.as_deref(), expected, "{rules} {succeeded}");
        }
        assert_eq!(matched_success_rule(&Value::Null, 5, &indexes::parse("0-4", 5)), None);
    }
}
