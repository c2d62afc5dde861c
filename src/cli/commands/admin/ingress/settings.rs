//! Decides how Traefik is set up, from the command line and what the cluster already has.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::networking::v1::IngressClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The pinned release. Tests run conda-forge's build of the same minor release, which lacks later security fixes.
pub const PINNED_IMAGE: &str = "docker.io/library/traefik:v3.7.9";
/// The name of the IngressClass and of the GatewayClass.
pub const CLASS: &str = "traefik";
/// Marks the default IngressClass.
pub const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";
/// On the DaemonSet: the image that the user chose. Without it, a newer Barque moves to its own pinned release.
pub const CUSTOM_IMAGE: &str = "network.barque/custom-image";
/// The label of every object that `enable` creates.
pub const OWNER_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "barque-ingress");
/// The versions and resources of Gateway API that Traefik watches. It serves no route unless all of them exist.
pub const GATEWAY_RESOURCES: [(&str, &[&str]); 2] = [
    ("v1", &["gatewayclasses", "gateways", "httproutes", "grpcroutes", "tlsroutes", "backendtlspolicies"]),
    ("v1beta1", &["referencegrants"]),
];

/// What varies in the manifests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Traefik's image.
    pub image: String,
    /// Whether our IngressClass is the default.
    pub is_default: bool,
    /// Whether Traefik serves Gateway API.
    pub gateway_api: bool,
}

/// How much of Gateway API the cluster has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GatewayDefinitions {
    /// Nothing.
    Absent,
    /// It lacks these, as `VERSION/RESOURCE`.
    Incomplete(Vec<String>),
    /// All that Traefik needs.
    Complete,
}

impl GatewayDefinitions {
    /// From the resources that the API serves in the group, as `VERSION/RESOURCE`.
    pub fn of(served: &[String]) -> Self {
        let needed = GATEWAY_RESOURCES
            .iter()
            .flat_map(|(version, resources)| resources.iter().map(move |resource| format!("{version}/{resource}")));
        let missing: Vec<String> = needed.filter(|resource| !served.contains(resource)).collect();
        if served.is_empty() {
            Self::Absent
        } else if missing.is_empty() {
            Self::Complete
        } else {
            Self::Incomplete(missing)
        }
    }
}

/// Whether `enable` created an object.
pub fn is_owned(metadata: &ObjectMeta) -> bool {
    metadata.labels.as_ref().and_then(|labels| labels.get(OWNER_LABEL.0)).is_some_and(|value| value == OWNER_LABEL.1)
}

fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Whether a class is marked as the default.
pub fn is_default(class: &IngressClass) -> bool {
    annotation(&class.metadata, DEFAULT_CLASS) == Some("true")
}

impl Settings {
    /// `installed` is the DaemonSet of an earlier `enable`.
    pub fn choose(
        image: Option<&str>,
        installed: Option<&DaemonSet>,
        classes: &[IngressClass],
        definitions: &GatewayDefinitions,
    ) -> Self {
        let previous = installed.and_then(|set| annotation(&set.metadata, CUSTOM_IMAGE));
        Self {
            image: image.or(previous).unwrap_or(PINNED_IMAGE).to_owned(),
            is_default: !classes.iter().any(|class| is_default(class) && !is_owned(&class.metadata)),
            gateway_api: *definitions == GatewayDefinitions::Complete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_image_and_pinned_traefik_image_have_the_same_minor_version() {
        let version = |image: &'static str| image.rsplit_once(':').unwrap().1.trim_start_matches('v');
        let minor = |image| version(image).rsplit_once('.').unwrap().0;
        assert_eq!(minor(PINNED_IMAGE), minor(harness::TRAEFIK_IMAGE));
    }

    #[test]
    fn gateway_api_crds_count_as_incomplete_if_a_required_resource_is_missing() {
        assert_eq!(GatewayDefinitions::of(&[]), GatewayDefinitions::Absent);
        let mut served: Vec<String> = GATEWAY_RESOURCES[0].1.iter().map(|name| format!("v1/{name}")).collect();
        served.push("v1beta1/referencegrants".into());
        assert_eq!(GatewayDefinitions::of(&served), GatewayDefinitions::Complete);
        served.retain(|resource| resource != "v1/tlsroutes");
        assert_eq!(GatewayDefinitions::of(&served), GatewayDefinitions::Incomplete(vec!["v1/tlsroutes".into()]));
    }
}
