//! Conditions in the status of an object: found, set and removed by type.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::time;

/// The condition of a type.
pub fn find<'a>(status: &'a Value, condition_type: &str) -> Option<&'a Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == condition_type)
}

/// A text field of the condition of a type; empty without such a condition or field.
pub fn field<'a>(status: &'a Value, condition_type: &str, name: &str) -> &'a str {
    find(status, condition_type).and_then(|condition| condition[name].as_str()).unwrap_or("")
}

/// Whether the condition of a type has the status `True`.
pub fn is_true(status: &Value, condition_type: &str) -> bool {
    field(status, condition_type, "status") == "True"
}

/// Sets a condition in place of the one of its type, or as the last one.
///
/// `lastTransitionTime` stays as it was while the condition's `status` is the same, and otherwise is `now`. All other
/// fields are those of `condition`: `lastUpdateTime`, `lastProbeTime`, `lastHeartbeatTime` and `observedGeneration` are
/// the caller's to give.
pub fn set(status: &mut Value, mut condition: Value, now: Timestamp) {
    condition["lastTransitionTime"] = transition_time(status, &condition, now);
    let Some(conditions) = list(status) else { return };
    match conditions.iter_mut().find(|known| known["type"] == condition["type"]) {
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}

/// The `lastTransitionTime` that a condition gets in a status, by the rule of [`set`].
pub fn transition_time(status: &Value, condition: &Value, now: Timestamp) -> Value {
    let known = condition["type"].as_str().and_then(|name| find(status, name));
    let since = known.filter(|known| known["status"] == condition["status"]).map(|known| &known["lastTransitionTime"]);
    since.filter(|since| since.is_string()).cloned().unwrap_or_else(|| json!(time::format(now)))
}

/// Removes the condition of a type.
pub fn remove(status: &mut Value, condition_type: &str) {
    if let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) {
        conditions.retain(|condition| condition["type"] != condition_type);
    }
}

/// The list of conditions, made if absent.
fn list(status: &mut Value) -> Option<&mut Vec<Value>> {
    if !status.is_object() {
        *status = json!({});
    }
    if !status["conditions"].is_array() {
        status["conditions"] = json!([]);
    }
    status["conditions"].as_array_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "2001-09-09T01:46:40Z";
    const NOW: &str = "2001-09-09T01:48:20Z";

    fn now() -> Timestamp {
        time::parse(NOW).unwrap()
    }

    #[test]
    fn the_transition_time_changes_with_the_status_only() {
        for (known, status, expected) in [
            (json!([]), "True", NOW),
            (json!([{"type": "A", "status": "True", "lastTransitionTime": BEFORE}]), "True", BEFORE),
            (json!([{"type": "A", "status": "True", "lastTransitionTime": BEFORE}]), "False", NOW),
            (json!([{"type": "A", "status": "True", "lastTransitionTime": BEFORE}]), "Unknown", NOW),
            (json!([{"type": "B", "status": "True", "lastTransitionTime": BEFORE}]), "True", NOW),
            (json!([{"type": "A", "status": "True"}]), "True", NOW),
            (json!([{"type": "A", "status": "True", "lastTransitionTime": null}]), "True", NOW),
        ] {
            let mut found = json!({ "conditions": known });
            set(&mut found, json!({"type": "A", "status": status, "lastTransitionTime": "any"}), now());
            assert_eq!(field(&found, "A", "lastTransitionTime"), expected, "{known} {status}");
            assert_eq!((field(&found, "A", "status"), is_true(&found, "A")), (status, status == "True"));
        }
    }

    #[test]
    fn a_condition_replaces_the_one_of_its_type_as_a_whole() {
        let (first, last) = (json!({"type": "A", "status": "True"}), json!({"type": "C", "status": "False"}));
        let known = json!({"type": "B", "status": "True", "reason": "X", "message": "m", "observedGeneration": 1,
            "lastUpdateTime": BEFORE, "lastTransitionTime": BEFORE});
        let mut status = json!({"replicas": 1, "conditions": [first, known, last]});
        set(&mut status, json!({"type": "B", "status": "True", "reason": "Y", "lastUpdateTime": NOW}), now());
        let replaced = json!({"type": "B", "status": "True", "reason": "Y", "lastUpdateTime": NOW,
            "lastTransitionTime": BEFORE});
        assert_eq!(status, json!({"replicas": 1, "conditions": [first, replaced, last]}));
        set(&mut status, json!({"type": "D", "status": "True"}), now());
        assert_eq!(status["conditions"][3], json!({"type": "D", "status": "True", "lastTransitionTime": NOW}));
        remove(&mut status, "B");
        assert_eq!((find(&status, "B"), status["conditions"].as_array().map(Vec::len)), (None, Some(3)));
    }

    #[test]
    fn missing_conditions_list_is_created_by_set_but_not_by_remove() {
        for absent in [Value::Null, json!({}), json!({"conditions": null})] {
            let mut status = absent.clone();
            remove(&mut status, "A");
            assert_eq!((find(&status, "A"), field(&status, "A", "reason"), is_true(&status, "A")), (None, "", false));
            assert_eq!(status, absent);
            set(&mut status, json!({"type": "A", "status": "True"}), now());
            assert!(is_true(&status, "A"), "{absent}");
        }
    }
}
