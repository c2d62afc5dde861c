//! The regular probes of other nodes' routers. The decisions are in `network_model::reachability`.
//!
//! A probe is a connection to a closed port, by the tunnel that pods use. The peer's kernel refuses it, so the answer
//! does not depend on the peer's agent, its release or its load.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use network_model::reachability::{ANNOTATION, Peers, Prober, ROUND, Report};
use network_model::view::View;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, timeout};

use crate::context::Context;
use crate::dead_nodes::CLOSED_PORT;
use crate::{Annotations, PodNetwork, Routed};

/// How long an answer may take: most of a round.
const ANSWER_DEADLINE: Duration = Duration::from_millis(900);

impl PodNetwork {
    /// The annotation with this node's report on its probes, now and after each change. It is empty at first, so that
    /// the Node keeps the report of the last agent.
    pub fn probe_annotation(&self) -> watch::Receiver<Annotations> {
        self.probe_report.subscribe()
    }
}

/// Probes peers and publishes the report, for as long as the router exists.
pub(crate) async fn probe_peers(context: Arc<Context>, routed: Arc<Routed>, vxlan_port: u16) {
    let mut ticks = tokio::time::interval(ROUND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut prober = Prober::new(u16::from_ne_bytes(base::random::bytes()));
    let (mut nodes, mut peers) = (View::default().nodes, Peers::default());
    loop {
        ticks.tick().await;
        let Some(view) = context.network.view().filter(|_| context.network.can_probe()) else { continue };
        if !Arc::ptr_eq(&nodes, &view.nodes) {
            nodes = view.nodes.clone();
            let with_range = nodes.values().filter(|node| node.ipv4_range().is_some());
            peers = Peers::new(&context.node, with_range.map(|node| (&node.name, &node.probes)));
        }
        let probes: Vec<_> = prober.targets(&peers).into_iter().map(|name| probe(&routed, &view, name)).collect();
        let results: Vec<(String, bool)> = join_all(probes).await.into_iter().flatten().collect();
        let Some(mut report) = prober.record(&peers, &results) else { continue };
        if !report.unreached.is_empty() {
            let phase = nodes.get(&context.node).map(|own| own.encryption.phase()).unwrap_or_default();
            report.ports = phase.tunnel_ports(vxlan_port);
        }
        publish(&context.network, &report);
    }
}

/// Whether a node's router answers; `None` after a local error, which says nothing about the network.
async fn probe(routed: &Routed, view: &View, node: String) -> Option<(String, bool)> {
    let router = view.nodes.get(&node)?.ipv4_range()?.hosts().next()?;
    let socket = timeout(ROUND, routed.router.tcp_socket()).await.ok()?.ok()?;
    let outcome = timeout(ANSWER_DEADLINE, socket.connect(SocketAddr::from((router, CLOSED_PORT)))).await;
    match outcome.map(|connected| connected.map_err(|error| error.kind())) {
        Ok(Ok(_) | Err(ErrorKind::ConnectionRefused)) => Some((node, true)),
        Err(_) | Ok(Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)) => Some((node, false)),
        Ok(Err(_)) => None,
    }
}

fn publish(network: &PodNetwork, report: &Report) {
    let text = Some(serde_json::json!(report).to_string());
    let is_new = network.probe_report.send_if_modified(|known| known.insert(ANNOTATION, text.clone()) != Some(text));
    if is_new && !report.unreached.is_empty() {
        tracing::warn!(nodes = report.unreached.join(", "), "nodes do not answer probes of the pod network");
    }
}
