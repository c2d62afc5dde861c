//! Filter NodePorts: two pods on one node cannot use the same host port.

use super::Reason;
use crate::{NodeInfo, PodInfo};

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    let (wanted, held) = (&pod.template.host_ports, node.pods.iter().flat_map(|other| &other.template.host_ports));
    if !wanted.is_empty() && placement::port_conflict(wanted, held).is_some() {
        return vec!["node(s) didn't have free ports for the requested pod ports".into()];
    }
    Vec::new()
}
