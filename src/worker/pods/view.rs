//! Accessors for Pod objects.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, EphemeralContainer, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use objects::pod_phase;
use objects::pod_resources::{self, Amounts, InitContainer};
use objects::qos::{self, Requirements};
use runtime::PodRef;
use std::borrow::Cow;
use std::collections::BTreeMap;

static NO_SPEC: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);

/// The pod's spec; an empty one where it has none.
pub fn spec(pod: &Pod) -> &PodSpec {
    pod.spec.as_ref().unwrap_or(&NO_SPEC)
}

/// The reference to the pod: namespace, name and uid.
pub fn pod_ref(pod: &Pod) -> PodRef {
    PodRef {
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        name: pod.metadata.name.clone().unwrap_or_default(),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
    }
}

/// Init containers, sidecars among them, in order.
pub fn init_containers(pod: &Pod) -> &[Container] {
    spec(pod).init_containers.as_deref().unwrap_or_default()
}

/// Ephemeral containers, in the order in which they were added.
pub fn ephemeral_containers(pod: &Pod) -> &[EphemeralContainer] {
    spec(pod).ephemeral_containers.as_deref().unwrap_or_default()
}

/// The regular, init or ephemeral container of this name.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, Container>> {
    let mut containers = init_containers(pod).iter().chain(&spec(pod).containers);
    let found = containers.find(|container| container.name == name).map(Cow::Borrowed);
    found.or_else(|| {
        ephemeral_containers(pod).iter().find(|one| one.name == name).map(|one| Cow::Owned(as_container(one)))
    })
}

/// The field of the spec that lists the container of this name.
pub fn list_of(pod: &Pod, name: &str) -> &'static str {
    if init_containers(pod).iter().any(|it| it.name == name) {
        "initContainers"
    } else if ephemeral_containers(pod).iter().any(|it| it.name == name) {
        "ephemeralContainers"
    } else {
        "containers"
    }
}

/// The image of a container by its name; empty without one.
pub fn image(pod: &Pod, name: &str) -> String {
    container(pod, name).and_then(|container| container.image.clone()).unwrap_or_default()
}

/// An ephemeral container as a regular one, without its target container.
pub fn as_container(one: &EphemeralContainer) -> Container {
    Container {
        name: one.name.clone(),
        image: one.image.clone(),
        image_pull_policy: one.image_pull_policy.clone(),
        command: one.command.clone(),
        args: one.args.clone(),
        working_dir: one.working_dir.clone(),
        env: one.env.clone(),
        env_from: one.env_from.clone(),
        volume_mounts: one.volume_mounts.clone(),
        volume_devices: one.volume_devices.clone(),
        security_context: one.security_context.clone(),
        stdin: one.stdin,
        stdin_once: one.stdin_once,
        tty: one.tty,
        termination_message_path: one.termination_message_path.clone(),
        termination_message_policy: one.termination_message_policy.clone(),
        ..Container::default()
    }
}

/// Whether an init container is a sidecar, which keeps running beside the regular containers.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// When ended containers are restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartPolicy {
    /// After every exit.
    Always,
    /// After an exit code other than 0.
    OnFailure,
    /// Not at all.
    Never,
}

impl RestartPolicy {
    /// The pod's policy.
    pub fn of(pod: &Pod) -> Self {
        match spec(pod).restart_policy.as_deref() {
            Some("OnFailure") => Self::OnFailure,
            Some("Never") => Self::Never,
            _ => Self::Always,
        }
    }

    /// The policy of an init container: a sidecar is always restarted, any other until it succeeds.
    pub fn for_init(self, container: &Container) -> Self {
        match self {
            _ if is_sidecar(container) => Self::Always,
            Self::Always => Self::OnFailure,
            policy => policy,
        }
    }

    /// Whether a container that ended with this exit code is restarted.
    pub fn restarts(self, code: i32) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => code != 0,
            Self::Never => false,
        }
    }
}

/// Whether the pod has succeeded or failed, by its phase in the API.
pub fn is_terminal(pod: &Pod) -> bool {
    pod_phase::is_terminal(phase(pod))
}

/// The phase in the API.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Whether the pod is being deleted.
pub fn is_deleted(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// The grace period for its containers in seconds: that of the deletion, or that of its spec.
pub fn grace_seconds(pod: &Pod) -> i64 {
    // A negative value counts as one second, as upstream.
    let own = spec(pod).termination_grace_period_seconds.map_or(30, |own| if own < 0 { 1 } else { own });
    let grace = if is_deleted(pod) { pod.metadata.deletion_grace_period_seconds.unwrap_or(own) } else { own };
    grace.max(0)
}

/// The start time in the pod's status.
pub fn start_time(pod: &Pod) -> Option<Timestamp> {
    pod.status.as_ref()?.start_time.as_ref().map(|time| time.0)
}

/// The status of a container in the API.
pub fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let lists = [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten().find(|status| status.name == name)
}

/// The pod's QoS class: that in its status, or else that of its spec.
pub fn qos_class(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.qos_class.as_deref()).unwrap_or_else(|| {
        let containers = spec(pod).containers.iter().chain(init_containers(pod));
        let containers = containers.map(|container| requirements(container.resources.as_ref()));
        qos::class(requirements(spec(pod).resources.as_ref()), containers)
    })
}

/// The limits of a pod: its [`pod_resources::total`], with its overhead where a limit is not zero.
pub fn total_limits(pod: &Pod) -> Amounts {
    let containers = spec(pod).containers.iter().map(|container| limits(container.resources.as_ref()));
    let init = init_containers(pod).iter().map(|container| InitContainer {
        amounts: limits(container.resources.as_ref()),
        is_sidecar: is_sidecar(container),
    });
    let pod_level = limits(spec(pod).resources.as_ref());
    let mut total =
        pod_resources::total(containers, init, pod_level.iter().map(|(name, limit)| (name.as_str(), *limit)));
    pod_resources::add_overhead_to_limits(&mut total, amounts(spec(pod).overhead.as_ref()));
    total
}

fn limits(resources: Option<&ResourceRequirements>) -> Amounts {
    amounts(resources.and_then(|resources| resources.limits.as_ref()))
}

fn requirements(resources: Option<&ResourceRequirements>) -> Requirements {
    Requirements {
        requests: amounts(resources.and_then(|resources| resources.requests.as_ref())),
        limits: limits(resources),
    }
}

fn amounts(list: Option<&BTreeMap<String, Quantity>>) -> Amounts {
    list.into_iter().flatten().filter_map(|(name, amount)| Some((name.clone(), amount.0.parse().ok()?))).collect()
}

/// Whether two versions of a pod have the same desired state: they may differ in the API's bookkeeping and in the
/// agent's own status.
pub fn same_desired_state(one: &Pod, other: &Pod) -> bool {
    one.spec == other.spec
        && one.metadata.uid == other.metadata.uid
        && one.metadata.labels == other.metadata.labels
        && one.metadata.annotations == other.metadata.annotations
        && one.metadata.deletion_timestamp == other.metadata.deletion_timestamp
        && one.metadata.deletion_grace_period_seconds == other.metadata.deletion_grace_period_seconds
        // For a pod that is being deleted the phase has no effect.
        && (is_deleted(one) || phase(one) == phase(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn quality_of_service_follows_requests_and_limits() {
        let all = json!({"cpu": "1", "memory": "1Gi"});
        let cases = [
            (json!([{"name": "a"}]), "BestEffort"),
            (json!([{"name": "a", "resources": {"requests": {"cpu": "1"}}}]), "Burstable"),
            (json!([{"name": "a", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}}]), "Burstable"),
            (json!([{"name": "a", "resources": {"requests": all, "limits": all}}]), "Guaranteed"),
            (
                json!([{"name": "a", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}}]),
                "Burstable",
            ),
            (
                json!([{"name": "a", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}}, {"name": "b"}]),
                "Burstable",
            ),
            (json!([{"name": "a", "resources": {"requests": {"cpu": "0"}}}]), "BestEffort"),
        ];
        for (containers, class) in cases {
            let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": {"containers": containers}})).unwrap();
            assert_eq!(qos_class(&pod), class, "{containers}");
        }
    }

    #[test]
    fn pod_level_resources_decide_the_quality_of_service() {
        let all = json!({"cpu": "1", "memory": "1Gi"});
        let spec = json!({"resources": {"requests": all, "limits": all}, "containers": [{"name": "a"}]});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        assert_eq!(qos_class(&pod), "Guaranteed");
    }

    #[test]
    fn restart_policy_is_derived_for_init_and_sidecar_containers() {
        let init = Container { name: "i".into(), ..Default::default() };
        let sidecar = Container { restart_policy: Some("Always".into()), ..init.clone() };
        assert_eq!(RestartPolicy::Always.for_init(&init), RestartPolicy::OnFailure);
        assert_eq!(RestartPolicy::Never.for_init(&init), RestartPolicy::Never);
        assert_eq!(RestartPolicy::Never.for_init(&sidecar), RestartPolicy::Always);
        assert!(RestartPolicy::OnFailure.restarts(1) && !RestartPolicy::OnFailure.restarts(0));
        assert!(!RestartPolicy::Never.restarts(1));
    }
}
