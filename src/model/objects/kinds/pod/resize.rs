//! The subresource `/resize`: changes of a pod's resources in place.
//!
//! Follows `dropNonResizeUpdates` in `pkg/registry/core/pod/strategy.go` and `ValidatePodResize` in
//! `pkg/apis/core/validation/validation.go`, without what only old nodes need.

use serde_json::{Map, Value, json};

use super::validation;
use crate::kinds::equality::is_equal;
use crate::qos::qos_class;
use crate::validation::{Faults, text};
use crate::values::{self, object, objects, set_or_remove};

const CONTAINER: &str = "k8s.io.api.core.v1.Container";
const LISTS: [&str; 2] = ["containers", "initContainers"];

/// Copies resources and resize policies of the containers from `given` to `pod`. A list of other containers is copied
/// as a whole, so that validation refuses it.
pub(crate) fn copy_resources(given: &Value, pod: &mut Value) {
    let Some(spec) = object(pod.get_mut("spec")) else { return };
    for list in LISTS {
        let resized = &given["spec"][list];
        if names(resized) != spec.get(list).map(names).unwrap_or_default() {
            set_or_remove(spec, list, resized.clone());
            continue;
        }
        for (container, wanted) in objects(spec.get_mut(list)).zip(values::list(resized)) {
            for field in ["resources", "resizePolicy"] {
                set_or_remove(container, field, wanted[field].clone());
            }
        }
    }
}

fn names(containers: &Value) -> Vec<&str> {
    values::list(containers).iter().map(|container| text(container, "name")).collect()
}

/// Checks that a list has the same containers in the same order, and returns whether it does.
fn validate_order(faults: &mut Faults, list: &str, old: &Value, new: &Value) -> bool {
    let (old, new) = (names(&old["spec"][list]), names(&new["spec"][list]));
    if old.len() != new.len() {
        faults.forbidden(&format!("spec.{list}"), format!("{list} may not be added or removed on resize"));
        return false;
    }
    for at in (0..old.len()).filter(|&at| old[at] != new[at]) {
        faults
            .forbidden(&format!("spec.{list}[{at}].name"), format!("{list} may not be renamed or reordered on resize"));
    }
    old == new
}

/// Validates a resize: it may change amounts of CPU and memory, and remove none.
pub(crate) fn validate(faults: &mut Faults, old: &Value, new: &Value) {
    faults.brought_in(&old["spec"], &new["spec"], |faults, spec| validation::spec(faults, "spec", spec, true));
    let whole = |pod: &Value| {
        let resources = &pod["spec"]["resources"];
        ["requests", "limits"].iter().any(|side| resources[*side].as_object().is_some_and(|list| !list.is_empty()))
    };
    if whole(old) || whole(new) {
        return faults.forbidden("", "pods with pod-level resources cannot be resized");
    }
    if old["spec"]["os"]["name"] == "windows" {
        return faults.forbidden("", "windows pods cannot be resized");
    }
    let class = &old["status"]["qosClass"];
    let before = class.as_str().unwrap_or_else(|| qos_class(&old["spec"]));
    if before != qos_class(&new["spec"]) {
        faults.invalid("spec", &json!(before), "Pod QOS Class may not change as a result of resizing");
    }
    // An agent that can resize containers reports their resources.
    let running = old["status"]["containerStatuses"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|one| one["state"]["running"].is_object());
    if running.is_some_and(|container| container["resources"].is_null()) {
        faults.forbidden("spec", "Pod running on node without support for resize");
    }
    for list in LISTS {
        if !validate_order(faults, list, old, new) {
            continue;
        }
        let of = |pod: &Value| pod["spec"][list].as_array().cloned().unwrap_or_default();
        for (at, (old, new)) in of(old).iter().zip(&of(new)).enumerate() {
            let sidecar = list == "initContainers" && text(old, "restartPolicy") == "Always";
            let policies = values::list(&new["resizePolicy"]);
            let restarts = policies.iter().any(|policy| policy["restartPolicy"] == "RestartContainer");
            if list == "initContainers" && !sidecar && restarts && !is_equal(CONTAINER, old, new) {
                let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                faults.forbidden(&format!("spec.{list}[{at}]"), detail);
            }
            for side in ["requests", "limits"] {
                let (before, after) = (&old["resources"][side], &new["resources"][side]);
                if before.as_object().into_iter().flatten().any(|(name, _)| after.get(name).is_none()) {
                    let path = format!("spec.{list}[{at}].resources.{side}");
                    faults.forbidden(&path, format!("resource {side} cannot be removed"));
                }
            }
            if !is_equal(CONTAINER, &rest(old), &rest(new)) {
                let what = if sidecar { "resources for sidecar containers" } else { "resources" };
                faults.forbidden("spec", format!("only cpu and memory {what} are mutable"));
            }
        }
    }
}

/// A container without its amounts of CPU and memory.
fn rest(container: &Value) -> Value {
    let mut rest = container.clone();
    let Some(resources) = rest.get_mut("resources").and_then(Value::as_object_mut) else { return rest };
    for side in ["requests", "limits"] {
        let list = resources.get_mut(side).and_then(Value::as_object_mut);
        let empty = list.is_some_and(|list: &mut Map<String, Value>| {
            list.retain(|name, _| !matches!(name.as_str(), "cpu" | "memory"));
            list.is_empty()
        });
        if empty {
            resources.remove(side);
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{defaulting, kind};

    fn pod(containers: Value, status: Value) -> Value {
        let init = json!({"name": "i", "image": "i:1", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "status": status,
            "spec": {"containers": containers, "initContainers": [init]}});
        defaulting::apply(kind::by_kind("v1", "Pod").unwrap(), &mut pod);
        pod
    }

    fn one(resources: Value) -> Value {
        json!([{"name": "c", "image": "i:1", "resources": resources}])
    }

    fn found(old: &Value, new: &Value) -> Vec<String> {
        let mut faults = Faults::default();
        validate(&mut faults, old, new);
        faults.causes().iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    }

    #[test]
    fn resize_with_other_containers_is_rejected() {
        let named = |names: &str| names.chars().map(|name| json!({"name": name, "image": "i:1"})).collect::<Value>();
        let old = pod(named("ab"), json!({}));
        for (list, names, how) in [
            ("containers", "ba", "renamed or reordered"),
            ("containers", "ac", "renamed or reordered"),
            ("containers", "a", "added or removed"),
            ("containers", "abc", "added or removed"),
            ("initContainers", "j", "renamed or reordered"),
            ("initContainers", "", "added or removed"),
        ] {
            let mut new = old.clone();
            let mut given = old.clone();
            given["spec"][list] = named(names);
            copy_resources(&given, &mut new);
            let expected = format!("{list} may not be {how} on resize");
            assert!(found(&old, &new).iter().any(|cause| cause.ends_with(&expected)), "{list} {names}");
        }
    }

    #[test]
    fn resize_changes_only_resource_quantities() {
        let old = pod(one(json!({"requests": {"cpu": "1"}})), json!({}));
        let mut given = old.clone();
        given["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("2");
        given["spec"]["containers"][0]["image"] = json!("other");
        given["spec"]["hostNetwork"] = json!(true);
        let mut wanted = old.clone();
        wanted["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("2");
        let mut pod = old.clone();
        copy_resources(&given, &mut pod);
        assert_eq!(pod, wanted);
    }

    #[test]
    fn disallowed_resize_is_rejected() {
        let running = |resources: Value| json!({"qosClass": "Burstable", "containerStatuses": [{"name": "c", "state": {"running": {}}, "resources": resources}]});
        let old = pod(
            one(json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "2Gi"}})),
            running(json!({})),
        );
        for (resources, expected) in [
            (json!({"requests": {"cpu": "2", "memory": "1Gi"}, "limits": {"memory": "3Gi"}}), vec![]),
            (json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}), vec![]),
            (
                json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "2Gi", "cpu": "1", "a.b/c": "1"}}),
                // The amount of another resource needs a request, which defaults give it.
                vec!["spec: Forbidden: only cpu and memory resources are mutable"],
            ),
            (
                json!({"requests": {"memory": "1Gi"}, "limits": {"memory": "2Gi"}}),
                vec!["spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed"],
            ),
            (
                json!({"requests": {"cpu": "1", "memory": "2Gi"}, "limits": {"cpu": "1", "memory": "2Gi"}}),
                vec!["spec: Invalid value: \"Burstable\": Pod QOS Class may not change as a result of resizing"],
            ),
            (
                json!({"requests": {"cpu": "1", "memory": "3Gi"}, "limits": {"memory": "2Gi"}}),
                vec![
                    "spec.containers[0].resources.requests: Invalid value: \"3Gi\": must be less than or equal to memory limit of 2Gi",
                ],
            ),
        ] {
            assert_eq!(found(&old, &pod(one(resources.clone()), json!({}))), expected, "{resources}");
        }
        let silent = pod(one(json!({"requests": {"cpu": "1"}})), running(json!(null)));
        let more = pod(one(json!({"requests": {"cpu": "2"}})), json!({}));
        assert_eq!(found(&silent, &more), ["spec: Forbidden: Pod running on node without support for resize"]);
        let mut init = old.clone();
        init["spec"]["initContainers"][0]["resources"]["limits"]["cpu"] = json!("2");
        assert_eq!(found(&old, &init), [""; 0]);
        let mut old = old;
        for pod in [&mut old, &mut init] {
            pod["spec"]["initContainers"][0]["resizePolicy"] =
                json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
        }
        assert!(found(&old, &init)[0].ends_with("RestartContainer cannot be resized"));
    }
}
