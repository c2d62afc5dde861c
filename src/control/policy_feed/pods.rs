//! What policies need of stored pods.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, ContainerPort, PodSpec};
use network_model::policies::NamedPort;
use objects::pod_phase;
use serde::Deserialize;
use state::Stored;

/// The resource of pods.
pub(crate) const PODS: &str = "pods";
/// The field with a pod's node.
pub(crate) const NODE_NAME: &str = "spec.nodeName";

/// The addresses and named ports of a pod.
pub(crate) struct Endpoint {
    pub addresses: Box<[IpAddr]>,
    pub ports: Box<[NamedPort]>,
}

impl Endpoint {
    /// Parsed once for each revision of a pod, and shared by all nodes.
    pub fn of(pod: &Stored) -> Arc<Self> {
        pod.summary(|pod| {
            let PodFields { spec, status } = pod.decode().unwrap_or_default();
            let texts = status.pod_ips.into_iter().map(|one| one.ip).chain(status.pod_ip);
            let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
            addresses.sort_unstable();
            addresses.dedup();
            Self { addresses: addresses.into(), ports: NamedPort::all_of(&spec.into()).into() }
        })
    }
}

/// The fields that an [`Endpoint`] is made of. Every master decodes each revision of a pod, so not the whole of it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodFields {
    spec: SpecFields,
    status: StatusFields,
}

impl views::View for PodFields {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecFields {
    containers: Vec<ContainerFields>,
    init_containers: Vec<ContainerFields>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerFields {
    #[serde(deserialize_with = "views::field")]
    ports: Option<Vec<ContainerPort>>,
    restart_policy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StatusFields {
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodAddress {
    ip: String,
}

impl From<SpecFields> for PodSpec {
    fn from(spec: SpecFields) -> Self {
        let container =
            |ContainerFields { ports, restart_policy }| Container { ports, restart_policy, ..Container::default() };
        Self {
            containers: spec.containers.into_iter().map(container).collect(),
            init_containers: Some(spec.init_containers.into_iter().map(container).collect()),
            ..Self::default()
        }
    }
}

/// Whether policies select a pod and count it as a peer. That lasts while it terminates. One that has ended still shows
/// its address, which another pod may have by now.
pub(crate) fn counts(pod: &Stored) -> bool {
    let meta = pod.meta();
    meta.field("spec.hostNetwork") != "true" && !pod_phase::is_terminal(meta.field("status.phase"))
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object};
    use serde_json::json;
    use state::Revision;

    use super::*;

    #[test]
    fn endpoint_has_each_address_once_and_the_named_ports_of_containers_and_sidecars() {
        let container = |name: &str| json!({"name": name, "ports": [{"name": name, "containerPort": 80}]});
        let mut sidecar = container("sidecar");
        sidecar["restartPolicy"] = json!("Always");
        let pod = json!({
            "metadata": {"name": "a", "uid": "u"},
            "spec": {"containers": [container("main"), {"name": "silent"}], "initContainers": [container("init"), sidecar]},
            "status": {"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}, {"ip": "fd00::1"}]},
        });
        let object = Object::new(objects::kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap();
        let endpoint = Endpoint::of(&Stored::new(Key::new(PODS, "n", "a"), Arc::new(object), Revision(1), Revision(1)));
        assert_eq!(Vec::from_iter(endpoint.addresses.iter().map(IpAddr::to_string)), ["10.0.0.1", "fd00::1"]);
        assert_eq!(Vec::from_iter(endpoint.ports.iter().map(|port| &port.name)), ["main", "sidecar"]);
    }
}
