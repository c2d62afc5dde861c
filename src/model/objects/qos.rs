//! The QoS class of a pod.
//!
//! Follows upstream's `pkg/apis/core/v1/helper/qos/qos.go`.

use serde_json::Value;

use crate::pod_resources::{Amounts, add, amounts, is_pod_level};
use crate::values::list;

/// The resources that decide the class.
const COUNTED: [&str; 2] = ["cpu", "memory"];

/// The `resources` of a container or of a whole pod.
#[derive(Debug)]
pub struct Requirements {
    /// Its requests.
    pub requests: Amounts,
    /// Its limits.
    pub limits: Amounts,
}

/// `Guaranteed`, `Burstable` or `BestEffort`, by the CPU and memory of all containers and init containers, or by the
/// pod-level resources if there are any.
pub fn class(pod_level: Requirements, containers: impl Iterator<Item = Requirements>) -> &'static str {
    if pod_level.requests.keys().chain(pod_level.limits.keys()).any(|name| is_pod_level(name)) {
        classify(std::iter::once(pod_level))
    } else {
        classify(containers)
    }
}

/// The [`class`] of a pod spec in JSON.
pub fn qos_class(spec: &Value) -> &'static str {
    let read = |owner: &Value| Requirements {
        requests: amounts(&owner["resources"]["requests"]),
        limits: amounts(&owner["resources"]["limits"]),
    };
    let pod_level = read(spec);
    class(pod_level, list(&spec["containers"]).iter().chain(list(&spec["initContainers"])).map(read))
}

fn classify(parts: impl Iterator<Item = Requirements>) -> &'static str {
    let (mut requests, mut limits, mut all_limited) = (Amounts::new(), Amounts::new(), true);
    for mut part in parts {
        for side in [&mut part.requests, &mut part.limits] {
            side.retain(|name, amount| COUNTED.contains(&name.as_str()) && amount.sign() > 0);
        }
        all_limited &= part.limits.len() == COUNTED.len();
        add(&mut requests, &part.requests);
        add(&mut limits, &part.limits);
    }
    match (requests.is_empty() && limits.is_empty(), all_limited && requests == limits) {
        (true, _) => "BestEffort",
        (false, true) => "Guaranteed",
        (false, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_pod_level_resources_leave_the_class_to_the_containers() {
        for empty in [json!({}), json!({"requests": {}}), json!({"limits": {}})] {
            let spec = json!({"resources": empty, "containers": [{"resources": {"requests": {"cpu": "1"}}}]});
            assert_eq!(qos_class(&spec), "Burstable", "{spec}");
        }
    }
}
