//! What policies see of a pod.

use k8s_openapi::api::core::v1 as api;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::policies::Protocol;

/// Labels, in the form that selectors match.
pub type LabelSet = Vec<(Box<str>, Box<str>)>;

/// The labels of an object's metadata.
pub fn label_set(labels: Option<&BTreeMap<String, String>>) -> LabelSet {
    labels.into_iter().flatten().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect()
}

/// A container port with a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamedPort {
    /// Its name.
    pub name: String,
    /// Its protocol.
    pub protocol: Protocol,
    /// Its number.
    pub port: u16,
}

impl NamedPort {
    /// The named ports of a pod's containers and sidecars.
    pub fn all_of(spec: &api::PodSpec) -> Vec<Self> {
        let is_sidecar = |container: &&api::Container| container.restart_policy.as_deref() == Some("Always");
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten().filter(is_sidecar));
        containers.flat_map(|container| container.ports.iter().flatten()).filter_map(Self::parse).collect()
    }

    fn parse(port: &api::ContainerPort) -> Option<Self> {
        Some(Self {
            name: port.name.clone().filter(|name| !name.is_empty())?,
            protocol: Protocol::parse(port.protocol.as_deref())?,
            port: u16::try_from(port.container_port).ok()?,
        })
    }
}

/// A pod with a network of its own. One with `hostNetwork` counts as its node: see [`End::Node`](crate::policies::End::Node).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: LabelSet,
    /// The labels of its namespace.
    pub namespace_labels: LabelSet,
    /// The name of its node.
    pub node: String,
    /// Its named ports.
    pub ports: Vec<NamedPort>,
}

impl Pod {
    /// The namespace of the pod that stands for the cluster's DNS.
    pub const DNS_NAMESPACE: &str = "kube-system";

    /// Reads a pod in its namespace.
    pub fn new(pod: &api::Pod, namespace: &api::Namespace) -> Self {
        Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            labels: label_set(pod.metadata.labels.as_ref()),
            namespace_labels: label_set(namespace.metadata.labels.as_ref()),
            node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
            ports: pod.spec.as_ref().map(NamedPort::all_of).unwrap_or_default(),
        }
    }

    /// The pod that stands for the cluster's DNS, with the label and port names of CoreDNS. `namespace_labels` are those
    /// of [`Self::DNS_NAMESPACE`].
    pub fn dns(namespace_labels: LabelSet) -> Self {
        let port = |name: &str, protocol| NamedPort { name: name.to_owned(), protocol, port: 53 };
        Self {
            namespace: Self::DNS_NAMESPACE.to_owned(),
            name: "kube-dns".to_owned(),
            labels: vec![("k8s-app".into(), "kube-dns".into())],
            namespace_labels,
            node: String::new(),
            ports: vec![port("dns", Protocol::Udp), port("dns-tcp", Protocol::Tcp)],
        }
    }
}
