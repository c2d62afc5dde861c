//! The status of a pod or node as a strategic merge patch. It names only the agent's own conditions, so that a write
//! never reverts what another client has changed since the agent read the object. Pure.

use serde_json::{Value, json};

/// The content type of such a patch.
pub(crate) const CONTENT_TYPE: &str = "application/strategic-merge-patch+json";

/// Lists that the agent replaces, and that would be merged by default.
const REPLACED_LISTS: [&str; 3] = ["podIPs", "hostIPs", "addresses"];

/// The patch that writes `status`, in which removed fields are null, to the object with this `uid`. The conditions in
/// `transient` are removed unless `status` has them.
pub(crate) fn status_patch(uid: &str, mut status: Value, is_own: fn(&Value) -> bool, transient: &[&str]) -> Value {
    for name in REPLACED_LISTS {
        if let Some(list) = status.get_mut(name).and_then(Value::as_array_mut) {
            list.push(json!({"$patch": "replace"}));
        }
    }
    if let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) {
        conditions.retain(is_own);
        for condition in conditions.iter_mut().filter_map(Value::as_object_mut) {
            for field in ["reason", "message"] {
                condition.entry(field).or_insert(Value::Null);
            }
        }
        for name in transient {
            if !conditions.iter().any(|condition| condition["type"] == *name) {
                conditions.push(json!({"type": name, "$patch": "delete"}));
            }
        }
    }
    let mut patch = json!({"metadata": {"uid": uid}});
    patch["status"] = status;
    patch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::status::{TRANSIENT_CONDITIONS, is_own_condition};

    #[test]
    fn patch_replaces_own_fields_and_keeps_concurrent_changes_of_other_conditions() {
        let condition = |name: &str, status: &str| json!({"type": name, "status": status});
        let stored = json!({"status": {"podIPs": [{"ip": "10.0.0.1"}], "hostIPs": [{"ip": "10.1.0.1"}], "conditions": [
            {"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "m"},
            condition("PodResizePending", "True"), condition("changed", "True"), condition("added", "True"),
            condition("DisruptionTarget", "False")]}});
        let mut status = json!({"podIPs": [{"ip": "10.0.0.2"}], "hostIPs": [{"ip": "10.1.0.2"}], "conditions": [
            condition("Ready", "True"), condition("changed", "False"), condition("removed", "True"),
            condition("DisruptionTarget", "True")]});
        let patch = status_patch("u", status.clone(), is_own_condition, &TRANSIENT_CONDITIONS);
        let patched = objects::patch::strategic_message("k8s.io.api.core.v1.Pod", &stored, &patch).unwrap();
        status["conditions"] = json!([
            condition("Ready", "True"),
            condition("changed", "True"),
            condition("added", "True"),
            condition("DisruptionTarget", "False")
        ]);
        assert_eq!(patched["status"], status);
    }
}
