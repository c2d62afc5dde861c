//! The node's part in the cluster's network: the addresses of its pods, their router, Services, names, and the way to
//! the API.
//!
//! [`maintain`] makes the router and keeps it up to date; pod workers ask [`PodNetwork`] how a new sandbox gets its
//! network. What packets do is decided in the crate `router`. Without a router, for which [`Mode::Bridge`] names the
//! reason, pods are on the container engine's bridge and reach pods of this machine only.
//!
//! [`Context`] is all that this crate knows of the agent.
//!
//! Docker's bridge is only a fallback, because a bridge with a range per node does not work. Newer engines drop packets
//! for a container that arrive on another interface, and two agents on one engine cannot each have a range.

mod addresses;
mod announcements;
mod assignments;
mod check;
mod collisions;
mod context;
mod custom_dns;
mod dead_nodes;
mod drain;
mod echo;
mod encryption;
mod former_holders;
mod health;
mod health_ports;
mod hollow;
mod listeners;
mod loopback;
mod machine_ports;
mod maintain;
mod masters;
mod mirror;
mod notices;
mod numbers;
mod origins;
mod pod_ports;
mod policy;
mod probe;
mod proxies;
mod reachability;
mod redirects;
mod relays;
mod resets;
mod router_probes;
mod settings;
mod taken;
mod withdrawals;

pub use announcements::{Annotations, Announcements, announce_addresses};
pub use check::{check, recent_drops, way};
pub use context::{Context, NetworkOptions, NodePods};
pub use health_ports::serve_health;
pub use hollow::follow_without_router;
pub use maintain::maintain;
pub use router_probes::RouterProbes;
pub use settings::{ClusterRanges, Ipv6Ranges};

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use base::metrics::Exposition;
use ipnet::{IpNet, Ipv4Net};
use network_model::pod_encryption;
use network_model::pod_encryption::{Report, Switch};
use network_model::view::{Protocol, View};
use pods::dns;
use pods::observed::RuntimeSnapshot;
use router::kernel::Router;
use runtime::{PortMapping, SandboxSpec};
use tokio::sync::watch;

use addresses::Addresses;
use drain::Drains;
use machine_ports::MachinePorts;
use numbers::Numbers;
use policy::Gate;
use settings::Settings;
use taken::Taken;

/// The port of the API at its cluster IP, and that of the cluster's name server.
const API_PORT: u16 = 443;
const DNS_PORT: u16 = 53;

/// How long a new pod waits until its node's network is there. Afterwards its sandbox is tried again later.
const SETTLE_MAX: Duration = Duration::from_secs(10);

/// How pods of this node get their network.
#[derive(Clone)]
pub enum Mode {
    /// Not known yet, or not possible at the moment, for this reason.
    Pending(String),
    /// The node has no range of addresses, for this reason, and that may last. No pod is on a router.
    NoRange(String),
    /// By the container engine's bridge, for this reason.
    Bridge(String),
    /// By the node's router.
    Routed(Arc<Routed>),
}

impl Mode {
    /// Whether pods have the cluster's network, or else why they are on the container engine's bridge; `None` where
    /// they wait.
    pub fn connected(&self) -> Option<Result<(), String>> {
        match self {
            Self::Pending(_) | Self::NoRange(_) => None,
            Self::Bridge(reason) => Some(Err(reason.clone())),
            Self::Routed(_) => Some(Ok(())),
        }
    }
}

/// A node's router in use.
pub struct Routed {
    router: Router,
    settings: Settings,
}

impl Routed {
    /// Attaches the network namespace of a sandbox, with the addresses that [`PodNetwork::prepare`] has chosen.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn attach(
        &self,
        namespace: &Path,
        address: Ipv4Addr,
        ipv6: Option<Ipv6Addr>,
    ) -> Result<(), router::kernel::Error> {
        self.router.attach(namespace, address, ipv6).await
    }
}

/// The network as pod workers and heartbeats see it.
pub struct PodNetwork {
    mode: watch::Sender<Mode>,
    /// What the masters say about the cluster's ranges. The inner value is `None` for masters that do not know any.
    ranges: watch::Sender<Option<Option<ClusterRanges>>>,
    /// The addresses of the masters that have host names.
    named_masters: watch::Sender<BTreeSet<IpAddr>>,
    /// The node's own IPv6 address, in a cluster with IPv6.
    host_ipv6: watch::Sender<Option<Ipv6Addr>>,
    /// What [`PodNetwork::local_address`] was before this agent started.
    inherited_address: OnceLock<Ipv4Addr>,
    view: watch::Sender<Option<View>>,
    /// The revision of the EndpointSlices that the router's rules follow.
    applied: watch::Sender<u64>,
    addresses: Mutex<Addresses>,
    drains: Drains,
    numbers: Numbers,
    policies: Gate,
    /// The latest switch for encryption received from a master.
    encryption_switch: watch::Sender<Switch>,
    /// What the router has done about it. `None` until the router is ready; the inner value until the switch is turned.
    encryption_report: watch::Sender<Option<Option<Report>>>,
    /// The annotation with the results of its probes.
    probe_report: watch::Sender<Annotations>,
    /// The floating addresses of this node.
    pub announcements: Announcements,
    /// Ports of Services and pods that programs of this machine have.
    taken: watch::Sender<BTreeSet<Taken>>,
    port_annotations: watch::Sender<Annotations>,
}

impl PodNetwork {
    /// A network that is to be made by [`maintain`] (`routed`), or is left to the container engine.
    pub fn new(routed: bool) -> Self {
        let mode = if routed {
            Mode::Pending("no pod CIDR is assigned yet (see the Node's events)".to_owned())
        } else {
            Mode::Bridge("this agent runs without a router".to_owned())
        };
        Self {
            mode: watch::Sender::new(mode),
            ranges: watch::Sender::new(None),
            named_masters: watch::Sender::new(BTreeSet::new()),
            host_ipv6: watch::Sender::new(None),
            inherited_address: OnceLock::new(),
            view: watch::Sender::new(None),
            applied: watch::Sender::new(0),
            addresses: Mutex::default(),
            drains: Drains::default(),
            numbers: Numbers::default(),
            policies: Gate::default(),
            encryption_switch: watch::Sender::default(),
            encryption_report: watch::Sender::default(),
            probe_report: watch::Sender::default(),
            announcements: Announcements::default(),
            taken: watch::Sender::default(),
            port_annotations: watch::Sender::default(),
        }
    }

    /// How pods get their network, now and after each change.
    pub fn changes(&self) -> watch::Receiver<Mode> {
        self.mode.subscribe()
    }

    /// Notes the switch for encryption from a master's answer. To be called before [`PodNetwork::set_ranges`], so that a
    /// new router starts in the cluster's phase. An answer without a switch changes nothing.
    pub fn set_encryption(&self, answer: &serde_json::Value) {
        let Ok(received) = serde::Deserialize::deserialize(&answer["encryption"]) else { return };
        self.encryption_switch.send_if_modified(|known| {
            let newer = pod_encryption::follow::newer(*known, received);
            std::mem::replace(known, newer) != newer
        });
    }

    /// Tells when [`PodNetwork::encryption_annotation`] changes.
    pub fn encryption_changes(&self) -> watch::Receiver<Option<Option<Report>>> {
        self.encryption_report.subscribe()
    }

    /// The annotation with this node's report on encryption. None while the router starts, so that the Node keeps its key.
    pub fn encryption_annotation(&self) -> Annotations {
        let text = |report: Option<Report>| report.map(|report| serde_json::json!(report).to_string());
        let report = self.encryption_report.borrow().clone();
        report.map(|report| (pod_encryption::ANNOTATION, text(report))).into_iter().collect()
    }

    /// The Node's annotations about its machine's ports, now and after each change. Empty while the router starts.
    pub fn port_annotations(&self) -> watch::Receiver<Annotations> {
        self.port_annotations.subscribe()
    }

    /// Notes the cluster's ranges from a master's answer.
    pub fn set_ranges(&self, ranges: Option<ClusterRanges>) {
        self.ranges.send_if_modified(|known| {
            // A master of an older release that stands beside new ones does not make them forgotten.
            let next = match (known.flatten(), ranges) {
                (Some(known), Some(ranges)) => Some(known.then(ranges)),
                (known, ranges) => ranges.or(known),
            };
            known.replace(next) != Some(next)
        });
    }

    /// Waits until it is known how pods get their network, for a while.
    pub async fn settled(&self) {
        let mut mode = self.mode.subscribe();
        let known = mode.wait_for(|mode| !matches!(mode, Mode::Pending(_)));
        // Whatever comes of it, callers look at the mode afterwards.
        let _ = tokio::time::timeout(SETTLE_MAX, async { known.await.is_ok() }).await;
    }

    /// Whether a pod with this address reaches Services and the cluster's name server. One that was started on the
    /// container engine's bridge does not.
    pub fn serves(&self, host_network: bool, address: Option<IpAddr>) -> bool {
        match &*self.mode.borrow() {
            Mode::Routed(routed) => {
                host_network || address.and_then(v4).is_some_and(|address| routed.settings.pods.contains(&address))
            }
            Mode::Pending(_) | Mode::NoRange(_) | Mode::Bridge(_) => false,
        }
    }

    /// Whether the node's router is still being set up.
    pub fn is_pending(&self) -> bool {
        matches!(*self.mode.borrow(), Mode::Pending(_))
    }

    /// The address of the cluster's name server; `None` where the container engine's is used.
    pub fn name_server(&self) -> Option<Ipv4Addr> {
        match &*self.mode.borrow() {
            Mode::Routed(routed) => Some(routed.settings.dns),
            Mode::Pending(_) | Mode::NoRange(_) | Mode::Bridge(_) => None,
        }
    }

    /// The ranges of this node's pods, while they have a router: that of IPv4 addresses first.
    pub fn ranges(&self) -> Vec<IpNet> {
        match &*self.mode.borrow() {
            Mode::Routed(routed) => {
                let Settings { pods, ipv6_pods, .. } = &routed.settings;
                std::iter::once(IpNet::V4(*pods)).chain(ipv6_pods.map(IpNet::V6)).collect()
            }
            Mode::Pending(_) | Mode::NoRange(_) | Mode::Bridge(_) => Vec::new(),
        }
    }

    /// The address at which pods reach a node whose own address is a loopback address: the machine's end of the link to
    /// its router. `None` for other nodes, and without a router.
    pub fn local_address(&self) -> Option<Ipv4Addr> {
        match &*self.mode.borrow() {
            Mode::Routed(routed) => routed.settings.local_address(),
            Mode::Pending(_) => self.inherited_address.get().copied(),
            Mode::NoRange(_) | Mode::Bridge(_) => None,
        }
    }

    /// The address for traffic between machines that has no encryption of its own: `plain`, or with encryption the
    /// machine's end of the link to its router. `None` until the router knows which.
    pub fn private_address(&self, plain: IpAddr) -> Option<IpAddr> {
        let phase = self.encryption_report.borrow().as_ref().map(|it| it.as_ref().map(|report| report.phase));
        match &*self.mode.borrow() {
            Mode::Routed(routed) if phase? == Some(pod_encryption::Phase::Required) => {
                Some(routed.settings.uplink().into())
            }
            Mode::Pending(_) => None,
            _ => Some(plain),
        }
    }

    /// Takes the local address from an existing router, so that a restart of the agent changes no address in the status
    /// of the Node or its pods.
    pub fn inherit_local_address(&self, cluster: &str, node: &str, address: IpAddr) {
        if address.is_loopback()
            && let Some(uplink) = Router::uplink_address(cluster, node)
        {
            self.inherited_address.get_or_init(|| uplink);
        }
    }

    /// The node's own IPv6 address, if it has one and the cluster uses IPv6.
    pub fn host_ipv6(&self) -> Option<Ipv6Addr> {
        *self.host_ipv6.borrow()
    }

    /// Tells when that address changes.
    pub fn subscribe_host_ipv6(&self) -> watch::Receiver<Option<Ipv6Addr>> {
        self.host_ipv6.subscribe()
    }

    /// The Services of the cluster, once they are known.
    pub fn view(&self) -> Option<View> {
        self.view.borrow().clone()
    }

    /// Adds the numbers of a network with a router to a text for Prometheus.
    pub fn show_numbers(&self, node: &str, text: &mut Exposition) {
        if let Mode::Routed(_) = &*self.mode.borrow() {
            self.numbers.show(&self.view().unwrap_or_default(), node, text);
        }
    }

    /// Chooses the address of a pod's new sandbox, and returns the router that it is to be attached to; `None` for the
    /// container engine's bridge. To be called after [`PodNetwork::settled`].
    ///
    /// # Errors
    /// Why the pod cannot have a network now.
    pub fn prepare(&self, spec: &mut SandboxSpec, snapshot: &RuntimeSnapshot) -> Result<Option<Arc<Routed>>, String> {
        if spec.host_network {
            return Ok(None);
        }
        let mode = self.mode.borrow().clone();
        let routed = match mode {
            Mode::Pending(reason) | Mode::NoRange(reason) => {
                return Err(format!("the node's network is not ready: {reason}"));
            }
            Mode::Bridge(_) => return Ok(None),
            Mode::Routed(routed) => routed,
        };
        let range = routed.settings.pods;
        let address = self.addresses().reserve(&spec.pod.uid, range, &addresses_in(snapshot));
        let missing = || format!("no free IP address in the node's pod CIDR {range}: remove pods from this node");
        let address = address.ok_or_else(missing)?;
        (spec.address, spec.ipv6) = (Some(address), routed.settings.ipv6_of(address));
        if !spec.ports.is_empty() {
            let hosts = routed.settings.hosts().into_iter().map(IpAddr::V4).chain(self.host_ipv6().map(IpAddr::V6));
            check_host_ports(&spec.ports, &hosts.collect::<Vec<_>>())?;
        }
        Ok(Some(routed))
    }

    /// Notes from the response to a heartbeat whether its master serves NetworkPolicies.
    pub fn set_policies_served(&self, is_served: bool) {
        self.policies.set_served(is_served);
    }

    /// Waits until the NetworkPolicies of a pod are known, for a while. `attempt` is that of its new sandbox.
    pub async fn policies_known(&self, uid: &str, attempt: u32) {
        let is_routed = matches!(&*self.mode.borrow(), Mode::Routed(_));
        if is_routed {
            self.policies.wait_until_known(uid, attempt > 0).await;
        }
    }

    /// Puts the NetworkPolicies of a new sandbox into the kernel. To be called after [`PodNetwork::policies_known`] and
    /// [`PodNetwork::prepare`], and before the sandbox is created.
    ///
    /// # Errors
    /// Why the pod must not have a network yet.
    pub async fn isolate(&self, spec: &SandboxSpec) -> Result<(), String> {
        let Some(address) = spec.address else { return Ok(()) };
        self.policies.admit(&spec.pod.uid, spec.attempt > 0, address, spec.ipv6).await
    }

    /// Whether the cluster has NetworkPolicies. Other nodes may then drop a pod's packets until they know its address.
    pub fn has_policies(&self) -> bool {
        self.policies.is_in_use()
    }

    /// Why a node with a router does not enforce NetworkPolicies, or not all of them: now and after each change.
    pub fn policy_problem(&self) -> watch::Receiver<Option<String>> {
        self.policies.problem()
    }

    /// Gives back the address of a pod that is gone.
    pub fn release(&self, uid: &str) {
        self.policies.release(uid);
        self.drains.forget(uid);
        self.addresses().release(uid);
    }

    fn addresses(&self) -> std::sync::MutexGuard<'_, Addresses> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Refuses a host port that is in use at its `hostIP`, or without one at the node's addresses, `hosts`. A conflict at a
/// further address only closes the port there.
fn check_host_ports(ports: &[PortMapping], hosts: &[IpAddr]) -> Result<(), String> {
    let machine = MachinePorts::read().map_err(|error| format!("failed to list the machine's ports: {error}"))?;
    for port in ports {
        // At a loopback address the listener may be the relay of the pod's predecessor.
        let named = port.host_ip.filter(|address| !address.is_unspecified() && !address.is_loopback());
        let addresses = if named.is_some() { named.as_slice() } else { hosts };
        let wanted = (protocol(port.protocol), port.host_port);
        if addresses.iter().flat_map(|address| machine.ports_at(*address)).any(|busy| busy == wanted) {
            return Err(format!("host port {}/{} is in use by a host process", port.host_port, port.protocol.as_str()));
        }
    }
    Ok(())
}

/// The protocol of a pod's port, in the words of the crate `router`.
fn protocol(protocol: runtime::Protocol) -> Protocol {
    match protocol {
        runtime::Protocol::Tcp => Protocol::Tcp,
        runtime::Protocol::Udp => Protocol::Udp,
        runtime::Protocol::Sctp => Protocol::Sctp,
    }
}

/// The addresses of all sandboxes of this node, running or not.
fn addresses_in(snapshot: &RuntimeSnapshot) -> BTreeSet<Ipv4Addr> {
    let sandboxes = snapshot.pods.values().flat_map(|(_, observed)| &observed.sandboxes);
    sandboxes.filter_map(|sandbox| v4(sandbox.address?)).collect()
}

/// The file that names the machine's own name servers.
fn upstream() -> PathBuf {
    let text = std::fs::read_to_string(dns::RESOLV_CONF).unwrap_or_default();
    dns::node_file(&text).into()
}

fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The addresses of a range that pods can have: all but the first, which is the router's, the last, which is the
/// host's, and those of the network itself.
fn usable(range: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> {
    let last = range.hosts().last();
    range.hosts().skip(1).filter(move |address| Some(*address) != last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn containers_wait_for_router_setup_but_fail_fast_without_a_pod_cidr() {
        let network = PodNetwork::new(true);
        assert!(network.settled().now_or_never().is_none());
        network.mode.send_replace(Mode::NoRange("none is left".to_owned()));
        assert!(network.settled().now_or_never().is_some());
        let refused = network.prepare(&mut SandboxSpec::default(), &RuntimeSnapshot::default()).err();
        assert_eq!(refused.as_deref(), Some("the node's network is not ready: none is left"));
    }
}
