//! A node's router: the network namespace between its pods and the machine, with its links, routes, tables and sockets.
//!
//! Everything here can be repeated: what is right stays as it is, so a restarted agent interrupts no pod. What
//! should be is decided by pure functions (in `plan`, `peers` and `firewall`) from what the kernel reports; they
//! write the commands that `ip`, `bridge` and `iptables` then run.

mod accept_queues;
mod api_forwarding;
mod changes;
mod clients;
mod connections;
mod conntrack;
mod elements;
mod encryption;
mod error;
mod firewall;
mod former_holders;
mod hop_limit;
mod keys;
mod missing;
mod names;
mod neighbours;
mod netlink;
mod peers;
mod plan;
mod pods;
mod policies;
mod programs;
mod repair;
mod rtnetlink;
mod settings;
mod sockets;
mod state;
mod tables;
mod tunnels;
mod veth;
mod wireguard;

#[cfg(test)]
mod tests;

use crate::Ipv6;
use crate::encryption::Phase;
use crate::policy::LocalNode;
use crate::rules::{Flow, Own, Rules, stale_flows, withdrawn};
use changes::Changes;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use names::{Names, TABLE, VXLAN, WIREGUARD, pod_address};
use peers::Ways;
use policies::{Pending, Policies};
use programs::{inside, ip, nft, try_ip};
use state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tables::{Change, Table};
use tokio::sync::Mutex;
use tunnels::Tunnels;

pub use api_forwarding::ApiForwarding;
pub use clients::Connection;
pub use encryption::EncryptionStatus;
pub use error::Error;
pub use former_holders::FormerHolders;
pub use keys::KeyPair;
pub(crate) use names::{UPLINK, hex, pod_link};
pub use neighbours::Neighbours;
pub use sockets::{connect_from, socket_table};
pub use tunnels::{Encryption, Peer, Unreached};

/// The file of the network namespace that a thread is in: at its start, the host's.
const HOST: &str = "/proc/thread-self/ns/net";

/// The families of tables.
const IPV4: &str = "ip";
const IPV6: &str = "ip6";

/// What a router is made from.
pub struct Setup {
    /// The cluster's id.
    pub cluster: String,
    /// The node's name.
    pub node: String,
    /// The node's addresses and ranges; ports play no part.
    pub own: Own,
    /// The address at which other hosts reach this one.
    pub address: Ipv4Addr,
    /// The port of VXLAN, 4789 as a rule.
    pub port: u16,
}

/// A node's router. Clones stand for the same one; it outlives them all, until [`Router::remove`].
#[derive(Clone)]
pub struct Router(Arc<Inner>);

struct Inner {
    setup: Setup,
    names: Names,
    path: PathBuf,
    known: Mutex<Known>,
    /// Withdrawn endpoints by the rules of the router, and by those of the host. Not part of what is known, which is locked
    /// during a whole check.
    withdrawn: std::sync::Mutex<Withdrawn>,
    /// The pods that this process has attached.
    pods: Mutex<BTreeMap<Ipv4Addr, Arc<Pod>>>,
    /// Locked apart from what is known, so that a change of policies waits for no change of Services.
    policies: Mutex<Policies>,
    /// What the next holder of `policies` has to do, so that a change of Services waits for no change of policies.
    pending: std::sync::Mutex<Pending>,
}

/// The network namespace of an attached pod. It is locked while the pod is attached: two at once would undo each other.
type Pod = Mutex<Option<PathBuf>>;

/// Endpoints to which new connections no longer go.
#[derive(Debug, Default)]
pub struct Withdrawn([Vec<Flow>; 2]);

impl Withdrawn {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }
}

/// What this process has been told, for repairs.
struct Known {
    ipv6: Option<Ipv6>,
    /// The host's own IPv6 address.
    host_ipv6: Option<Ipv6Addr>,
    /// The tables in the router and in the host's namespace.
    tables: (Table, Table),
    ipv6_tables: (Table, Table),
    peers: Option<Vec<Peer>>,
    /// The routers' links on this host when the ways to peers were last in order.
    uplinks: Option<BTreeSet<String>>,
    /// Counts only once `peers` are known.
    encryption: Encryption,
    /// The tunnels as they were last put in order.
    tunnels: Option<Tunnels>,
    /// Why the WireGuard link is not in order.
    wireguard_problem: Option<String>,
    /// What the host's firewall lets in from other hosts.
    openings: Option<firewall::Openings>,
    /// Whether the log says already that the host's firewall cannot be changed.
    warned: bool,
    /// Whether everything was in order at the last check and has not been changed here since.
    is_right: bool,
    /// What the kernel tells since then of the host and of the router.
    changes: Option<[Changes; 2]>,
    /// The index of the VXLAN device.
    vxlan: u64,
    /// Whether the host's iptables keeps its rules in nftables.
    in_nftables: Option<bool>,
}

impl Router {
    /// What this machine lacks for a router, each with what to do about it. Starts a few programs and waits for them.
    pub fn missing() -> Vec<String> {
        missing::missing()
    }

    /// Whether this machine's rules can tell if a socket waits for a packet, by which other nodes stand in for an agent
    /// that is away. Starts a program and waits for it.
    pub fn sees_sockets() -> bool {
        missing::sees_sockets()
    }

    /// Whether the node has a router on this machine already.
    pub fn exists(cluster: &str, node: &str) -> bool {
        Names::new(cluster, node).path().exists()
    }

    /// The machine's address on the link to the node's router, if that link exists.
    pub fn uplink_address(cluster: &str, node: &str) -> Option<Ipv4Addr> {
        let uplink = Names::new(cluster, node).uplink;
        let mut own = nix::ifaddrs::getifaddrs().ok()?.filter(|it| it.interface_name == uplink);
        own.find_map(|it| Some(it.address?.as_sockaddr_in()?.ip()))
    }

    /// Makes the node's router, or takes over the one that is there.
    ///
    /// # Errors
    /// When a program fails or the kernel refuses. What was made by then stays, and the next call goes on from there.
    pub async fn open(setup: Setup) -> Result<Self, Error> {
        let names = Names::new(&setup.cluster, &setup.node);
        let path = names.path();
        if path.exists() && !fits(&path, &setup).await? {
            Self::remove(&setup.cluster, &setup.node).await?;
        }
        if !path.exists() {
            ip(None, &format!("netns add {}\n", names.namespace)).await?;
        }
        hop_limit::install(&path).await;
        let tables =
            |family| (Table::new(Some(path.clone()), family, TABLE), Table::new(None, family, &names.namespace));
        let known = Known {
            ipv6: setup.own.ipv6.clone(),
            host_ipv6: None,
            tables: tables(IPV4),
            ipv6_tables: tables(IPV6),
            peers: None,
            uplinks: None,
            encryption: Encryption::default(),
            tunnels: None,
            wireguard_problem: None,
            openings: None,
            warned: false,
            is_right: false,
            changes: None,
            vxlan: 0,
            in_nftables: None,
        };
        let pods = Mutex::new(BTreeMap::new());
        let policies = Mutex::new(Policies::new(&names, LocalNode::new(&setup.own, None, None)));
        let pending = std::sync::Mutex::default();
        let (known, withdrawn) = (Mutex::new(known), Default::default());
        let router = Self(Arc::new(Inner { setup, names, path, known, withdrawn, pods, policies, pending }));
        {
            let mut known = router.0.known.lock().await;
            router.settle(&mut known).await?;
        }
        Ok(router)
    }

    /// The file of its network namespace.
    pub fn namespace(&self) -> &Path {
        &self.0.path
    }

    /// The name of its table in the host's network namespace.
    pub fn host_table(&self) -> &str {
        &self.0.names.namespace
    }

    /// Why pods of this machine cannot have IPv6 addresses; `None` if they can. Starts a program and waits for it.
    pub fn ipv6_missing() -> Option<String> {
        missing::ipv6_missing()
    }

    /// The host's IPv6 address on the link that has the node's address, when it was last looked at.
    pub async fn host_ipv6(&self) -> Option<Ipv6Addr> {
        self.0.known.lock().await.host_ipv6
    }

    /// Changes the node's IPv6 part, as when the cluster gets IPv6 ranges. Connections over IPv4 do not notice.
    ///
    /// # Errors
    /// When a program fails; [`Router::repair`] tries again.
    pub async fn set_ipv6(&self, ipv6: Option<Ipv6>) -> Result<(), Error> {
        let known = &mut *self.0.known.lock().await;
        if known.ipv6 != ipv6 {
            known.ipv6 = ipv6;
            known.is_right = false;
            let (_, host, router) = self.settle(known).await?;
            self.settle_peers(known, &host, &router).await?;
        }
        Ok(())
    }

    /// Gives a pod its interface `eth0` with an address, and with an IPv6 address if the node has them. `pod_namespace`
    /// is the file of its network namespace.
    ///
    /// # Errors
    /// When the address is not one for pods of this node, or the namespace is gone.
    pub async fn attach(&self, pod_namespace: &Path, address: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> Result<(), Error> {
        let pod = self.0.pods.lock().await.entry(address).or_default().clone();
        let mut attached = pod.lock().await;
        let has_policies = self.0.policies.lock().await.is_active();
        pods::attach(&self.0.setup, &self.0.path, pod_namespace, address, ipv6, has_policies).await?;
        *attached = Some(pod_namespace.to_owned());
        Ok(())
    }

    /// The network namespace of the pod that was last attached at an address.
    async fn pod_namespace(&self, address: Ipv4Addr) -> Option<PathBuf> {
        let pod = self.0.pods.lock().await.get(&address).cloned()?;
        pod.lock().await.clone()
    }

    /// Brings the tables of one address family in the router and in the host's namespace to these rules, by the
    /// difference alone, and forgets UDP connections to former endpoints.
    ///
    /// # Errors
    /// When `nft` refuses; the next call, or [`Router::repair`], recreates the table.
    pub async fn apply(&self, rules: &Rules, host: &Rules) -> Result<(), Error> {
        let known = &mut *self.0.known.lock().await;
        let Inner { setup, path, .. } = &*self.0;
        let ((inside, outside), services, pods) = match (rules.family(), &known.ipv6) {
            (IPV4, _) => (&mut known.tables, IpNet::V4(setup.own.services), IpNet::V4(setup.own.pods)),
            (_, Some(ipv6)) => (&mut known.ipv6_tables, IpNet::V6(ipv6.services), IpNet::V6(ipv6.pods)),
            (_, None) => return Ok(()),
        };
        // After an error the next check looks at everything.
        let was_right = std::mem::replace(&mut known.is_right, false);
        let change = inside.apply(rules).await?;
        if matches!(change, Change::Whole) {
            // The first table brings settings that were not there before.
            settings::router(path, known.ipv6.is_some()).await?;
        }
        let gone =
            |change: &Change, rules| if let Change::From(old) = change { withdrawn(old, rules) } else { Vec::new() };
        self.lock_withdrawn().0[0].extend(gone(&change, rules));
        forget(path, change, rules, services, everything(services)).await?;
        let change = outside.apply(host).await?;
        self.lock_withdrawn().0[1].extend(gone(&change, host));
        // Host ports lead to pods directly. Other connections of the host are not ours.
        forget(Path::new(HOST), change, host, services, pods).await?;
        known.is_right = was_right;
        Ok(())
    }

    /// The endpoints to which new TCP connections no longer go since the last call.
    pub fn withdrawn(&self) -> Withdrawn {
        std::mem::take(&mut *self.lock_withdrawn())
    }

    fn lock_withdrawn(&self) -> std::sync::MutexGuard<'_, Withdrawn> {
        self.0.withdrawn.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Leads clients to other endpoints that have asked a withdrawn one for a connection and got no answer. To be called once
    /// answers that are on their way have come.
    ///
    /// # Errors
    /// When the kernel does not tell its connections.
    pub async fn redirect(&self, withdrawn: Withdrawn) -> Result<(), Error> {
        let [inside, outside] = withdrawn.0;
        conntrack::forget_unanswered(&self.0.path, inside).await?;
        conntrack::forget_unanswered(Path::new(HOST), outside).await
    }

    /// Tells the router all other nodes of the cluster, and how to encrypt; its own node is passed over. Starts no program
    /// if all is the same, and the same nodes are on this host. For failures of WireGuard see
    /// [`Router::encryption_status`].
    ///
    /// # Errors
    /// When a program fails; [`Router::repair`] tries again.
    pub async fn set_peers(&self, peers: &[Peer], encryption: &Encryption) -> Result<(), Error> {
        let known = &mut *self.0.known.lock().await;
        let uplinks = peers::uplinks();
        let is_same = known.peers.as_deref() == Some(peers) && known.encryption == *encryption;
        if is_same && uplinks.is_some() && known.uplinks == uplinks {
            return Ok(());
        }
        known.peers = Some(peers.to_vec());
        known.encryption = encryption.clone();
        let last_phase = known.tunnels.take().map(|tunnels| tunnels.phase);
        // After an error the next call tries again.
        known.uplinks = None;
        known.is_right = false;
        let (mut host, mut router) = (State::read(None).await?, State::read(Some(&self.0.path)).await?);
        if last_phase != Some(encryption.phase) {
            // The VXLAN device may have to come or go.
            (_, host, router) = self.settle(known).await?;
        }
        self.settle_peers(known, &host, &router).await?;
        known.uplinks = uplinks;
        Ok(())
    }

    /// Listens for TCP at one of the router's own addresses.
    ///
    /// # Errors
    /// When the address is not the router's, or something else has the port for itself.
    pub async fn listen(&self, address: SocketAddrV4) -> Result<tokio::net::TcpListener, Error> {
        sockets::tcp(&self.0.path, address).await
    }

    /// Connects from the router to a TCP port. The kernel goes on trying for minutes: callers set a deadline.
    ///
    /// # Errors
    /// That of the socket, by which a refusal is told from silence.
    pub async fn connect(&self, address: SocketAddrV4) -> io::Result<tokio::net::TcpStream> {
        sockets::connect(&self.0.path, address).await
    }

    /// Opens a TCP socket in the router, for a caller whose deadline must not include the time that this takes.
    ///
    /// # Errors
    /// When the namespace cannot be entered, or has no more sockets.
    pub async fn tcp_socket(&self) -> io::Result<tokio::net::TcpSocket> {
        programs::inside(&self.0.path, tokio::net::TcpSocket::new_v4).await.map_err(io::Error::other)?
    }

    /// Opens a UDP socket at one of the router's own addresses.
    ///
    /// # Errors
    /// As [`Router::listen`].
    pub async fn bind(&self, address: SocketAddrV4) -> Result<tokio::net::UdpSocket, Error> {
        sockets::udp(&self.0.path, address).await
    }

    /// Removes a node's router and all that belongs to it on this host. Does nothing if there is none.
    ///
    /// # Errors
    /// When a program fails; the next call goes on from there.
    pub async fn remove(cluster: &str, node: &str) -> Result<(), Error> {
        let names = Names::new(cluster, node);
        let path = names.path();
        let host = State::read(None).await?;
        let uplink = host.link(&names.uplink);
        // The rules outlast a namespace that somebody else has deleted.
        if uplink.is_none() && !path.exists() && !has_rules(&names).await? {
            return Ok(());
        }
        if let Err(error) = firewall::remove(&names).await {
            let comment = &names.namespace;
            tracing::warn!(%error, comment, "failed to remove the iptables rules with this comment; delete them by hand");
        }
        match policies::delete(None, &names.policy_table()).await {
            Err(Error::Missing { .. }) => {}
            other => other?,
        }
        // A kernel without IPv6 does not know such tables.
        let removal = |family| {
            tables::removal(family, &names.former_holders_table()) + &tables::removal(family, &names.namespace)
        };
        if let Err(error) = nft(None, &removal(IPV6)).await {
            tracing::debug!(%error, "failed to remove the IPv6 tables");
        }
        // The last of the rules, because `has_rules` looks for the node's IPv4 table.
        match nft(None, &removal(IPV4)).await {
            Err(Error::Missing { .. }) => {}
            other => other?,
        }
        if uplink.is_some() {
            ip(None, &format!("link delete dev {}\n", names.uplink)).await?;
        }
        // The namespace goes last: while it is there, the next call knows that something is left.
        if path.exists() {
            // It lives on while somebody has a socket in it, and its links with it.
            if let Ok(router) = State::read(Some(&path)).await {
                let ours = router.links.iter().filter(|link| is_ours(&link.name));
                let commands: String = ours.map(|link| format!("link delete dev {}\n", link.name)).collect();
                try_ip(Some(&path), &commands).await?;
            }
            ip(None, &format!("netns delete {}\n", names.namespace)).await?;
        }
        Ok(())
    }

    /// Brings links, addresses, routes, settings and the host's firewall in order. Returns whether anything was not,
    /// and the links of the host and of the router.
    async fn settle(&self, known: &mut Known) -> Result<(bool, State, State), Error> {
        let Inner { setup, names, path, .. } = &*self.0;
        let (mut host, mut router) = (State::read(None).await?, State::read(Some(path)).await?);
        known.host_ipv6 = host.ipv6_beside(setup.address);
        let node = LocalNode::new(&setup.own, known.ipv6.as_ref(), known.host_ipv6);
        self.pending().node = Some(node);
        let with_vxlan = match known.peers {
            Some(_) => known.encryption.phase != Phase::Required,
            // The phase is not known yet, and may forbid VXLAN.
            None => router.link(VXLAN).is_some(),
        };
        let (inner, outer) = plan::links(setup, names, &host, &router, with_vxlan);
        let mut changed = !inner.is_empty() || !outer.is_empty();
        if changed {
            ip(Some(path), &inner).await?;
            ip(None, &outer).await?;
            (host, router) = (State::read(None).await?, State::read(Some(path)).await?);
        }
        let ipv6 = known.ipv6.as_ref();
        changed |= settings::router(path, ipv6.is_some()).await?;
        changed |= settings::host(names, ipv6.is_some())?;
        for (place, commands) in [
            (Some(path.as_path()), plan::router(setup, ipv6, with_vxlan).commands(&router)),
            (None, plan::host(setup, ipv6, names).commands(&host)),
        ] {
            changed |= !commands.is_empty();
            ip(place, &commands).await?;
        }
        changed |= self.settle_firewall(known).await;
        Ok((changed, host, router))
    }

    /// A host whose firewall cannot be changed may still let everything pass: not an error.
    async fn settle_firewall(&self, known: &mut Known) -> bool {
        let names = &self.0.names;
        match firewall::settle(names, known.openings.as_ref(), known.ipv6.is_some()).await {
            Ok(changed) => changed,
            Err(error) => {
                if !std::mem::replace(&mut known.warned, true) {
                    tracing::warn!(
                        %error,
                        link = names.uplink,
                        "failed to update the host's iptables; if pods cannot reach outside addresses, allow this link's packets"
                    );
                }
                false
            }
        }
    }

    /// Brings the ways to other nodes in order, and with them the MTU; says whether anything was not. A tunnel is ready
    /// before routes lead into it, and goes after them.
    async fn settle_peers(&self, known: &mut Known, host: &State, router: &State) -> Result<bool, Error> {
        let Inner { setup, path, .. } = &*self.0;
        let Some(peers) = known.peers.clone() else { return Ok(false) };
        let tunnels = Tunnels::plan(setup, &peers, &known.encryption, host);
        let mut changed = false;
        let openings = Some(tunnels.openings(setup.port));
        if known.openings != openings {
            known.openings = openings;
            changed |= self.settle_firewall(known).await;
        }
        changed |= self.settle_wireguard(known, &tunnels, router).await;
        let router = &if tunnels.needs_wireguard() { State::read(Some(path)).await? } else { router.clone() };
        let has_wireguard = router.link(WIREGUARD).is_some();
        let is_narrow = host.link(&self.0.names.uplink).is_some_and(|link| link.mtu < state::IPV6_MTU);
        let ways = Ways::plan(setup, known.ipv6.as_ref().filter(|_| !is_narrow), &peers, &tunnels, host, has_wireguard);
        changed |= ways.settle(path, router).await?;
        if has_wireguard && !tunnels.needs_wireguard() {
            self.remove_wireguard(known).await?;
            changed = true;
        }
        if let Some(mtu) = peers::mtu(setup, host, &tunnels).await? {
            changed |= self.resize(mtu, host, router).await?;
        }
        known.tunnels = Some(tunnels);
        Ok(changed)
    }

    /// Gives all links between pods and the host an MTU; says whether one had another.
    async fn resize(&self, mtu: u32, host: &State, router: &State) -> Result<bool, Error> {
        let Inner { names, path, .. } = &*self.0;
        let outside = peers::resize(host, mtu, |link| link == names.uplink);
        let inside = peers::resize(router, mtu, is_ours);
        if outside.is_empty() && inside.is_empty() {
            return Ok(false);
        }
        // A veth silently drops what is too large for its receiving end, so both ends change one right after the other.
        let pods = self.0.pods.lock().await.clone();
        for (address, pod) in pods {
            let link = pod_link(address);
            if router.link(&link).is_none() {
                continue;
            }
            let Some(pod) = pod.lock().await.clone() else { continue };
            // A pod may end meanwhile.
            if let Err(error) = try_ip(Some(&pod), &format!("link set dev {} mtu {mtu}\n", pods::INTERFACE)).await {
                tracing::debug!(%error, "failed to change a pod's MTU");
            }
            try_ip(Some(path), &format!("link set dev {link} mtu {mtu}\n")).await?;
        }
        ip(None, &outside).await?;
        try_ip(Some(path), &inside).await?;
        Ok(true)
    }
}

/// Forgets connections to former endpoints after a change of a table. `endpoints` holds all that it can lead to.
async fn forget(place: &Path, change: Change, rules: &Rules, services: IpNet, endpoints: IpNet) -> Result<(), Error> {
    match change {
        Change::Nothing => Ok(()),
        Change::From(old) => conntrack::forget(place, stale_flows(&old, rules)).await,
        Change::Whole => conntrack::forget_unknown(place, rules, services, endpoints).await,
    }
}

/// All addresses of a range's family.
fn everything(range: IpNet) -> IpNet {
    match range {
        IpNet::V4(_) => Ipv4Net::default().into(),
        IpNet::V6(_) => Ipv6Net::default().into(),
    }
}

/// Whether a router can be taken over: it is a network namespace, and not one for another range. Other failures are
/// errors: a router that is removed takes the links of running pods with it.
async fn fits(path: &Path, setup: &Setup) -> Result<bool, Error> {
    match inside(path, || ()).await {
        // The file alone, which a crash has left.
        Err(Error::Namespace { source, .. }) if source.kind() == io::ErrorKind::InvalidInput => return Ok(false),
        other => other?,
    }
    let state = State::read(Some(path)).await?;
    let addresses = state.link(UPLINK).into_iter().flat_map(|link| &link.addresses);
    let addresses: Vec<IpAddr> = addresses.copied().filter(IpAddr::is_ipv4).collect();
    Ok(addresses.is_empty() || addresses.contains(&setup.own.router.into()))
}

/// Whether the host has a router's IPv4 table. Without root, `nft` or nftables in the kernel it cannot have made one.
async fn has_rules(names: &Names) -> Result<bool, Error> {
    const ABSENT: [&str; 3] = ["No such file or directory", "not permitted", "not supported"];
    match programs::order("nft", &["list", "table", IPV4, &names.namespace], None, "").await {
        Ok(_) => Ok(true),
        Err(Error::Missing { .. }) => Ok(false),
        Err(Error::Program { said, .. }) if ABSENT.iter().any(|words| said.contains(words)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a link in a router is one of those made here.
fn is_ours(link: &str) -> bool {
    [UPLINK, VXLAN, WIREGUARD].contains(&link) || pod_address(link, Ipv4Addr::UNSPECIFIED).is_some()
}
