//! What policies need of stored pods.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use network_model::policies::NamedPort;
use objects::pod_phase;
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
            let pod = pod.decode::<Pod>().unwrap_or_default();
            let status = pod.status.unwrap_or_default();
            let texts = status.pod_ips.into_iter().flatten().map(|one| one.ip).chain(status.pod_ip);
            let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
            addresses.sort_unstable();
            addresses.dedup();
            let ports = pod.spec.as_ref().map(NamedPort::all_of).unwrap_or_default();
            Self { addresses: addresses.into(), ports: ports.into() }
        })
    }
}

/// Whether policies select a pod and count it as a peer. That lasts while it terminates. One that has ended still shows
/// its address, which another pod may have by now.
pub(crate) fn counts(pod: &Stored) -> bool {
    let meta = pod.meta();
    meta.field("spec.hostNetwork") != "true" && !pod_phase::is_terminal(meta.field("status.phase"))
}
