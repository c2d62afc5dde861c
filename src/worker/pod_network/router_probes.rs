//! Probes of silent nodes' routers on behalf of the leader, which keeps the pods of a node while its router answers.

use crate::dead_nodes::{ANSWER_DEADLINE, CLOSED_PORT};
use crate::{Mode, PodNetwork, Routed};
use serde::Serialize;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};

/// The results of probes, as heartbeats report them.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct RouterProbes {
    /// Nodes whose router answered.
    reached: Vec<String>,
    /// Nodes whose router did not.
    failed: Vec<String>,
}

impl PodNetwork {
    /// Whether this node has a router to probe others from.
    pub fn can_probe(&self) -> bool {
        matches!(&*self.mode.borrow(), Mode::Routed(_))
    }

    /// Probes the routers of these nodes. Nodes without a router are left out.
    pub async fn probe_routers(&self, nodes: &[String]) -> RouterProbes {
        let mut results = RouterProbes::default();
        let mode = self.mode.borrow().clone();
        let (Mode::Routed(routed), Some(view)) = (mode, self.view()) else { return results };
        let mut probes = Vec::new();
        for node in nodes.iter().filter_map(|name| view.nodes.get(name)).filter(|node| !node.bridged) {
            if let Some(router) = node.ipv4_range().and_then(|range| range.hosts().next()) {
                probes.push(probe(&routed, node.name.clone(), router));
            }
        }
        for (node, answered) in futures::future::join_all(probes).await.into_iter().flatten() {
            let list = if answered { &mut results.reached } else { &mut results.failed };
            list.push(node);
        }
        results
    }
}

/// Whether the kernel of a node answers; `None` after a local error, which says nothing about the other machine.
async fn probe(routed: &Routed, node: String, router: Ipv4Addr) -> Option<(String, bool)> {
    let connecting = routed.router.connect(SocketAddrV4::new(router, CLOSED_PORT));
    let outcome = tokio::time::timeout(ANSWER_DEADLINE, connecting).await;
    match outcome.map(|connected| connected.map_err(|error| error.kind())) {
        Ok(Ok(_) | Err(ErrorKind::ConnectionRefused)) => Some((node, true)),
        Err(_) | Ok(Err(ErrorKind::HostUnreachable)) => Some((node, false)),
        Ok(Err(_)) => None,
    }
}
