//! The wait of a pod that is being deleted until no node sends it new connections. Its containers get their signal
//! afterwards: a server that closes its port at once refuses nobody, also without a preStop hook.
//!
//! The revision of the last change of a Service's EndpointSlices is compared with the one that a node's rules follow:
//! other changes do not count, so a node that hears of none is not behind. Proxies that bypass the routers' rules are
//! waited for at the same time ([`crate::proxies`]).
//!
//! Masters send the changes of EndpointSlices in batches, which delays a node's answer but never makes it untrue.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use network_model::view::{Endpoint, SlicePort, View, compact};
use runtime::PodRef;
use tokio::net::UdpSocket;
use tokio::sync::OnceCell;
use tokio::time::{MissedTickBehavior, timeout};

use crate::check::routers;
use crate::proxies::{Backend, Ended, INGRESS_WAIT_MAX, serves};
use crate::{Mode, PodNetwork, Routed, echo, v4};

/// How long a pod waits for the leader to withdraw its endpoint.
const WITHDRAWAL_MAX: Duration = Duration::from_secs(5);
/// How long it then waits for nodes, which cannot react any earlier, and after them for its own server.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Queries in a row that a node may leave unanswered, which take two seconds: its machine may have died just now. One that
/// answers is only slow. They are counted, so that a stall of this agent is not taken for the silence of others.
const UNANSWERED_MAX: u32 = 40;
/// The time for a server to take up the last connection that it has accepted.
const ACCEPT_TIME: Duration = Duration::from_millis(100);
/// The pause between two queries of a node, or of a pod's accept queues.
const ASK_INTERVAL: Duration = Duration::from_millis(50);

/// The waits of pods, by uid.
#[derive(Default)]
pub(crate) struct Drains(Mutex<BTreeMap<String, Arc<OnceCell<()>>>>);

impl Drains {
    fn of(&self, uid: &str) -> Arc<OnceCell<()>> {
        self.lock().entry(uid.to_owned()).or_default().clone()
    }

    /// Forgets the wait of a pod that is gone.
    pub fn forget(&self, uid: &str) {
        self.lock().remove(uid);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, Arc<OnceCell<()>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PodNetwork {
    /// Waits until no node sends new connections to a pod of this node (`node`), for a while. All containers of a pod
    /// share one wait.
    pub async fn drain(&self, node: &str, pod: &PodRef, address: Option<IpAddr>) {
        // The rules of an agent that has just started are those of the last one, and may lead to the pod.
        self.settled().await;
        let mode = self.mode.borrow().clone();
        let Mode::Routed(routed) = mode else { return };
        let Some(address) = address.and_then(v4).filter(|one| routed.settings.pods.contains(one)) else { return };
        let wait = self.drains.of(&pod.uid);
        wait.get_or_init(|| async { self.withdrawn(&routed, node, &pod.to_string(), address).await }).await;
    }

    async fn withdrawn(&self, routed: &Routed, node: &str, pod: &str, address: Ipv4Addr) {
        let is_pod = |one: &Endpoint| one.address == IpAddr::V4(address) && one.pod.as_deref() == Some(pod);
        let before = self.view().unwrap_or_default();
        let (services, ports) = self.services_and_ports(&before, is_pod).await;
        if services.is_empty() {
            return;
        }
        let withdrawn = async {
            let (mut views, mut revision) = (self.view.subscribe(), None);
            let withdrawn = views.wait_for(|view| {
                revision = view.as_ref().and_then(|view| withdrawal(view, &services, is_pod));
                revision.is_some()
            });
            // The senders live as long as this network.
            let _ = async { withdrawn.await.is_ok() }.await;
            revision.unwrap_or_default()
        };
        let backend = Backend { routed, own: routed.settings.own(node, None), address, ports };
        let routers = |revision| self.wait_for_routers(routed, node, pod, revision);
        let proxies = async {
            backend.wait_for_proxies(&before).await.unwrap_or_else(|error| {
                tracing::warn!(pod, %error, "stopping pod without waiting for proxies");
                Ended::Quiet
            })
        };
        if let Err(late) = in_stages(withdrawn, routers, wait_for_accepts(&backend, pod), proxies).await {
            tracing::info!(pod, late, "stopping pod that may still get connections");
        }
    }

    /// The Services that have an endpoint, and its ports in them. Other nodes may already use an endpoint that this one
    /// only gets with its next batch, so the view after that batch counts as well as the one `before` it.
    async fn services_and_ports(
        &self,
        before: &View,
        is_pod: impl Fn(&Endpoint) -> bool,
    ) -> (BTreeSet<String>, Vec<SlicePort>) {
        tokio::time::sleep(compact::batch_interval(before.nodes.len())).await;
        let after = self.view().unwrap_or_default();
        let mut services = services_of(before, &is_pod);
        services.extend(services_of(&after, &is_pod));
        let mut ports = ports_of(before, &is_pod);
        ports.extend(ports_of(&after, &is_pod));
        (services, ports)
    }

    /// Waits until the rules of this node and of all Ready nodes follow `revision`.
    async fn wait_for_routers(&self, routed: &Routed, node: &str, pod: &str, revision: u64) {
        let mut applied = self.applied.subscribe();
        let _ = async { applied.wait_for(|applied| *applied >= revision).await.is_ok() }.await;

        let peers = peers(&self.view().unwrap_or_default(), node);
        if !peers.is_empty() {
            let own = routed.settings.own(node, None).router;
            match routed.router.bind(SocketAddrV4::new(own, 0)).await {
                Ok(socket) => {
                    let routers = ask(&socket, peers, revision).await;
                    if !routers.is_empty() {
                        tracing::info!(pod, ?routers, "stopping pod without an answer from some nodes");
                    }
                }
                Err(error) => tracing::warn!(pod, %error, "failed to query other nodes for endpoint removal"),
            }
        }
    }
}

/// Waits until the pod's server has accepted the connections to its Services' ports. On a busy node, a pod with a small
/// CPU share may not run for longer than the nodes take to change their rules.
async fn wait_for_accepts(backend: &Backend<'_>, pod: &str) {
    let is_backlogged = || async {
        let ports = backend.routed.router.backlogged_ports(backend.address).await;
        ports
            .inspect_err(|error| tracing::debug!(pod, %error, "failed to read the pod's accept queues"))
            .is_ok_and(|ports| ports.into_iter().any(|port| serves(&backend.ports, port)))
    };
    while is_backlogged().await {
        tokio::time::sleep(ASK_INTERVAL).await;
    }
    tokio::time::sleep(ACCEPT_TIME).await;
}

/// Waits for the revision that withdraws an endpoint, then for the routers and proxies that follow it, and after the routers
/// for the server. Each has its own deadline, so that a slow leader does not use up the time of the others. An error names
/// who was late.
async fn in_stages<F: Future<Output = ()>>(
    withdrawn: impl Future<Output = u64>,
    routers: impl FnOnce(u64) -> F,
    server: impl Future<Output = ()>,
    proxies: impl Future<Output = Ended>,
) -> Result<(), &'static str> {
    let revision = timeout(WITHDRAWAL_MAX, withdrawn).await.map_err(|_| "the leader")?;
    let routed = async {
        let routers = timeout(WAIT_MAX, routers(revision)).await.map_err(|_| "a node");
        routers.and(timeout(WAIT_MAX, server).await.map_err(|_| "the pod's server"))
    };
    let (routed, proxies) = tokio::join!(routed, timeout(INGRESS_WAIT_MAX, proxies));
    routed?;
    if proxies == Ok(Ended::Quiet) { Ok(()) } else { Err("a direct client") }
}

/// The Services that have the endpoint.
fn services_of(view: &View, is_pod: impl Fn(&Endpoint) -> bool) -> BTreeSet<String> {
    let slices = view.slices.values().filter(|slice| slice.endpoints.iter().any(&is_pod));
    slices.map(|slice| slice.service.clone()).collect()
}

/// The endpoint's ports in all Services.
fn ports_of(view: &View, is_pod: impl Fn(&Endpoint) -> bool) -> Vec<SlicePort> {
    let slices = view.slices.values().filter(|slice| slice.endpoints.iter().any(&is_pod));
    slices.flat_map(|slice| slice.ports.iter().cloned()).collect()
}

/// The revision from which on these Services send no new connections to the endpoint; `None` while they do. One that
/// terminates and counts as ready nevertheless (`publishNotReadyAddresses`) stays so until the pod is gone.
fn withdrawal(view: &View, services: &BTreeSet<String>, is_pod: impl Fn(&Endpoint) -> bool) -> Option<u64> {
    let slices = || view.slices.values().filter(|slice| services.contains(&slice.service));
    let is_used = slices().flat_map(|slice| &slice.endpoints).any(|one| is_pod(one) && one.ready && !one.terminating);
    (!is_used).then(|| slices().map(|slice| slice.revision).max().unwrap_or_default())
}

/// The routers of the other nodes that are Ready.
fn peers(view: &View, own: &str) -> BTreeSet<Ipv4Addr> {
    let is_ready = |node: &str| view.nodes.get(node).is_some_and(|node| node.ready);
    routers(view, own).into_iter().filter(|(node, _)| is_ready(node)).map(|(_, router)| router).collect()
}

/// Routers whose rules do not follow a revision yet, each with the number of queries since its last answer.
struct Behind(BTreeMap<Ipv4Addr, u32>);

impl Behind {
    fn new(routers: BTreeSet<Ipv4Addr>) -> Self {
        Self(routers.into_iter().map(|router| (router, 0)).collect())
    }

    /// Records an answer; `is_done` tells whether the router's rules follow the revision.
    fn heard(&mut self, router: Ipv4Addr, is_done: bool) {
        if is_done {
            self.0.remove(&router);
        } else if let Some(unanswered) = self.0.get_mut(&router) {
            *unanswered = 0;
        }
    }

    /// Counts a query to each router, and returns them.
    fn query(&mut self) -> Vec<Ipv4Addr> {
        self.0.values_mut().for_each(|unanswered| *unanswered += 1);
        self.0.keys().copied().collect()
    }

    fn is_any_answering(&self) -> bool {
        self.0.values().any(|unanswered| *unanswered <= UNANSWERED_MAX)
    }
}

/// Queries routers until the rules of all that answer follow this revision; returns the others.
async fn ask(socket: &UdpSocket, routers: BTreeSet<Ipv4Addr>, revision: u64) -> Vec<Ipv4Addr> {
    let mut behind = Behind::new(routers);
    let question = echo::question(echo::SMALL, base::random::bytes());
    let mut packet = [0; echo::SMALL];
    let mut again = tokio::time::interval(ASK_INTERVAL);
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while behind.is_any_answering() {
        tokio::select! {
            _ = again.tick() => {
                for router in behind.query() {
                    // A lost question is asked again.
                    let _ = socket.send_to(&question, SocketAddrV4::new(router, echo::PORT)).await;
                }
            }
            received = socket.recv_from(&mut packet) => {
                if let Ok((length, SocketAddr::V4(from))) = received
                    && let Some(applied) = echo::revision(&packet[..length], &question)
                {
                    behind.heard(*from.ip(), applied >= revision);
                }
            }
        }
    }
    behind.0.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use network_model::view::{Node, Slice};
    use serde_json::{Value, json};

    fn view(slices: &[(&str, u64, Value)]) -> View {
        let slice = |(service, revision, conditions): &(&str, u64, Value)| {
            let slice = Slice::read(&json!({
                "metadata": {
                    "namespace": "n", "name": service, "resourceVersion": revision.to_string(),
                    "labels": {"kubernetes.io/service-name": service},
                },
                "endpoints": [{
                    "addresses": ["10.1.2.3"], "conditions": conditions,
                    "targetRef": {"kind": "Pod", "namespace": "n", "name": "p"},
                }],
            }));
            ((*service).to_owned(), Arc::new(slice))
        };
        View { slices: Arc::new(slices.iter().map(slice).collect()), ..View::default() }
    }

    #[test]
    fn pod_is_withdrawn_at_the_revision_where_its_last_service_drops_it() {
        let is_pod = |one: &Endpoint| one.pod.as_deref() == Some("n/p");
        let (ready, ending) = (json!({"ready": true}), json!({"ready": false, "serving": true, "terminating": true}));
        let published = json!({"ready": true, "terminating": true});
        let services = services_of(&view(&[("a", 1, ready.clone()), ("b", 2, ready.clone())]), is_pod);
        assert_eq!(services.iter().collect::<Vec<_>>(), ["n/a", "n/b"]);
        for (slices, expected) in [
            (vec![("a", 5, ready.clone()), ("b", 6, ready.clone())], None),
            (vec![("a", 7, ending.clone()), ("b", 6, ready.clone())], None),
            (vec![("a", 7, ending.clone()), ("b", 8, ending.clone()), ("other", 9, ready)], Some(8)),
            (vec![("a", 7, published), ("b", 6, ending)], Some(7)),
            (vec![], Some(0)),
        ] {
            assert_eq!(withdrawal(&view(&slices), &services, is_pod), expected, "{slices:?}");
        }
        assert!(services_of(&view(&[]), is_pod).is_empty(), "no Service selects it");
    }

    #[tokio::test(start_paused = true)]
    async fn drain_covers_services_that_the_next_batch_adds_or_removes() {
        let network = PodNetwork::new(true);
        let nodes = (0..300).map(|number| (format!("n{number}"), Arc::new(Node::default())));
        let before = View { nodes: Arc::new(nodes.collect()), ..view(&[("removed", 1, json!({}))]) };
        network.view.send_replace(Some(before.clone()));
        let batch = async {
            tokio::time::sleep(compact::batch_interval(300) - Duration::from_millis(1)).await;
            network.view.send_replace(Some(view(&[("added", 2, json!({}))])));
        };
        let ((services, _), ()) = tokio::join!(network.services_and_ports(&before, |_| true), batch);
        assert_eq!(Vec::from_iter(services), ["n/added", "n/removed"]);
    }

    #[tokio::test]
    async fn drain_waits_until_a_newly_started_agent_knows_its_network_mode() {
        let (network, address) = (PodNetwork::new(true), Some(IpAddr::from([10, 1, 2, 3])));
        let pod = PodRef { namespace: "n".into(), name: "p".into(), uid: "u".into() };
        assert!(network.drain("a", &pod, address).now_or_never().is_none());
        network.mode.send_replace(Mode::Bridge("simulated".to_owned()));
        assert!(network.drain("a", &pod, address).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn each_stage_of_a_drain_has_its_own_deadline() {
        let after = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
        for (leader, routers, server, proxies, expected) in [
            (4, 4, 4, 14, Ok(())),
            (6, 0, 0, 0, Err("the leader")),
            (0, 6, 0, 0, Err("a node")),
            (0, 4, 6, 0, Err("the pod's server")),
            (0, 0, 0, 16, Err("a direct client")),
        ] {
            let server = async { after(server).await };
            let proxies = async { after(proxies).map(|()| Ended::Quiet).await };
            assert_eq!(in_stages(after(leader).map(|()| 1), |_| after(routers), server, proxies).await, expected);
        }
    }

    #[test]
    fn drain_queries_only_ready_nodes() {
        let node = |name: &str, range: &str, ready: &str| {
            let node = Node::read(&json!({
                "metadata": {"name": name}, "spec": {"podCIDR": range},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            }));
            (name.to_owned(), Arc::new(node))
        };
        let nodes =
            [node("a", "10.1.1.0/24", "True"), node("b", "10.1.2.0/24", "True"), node("c", "10.1.3.0/24", "Unknown")];
        let view = View { nodes: Arc::new(nodes.into()), ..View::default() };
        assert_eq!(peers(&view, "a"), BTreeSet::from([Ipv4Addr::new(10, 1, 2, 1)]));
    }

    #[test]
    fn drain_waits_longer_for_a_lagging_node_than_for_an_unresponsive_one() {
        let [done, slow, silent] = [2, 3, 4].map(|node| Ipv4Addr::new(10, 1, node, 1));
        let mut behind = Behind::new([done, slow, silent].into());
        behind.heard(done, true);
        behind.heard(done, false);
        for _ in 0..2 * UNANSWERED_MAX {
            assert_eq!(behind.query(), [slow, silent]);
            assert!(behind.is_any_answering());
            behind.heard(slow, false);
        }
        behind.heard(slow, true);
        assert!(!behind.is_any_answering());
    }

    #[tokio::test(start_paused = true)]
    async fn stall_of_the_agent_does_not_count_as_silence_of_other_nodes() {
        let (socket, silent) = (UdpSocket::bind("127.0.0.1:0").await.unwrap(), Ipv4Addr::LOCALHOST);
        socket.writable().await.unwrap();
        let mut asking = std::pin::pin!(ask(&socket, [silent].into(), 1));
        assert!(timeout(ASK_INTERVAL, &mut asking).await.is_err());
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(timeout(Duration::from_secs(1), &mut asking).await.is_err());
        assert_eq!(timeout(Duration::from_secs(2), asking).await.unwrap(), [silent]);
    }
}
