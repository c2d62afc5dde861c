//! Nodes whose machine is dead or out of reach. Connections to their pods end, and other endpoints are preferred.
//!
//! A node is not Ready also when only its agent or its container engine has failed, and its pods then go on serving. So
//! its router is asked for a connection to a closed port. The kernel refuses that at once, with or without an agent.
//! Only silence means that the machine is dead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use client::endpoints::Condition;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use network_model::view::changes::Objects;
use network_model::view::{Node, View};
use router::rules::pods_of;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use crate::Routed;
use crate::check::routers;
use crate::context::Context;

/// How often each suspected node is asked.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an answer may take, and how often a question is repeated before the machine counts as dead.
pub(crate) const ANSWER_DEADLINE: Duration = Duration::from_millis(400);
const ATTEMPTS: usize = 4;
/// How many nodes are asked at a time.
const PARALLEL: usize = 128;
/// After this time without an answer from any master, what they said about nodes may be out of date.
const MASTERS_SILENCE: Duration = Duration::from_secs(3);
/// A TCP port at which no router listens.
pub(crate) const CLOSED_PORT: u16 = 7;

/// Keeps `gone` up to date: the addresses of all pods of dead nodes.
pub(crate) async fn find(context: Arc<Context>, routed: Arc<Routed>, gone: watch::Sender<BTreeSet<Ipv4Addr>>) {
    let mut views = context.network.view.subscribe();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let permits = Arc::new(Semaphore::new(PARALLEL));
    let mut questions: FuturesUnordered<BoxFuture<'static, (String, bool)>> = FuturesUnordered::new();
    let (mut asked, mut dead) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
    let mut suspected = BTreeMap::<String, Ipv4Addr>::new();
    let mut answered = Instant::now();
    let mut nodes = View::default().nodes;
    loop {
        let is_due = tokio::select! {
            _ = ticks.tick() => true,
            // A change of endpoints matters only while no master answers, and can wait for the next tick.
            true = nodes_changed(&mut views, &nodes) => false,
            Some((node, is_silent)) = questions.next() => {
                asked.remove(&node);
                if !is_silent {
                    if dead.remove(&node) {
                        tracing::info!(node, "node is reachable again");
                    }
                } else if suspected.contains_key(&node) && !dead.contains(&node) {
                    tracing::warn!(node, "node is unreachable, closing connections to its pods");
                    dead.insert(node);
                }
                false
            }
        };
        let view = context.network.view().unwrap_or_default();
        nodes = Arc::clone(&view.nodes);
        let masters = context.client.endpoints().view().masters;
        if masters.iter().any(|master| master.condition == Condition::Good) {
            answered = Instant::now();
        }
        let is_current = answered.elapsed() < MASTERS_SILENCE;
        let suspects = suspects(&view, &context.node, is_current, &dead);
        dead.retain(|node| suspects.contains_key(node));
        for (node, router) in &suspects {
            if (is_due || !suspected.contains_key(node)) && asked.insert(node.clone()) {
                questions.push(ask(permits.clone(), routed.clone(), node.clone(), *router).boxed());
            }
        }
        suspected = suspects;
        let pods: BTreeSet<Ipv4Addr> =
            dead.iter().filter_map(|node| view.nodes.get(node)).flat_map(|node| pods_of(node)).collect();
        gone.send_if_modified(|known| {
            let is_new = *known != pods;
            *known = pods;
            is_new
        });
    }
}

/// Waits until the view has other nodes than `known`. False if there will be no further view.
async fn nodes_changed(views: &mut watch::Receiver<Option<View>>, known: &Arc<Objects<Node>>) -> bool {
    views.wait_for(|view| view.as_ref().is_some_and(|view| !Arc::ptr_eq(&view.nodes, known))).await.is_ok()
}

/// The other nodes that may be dead, with their routers' addresses: those that are not Ready or have lost the pod
/// network, those with endpoints if the masters' word is not current, and those found `dead` until they answer.
fn suspects(view: &View, own: &str, is_current: bool, dead: &BTreeSet<String>) -> BTreeMap<String, Ipv4Addr> {
    let endpoints = view.slices.values().filter(|_| !is_current).flat_map(|slice| &slice.endpoints);
    let serving: BTreeSet<&str> = endpoints.filter_map(|endpoint| endpoint.node.as_deref()).collect();
    let mut all = routers(view, own);
    all.retain(|(name, _)| {
        // In a partition all nodes are marked, and to probe them all would cost each node as much as the cluster is large.
        let is_named = view.nodes.get(own).is_some_and(|node| node.probes.names(name));
        let is_lost = |node: &Node| node.probes.is_cut_off() || is_named && node.probes.fault.is_some();
        let is_healthy = view.nodes.get(name).is_some_and(|node| node.ready && !is_lost(node));
        !is_healthy || serving.contains(name.as_str()) || dead.contains(name)
    });
    all.into_iter().collect()
}

/// Asks a node's router, and returns the node with whether its machine is silent.
async fn ask(permits: Arc<Semaphore>, routed: Arc<Routed>, node: String, router: Ipv4Addr) -> (String, bool) {
    let _permit = permits.acquire().await;
    let address = SocketAddrV4::new(router, CLOSED_PORT);
    for _ in 0..ATTEMPTS {
        // Errors other than a refusal arise on this machine, and say nothing about the other one.
        if timeout(ANSWER_DEADLINE, routed.router.connect(address)).await.is_ok() {
            return (node, false);
        }
    }
    (node, true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use network_model::view::Slice;
    use serde_json::json;

    #[test]
    fn only_suspect_nodes_are_probed() {
        let node = |name: &str, range: &str, ready: &str| {
            let node = Node::read(&json!({
                "metadata": {"name": name},
                "spec": {"podCIDR": range},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }));
            (name.to_owned(), Arc::new(node))
        };
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "d", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "endpoints": [
                {"addresses": ["10.1.1.2"], "nodeName": "own"},
                {"addresses": ["10.1.2.2"], "nodeName": "serving"},
            ],
        }));
        let nodes = [
            node("own", "10.1.1.0/24", "Unknown"),
            node("serving", "10.1.2.0/24", "True"),
            node("idle", "10.1.3.0/24", "True"),
            node("unknown", "10.1.4.0/24", "Unknown"),
            node("without-range", "", "False"),
        ];
        let view = View {
            slices: Arc::new(BTreeMap::from([("d/web-1".to_owned(), Arc::new(slice))])),
            nodes: Arc::new(BTreeMap::from(nodes)),
            ..View::default()
        };
        for (is_current, dead, wanted) in [
            (true, None, "unknown"),
            (false, None, "serving unknown"),
            (true, Some("idle"), "idle unknown"),
            (true, Some("removed"), "unknown"),
        ] {
            let dead: BTreeSet<String> = dead.into_iter().map(str::to_owned).collect();
            let found = suspects(&view, "own", is_current, &dead);
            assert_eq!(found.into_keys().collect::<Vec<_>>().join(" "), wanted, "{is_current} {dead:?}");
        }
        assert_eq!(suspects(&view, "own", true, &BTreeSet::new())["unknown"], Ipv4Addr::new(10, 1, 4, 1));
    }
}
