//! Pod-level resources: requests and limits of a whole pod, with defaults from those of its containers.
//!
//! Follows `DefaultPodLevelResources` in `pkg/api/pod/util.go`. Defaults are set on creation; an update keeps the
//! values.

use serde_json::{Value, json};

use crate::pod_resources::{Amounts, HUGE_PAGES, amounts, containers_total, is_pod_level};
use crate::values::{ensure_map, ensure_struct, list, object};

const SIDES: [&str; 2] = ["requests", "limits"];

/// Sets the defaults of `resources` in the spec of a new pod.
pub(super) fn set_defaults(spec: &mut Value) {
    let amounts = completed(spec);
    let Some(resources) = object(spec.get_mut("resources")) else { return };
    for (side, amounts) in SIDES.into_iter().zip(amounts).filter(|(_, amounts)| !amounts.is_empty()) {
        let Some(known) = ensure_struct(resources, side) else { continue };
        for (name, amount) in amounts {
            known.entry(name).or_insert_with(|| json!(amount.to_string()));
        }
    }
}

/// Keeps the field on updates of clients that do not know it, and its defaults for those that leave them out.
pub(super) fn prepare_update(old: &Value, new: &mut Value) {
    let resources = &old["spec"]["resources"];
    if new["spec"]["resources"].is_null() && !resources.is_null() {
        ensure_map(new, "spec").insert("resources".into(), resources.clone());
    } else if new["spec"]["resources"] != *resources {
        set_defaults(&mut new["spec"]);
    }
}

/// Pod-level requests and limits with their defaults; empty for a pod without any.
fn completed(spec: &Value) -> [Amounts; 2] {
    let [mut requests, mut limits] = SIDES.map(|side| amounts(&spec["resources"][side]));
    if requests.is_empty() && limits.is_empty() {
        return [requests, limits];
    }
    let [asked, allowed] = SIDES.map(|side| containers_total(spec, side));
    for (name, limit) in &allowed {
        if name.starts_with(HUGE_PAGES) && !requests.contains_key(name) {
            limits.entry(name.clone()).or_insert(*limit);
        }
    }
    let shared = asked.iter().filter(|(name, _)| is_shared(name));
    let limited = limits.iter().filter(|(name, _)| is_pod_level(name));
    for (name, amount) in shared.chain(limited) {
        requests.entry(name.clone()).or_insert(*amount);
    }
    // If one container has no limit, the pod has none either.
    let is_limited = |name: &str| {
        let mut containers = list(&spec["containers"]).iter().chain(list(&spec["initContainers"]));
        containers.all(|container| !container["resources"]["limits"][name].is_null())
    };
    for (name, request) in &requests {
        if let Some(limit) = allowed.get(name)
            && is_pod_level(name)
            && is_limited(name)
        {
            limits.entry(name.clone()).or_insert(*limit.max(request));
        }
    }
    [requests, limits]
}

/// Whether a resource can be overcommitted.
fn is_shared(name: &str) -> bool {
    matches!(name, "cpu" | "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(whole: Value, containers: Value, inits: Value, requests: Value, limits: Value) {
        let mut spec = json!({"resources": whole, "containers": containers, "initContainers": inits});
        set_defaults(&mut spec);
        let found = &spec["resources"];
        assert_eq!((&found["requests"], &found["limits"]), (&requests, &limits), "{whole}");
        let once = spec.clone();
        set_defaults(&mut spec);
        assert_eq!(spec, once, "twice is once");
    }

    #[test]
    fn pod_level_resources_default_from_containers() {
        let asking = |requests: Value| json!({"resources": {"requests": requests}});
        let both = |amounts: Value| json!({"resources": {"requests": amounts, "limits": amounts}});
        let (none, silent) = (json!([]), json!([{}]));
        let whole = json!({"cpu": "2", "memory": "1Gi"});
        // It may not have more than that, so it asks for that.
        check(json!({"limits": whole}), silent.clone(), none.clone(), whole.clone(), whole.clone());
        check(
            json!({"limits": whole}),
            json!([asking(json!({"cpu": "500m"})), asking(json!({"cpu": "250m", "example.com/gpu": "1"}))]),
            none.clone(),
            json!({"cpu": "750m", "memory": "1Gi"}),
            whole.clone(),
        );
        // What is limited everywhere is limited as a whole, and never to less than is asked for.
        for (cpu, limit) in [("1", "3"), ("4", "4")] {
            let containers = json!([both(json!({"cpu": "1"})), both(json!({"cpu": "2"}))]);
            let (asked, allowed) = (json!({"cpu": cpu}), json!({"cpu": limit}));
            check(json!({"requests": asked}), containers, none.clone(), asked, allowed);
        }
        let half = json!([both(json!({"cpu": "1"})), {}]);
        check(json!({"requests": {"cpu": "1"}}), half, none.clone(), json!({"cpu": "1"}), json!(null));
        // An init container counts where it needs more, beside those that keep running.
        let mut sidecar = asking(json!({"cpu": "100m"}));
        sidecar["restartPolicy"] = json!("Always");
        let inits = json!([sidecar, asking(json!({"cpu": "1"}))]);
        let containers = json!([asking(json!({"cpu": "500m"}))]);
        check(json!({"limits": {"cpu": "2"}}), containers, inits, json!({"cpu": "1100m"}), json!({"cpu": "2"}));
        let pages = json!({"hugepages-2Mi": "4Mi"});
        let wanted = json!({"cpu": "1", "hugepages-2Mi": "4Mi"});
        check(json!({"limits": {"cpu": "1"}}), json!([both(pages)]), none.clone(), wanted.clone(), wanted);
        // A pod without pod-level resources gets none.
        for whole in [json!(null), json!({}), json!({"claims": [{"name": "a"}]})] {
            check(whole, json!([both(json!({"cpu": "1"}))]), none.clone(), json!(null), json!(null));
        }
        for odd in [json!("x"), json!([]), json!({"limits": 7, "requests": {"cpu": []}})] {
            set_defaults(&mut json!({"resources": odd, "containers": {"a": 1}, "initContainers": [7]}));
        }
    }

    #[test]
    fn an_equal_init_container_does_not_change_the_format_of_a_default() {
        let asking = |memory: &str| json!([{"resources": {"requests": {"memory": memory}}}]);
        let limits = json!({"memory": "2Gi"});
        check(json!({"limits": limits}), asking("1Gi"), asking("1073741824"), json!({"memory": "1Gi"}), limits);
    }
}
