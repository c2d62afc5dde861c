//! In-place resizes of a pod: the resources allocated to its containers, and the changes that these require. Pure.
//!
//! As in upstream's `pkg/kubelet/allocation`, a resize that the node cannot grant stays pending, and the containers
//! keep what they have.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use placement::Amounts;
use pods::failure::Failure;
use pods::{runtime_spec, view};

use super::admission::admit;

/// The requests and limits of a pod's containers, by name.
pub(crate) type Allocation = BTreeMap<String, ResourceRequirements>;

/// The resources in the spec, of the containers that can be resized.
pub(crate) fn requested(pod: &Pod) -> Allocation {
    let containers = view::spec(pod).containers.iter().chain(view::init_containers(pod));
    containers.map(|it| (it.name.clone(), it.resources.clone().unwrap_or_default())).collect()
}

/// The resources in the pod's status, and where it has none, those in the spec.
pub(crate) fn reported(pod: &Pod) -> Allocation {
    let mut allocation = requested(pod);
    for (name, resources) in &mut allocation {
        if let Some(reported) = view::container_status(pod, name).and_then(|status| status.resources.clone()) {
            *resources = reported;
        }
    }
    allocation
}

/// The pod with the allocated resources in its spec.
pub(crate) fn with_allocation(pod: &Pod, allocation: &Allocation) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            if let Some(resources) = allocation.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
    }
    pod
}

/// Decides whether a running pod may get the resources in its spec now.
///
/// # Errors
/// `Infeasible` when they exceed the node's `allocatable` resources even without `others`, otherwise `Deferred`; with
/// upstream's messages.
pub(crate) fn check_resize<'a>(
    pod: &Pod,
    others: impl IntoIterator<Item = &'a Pod>,
    allocatable: &Amounts,
) -> Result<(), Failure> {
    // Without the status, which holds its present allocation.
    let resized = Pod { status: None, ..pod.clone() };
    let wanted = Amounts::requested_by(&resized);
    for (name, requested, capacity) in
        [("memory", wanted.memory, allocatable.memory), ("cpu", wanted.cpu_milli, allocatable.cpu_milli)]
    {
        if requested > capacity {
            let message =
                format!("Node didn't have enough capacity: {name}, requested: {requested}, capacity: {capacity}");
            return Err(Failure { reason: "Infeasible".to_owned(), message });
        }
    }
    admit(&resized, others, allocatable).map_err(|Failure { message, .. }| Failure {
        reason: "Deferred".to_owned(),
        message: message.trim_start_matches("Pod was rejected: ").to_owned(),
    })
}

/// Whether a running container has other resources than those allocated to it.
pub(crate) fn is_due(container: &Container, instance: &runtime::Container) -> bool {
    instance.resources.differ_from(&runtime_resources(container))
}

/// Whether the container's resize policy requires a restart for the change that is due.
pub(crate) fn requires_restart(container: &Container, instance: &runtime::Container) -> bool {
    let (has, wanted) = (&instance.resources, runtime_resources(container));
    let memory = runtime::Resources { memory_limit_bytes: wanted.memory_limit_bytes, ..Default::default() };
    let cpu = runtime::Resources { memory_limit_bytes: None, ..wanted };
    container.resize_policy.iter().flatten().filter(|policy| policy.restart_policy == "RestartContainer").any(
        |policy| match policy.resource_name.as_str() {
            "memory" => has.differ_from(&memory),
            _ => has.differ_from(&cpu),
        },
    )
}

/// The allocated resources as limits and weights of the container runtime.
pub(crate) fn runtime_resources(container: &Container) -> runtime::Resources {
    // The class and the capacity only affect what a resize does not change.
    runtime_spec::resources(container.resources.as_ref(), "", 1)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures;
    use super::*;
    use serde_json::json;

    #[test]
    fn resizes_that_do_not_fit_are_infeasible_or_deferred() {
        let allocatable = Amounts { cpu_milli: 4000, memory: 1 << 30, pods: 10, ..Amounts::default() };
        let pod = |name: &str, cpu: &str| -> Pod {
            let mut pod =
                fixtures::pod(json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": cpu}}}]}));
            pod.metadata.uid = Some(name.to_owned());
            pod
        };
        let other = pod("other", "3");
        for (cpu, expected) in [
            ("1", None),
            ("2", Some("Deferred Node didn't have enough resource: cpu, requested: 2000, used: 3000, capacity: 4000")),
            ("5", Some("Infeasible Node didn't have enough capacity: cpu, requested: 5000, capacity: 4000")),
        ] {
            let outcome = check_resize(&pod("own", cpu), [&other], &allocatable);
            let said = outcome.err().map(|Failure { reason, message }| format!("{reason} {message}"));
            assert_eq!(said.as_deref(), expected, "{cpu}");
        }
    }

    #[test]
    fn allocated_resources_replace_the_requested_ones() {
        let mut pod = fixtures::pod(json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "9"}}}]}));
        assert_eq!(reported(&pod), requested(&pod));
        let had = json!({"containerStatuses": [{"name": "a", "image": "", "imageID": "", "ready": true, "restartCount": 0,
            "resources": {"requests": {"cpu": "1"}}}]});
        pod.status = Some(serde_json::from_value(had).unwrap());
        let allocation = reported(&pod);
        assert_ne!(allocation, requested(&pod));
        assert_eq!(requested(&with_allocation(&pod, &allocation)), allocation);
    }

    #[test]
    fn a_container_is_restarted_only_for_the_resources_in_its_policy() {
        let container = |policy: &str| -> Container {
            serde_json::from_value(json!({"name": "a", "resources": {"limits": {"cpu": "1", "memory": "64Mi"}},
                "resizePolicy": [{"resourceName": "memory", "restartPolicy": policy}]}))
            .unwrap()
        };
        let mut instance = fixtures::container("a", 0, 0, fixtures::running(0));
        instance.resources = runtime_resources(&container("NotRequired"));
        assert!(!is_due(&container("RestartContainer"), &instance));
        instance.resources.cpu_limit_nanos = Some(1);
        assert!(
            is_due(&container("RestartContainer"), &instance)
                && !requires_restart(&container("RestartContainer"), &instance)
        );
        instance.resources.memory_limit_bytes = Some(32 << 20);
        assert!(requires_restart(&container("RestartContainer"), &instance));
        assert!(!requires_restart(&container("NotRequired"), &instance));
    }
}
