//! The AppArmor profiles of a pod's containers. Pure.

use crate::failure::Failure;
use crate::view;
use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod};

/// The file that holds `Y` when the kernel enforces AppArmor.
pub const ENABLED_FILE: &str = "/sys/module/apparmor/parameters/enabled";
/// The key of the deprecated annotation, without the container's name.
const ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The profile that a container asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Profile {
    /// The default profile of the container runtime.
    RuntimeDefault,
    /// No profile.
    Unconfined,
    /// One that is loaded on the node, by name.
    Localhost(String),
}

/// The profile of a container: that of its own field, of its annotation, or of the pod's field, in upstream's order.
pub fn profile(pod: &Pod, container: &Container) -> Option<Profile> {
    let of_field = |field: &AppArmorProfile| match field.type_.as_str() {
        "Unconfined" => Profile::Unconfined,
        "Localhost" => Profile::Localhost(field.localhost_profile.clone().unwrap_or_default()),
        _ => Profile::RuntimeDefault,
    };
    let annotated =
        || match pod.metadata.annotations.as_ref()?.get(&format!("{ANNOTATION}{}", container.name))?.as_str() {
            "runtime/default" => Some(Profile::RuntimeDefault),
            "unconfined" => Some(Profile::Unconfined),
            other => other.strip_prefix("localhost/").map(|name| Profile::Localhost(name.to_owned())),
        };
    let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    let of_pod = view::spec(pod).security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    own.map(of_field).or_else(annotated).or_else(|| of_pod.map(of_field))
}

/// Rejects a pod that asks for confinement on a node without AppArmor, where the engine would ignore the profile.
pub fn check_enforceable(pod: &Pod, is_enabled: impl FnOnce() -> bool) -> Result<(), Failure> {
    let mut containers = view::init_containers(pod).iter().chain(&view::spec(pod).containers);
    if containers.any(|it| profile(pod, it).is_some_and(|profile| profile != Profile::Unconfined)) && !is_enabled() {
        let message = "Pod was rejected: Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned();
        return Err(Failure { reason: "AppArmor".to_owned(), message });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use serde_json::{Value, json};

    #[test]
    fn profile_precedence_is_container_annotation_pod_and_confinement_needs_app_armor() {
        let field = |kind: &str| json!({"appArmorProfile": {"type": kind}});
        let strict = Some(Profile::Localhost("strict".to_owned()));
        for (of_pod, annotation, own, expected) in [
            (Value::Null, "", Value::Null, None),
            (Value::Null, "unconfined", Value::Null, Some(Profile::Unconfined)),
            (field("Unconfined"), "localhost/strict", Value::Null, strict),
            (field("RuntimeDefault"), "", Value::Null, Some(Profile::RuntimeDefault)),
            (Value::Null, "unconfined", field("RuntimeDefault"), Some(Profile::RuntimeDefault)),
        ] {
            let mut pod = fixtures::pod(
                json!({"securityContext": of_pod, "containers": [{"name": "c", "securityContext": own}]}),
            );
            pod.metadata.annotations = Some([(format!("{ANNOTATION}c"), annotation.to_owned())].into());
            assert_eq!(profile(&pod, &view::spec(&pod).containers[0]), expected);
            let is_confined = !matches!(expected, None | Some(Profile::Unconfined));
            assert_eq!(check_enforceable(&pod, || false).is_err(), is_confined, "{expected:?}");
            assert!(check_enforceable(&pod, || true).is_ok());
        }
    }
}
