//! Errors of a node's router.

use distribution::{Distribution, Module};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

/// Why something about a router failed. Every call may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program is not there.
    #[error("the program {program} is missing: install the package {package}")]
    Missing {
        /// Its name.
        program: &'static str,
        /// The package that has it in this machine's distribution.
        package: String,
    },
    /// A program did not do what it was told.
    #[error("{program} failed in {place}: {said}")]
    Program {
        /// Its name.
        program: &'static str,
        /// The network namespace.
        place: String,
        /// What it said.
        said: String,
    },
    /// A program did not end in time.
    #[error(transparent)]
    Slow(#[from] base::Elapsed),
    /// A network namespace cannot be entered.
    #[error("failed to enter network namespace {}: {source}", path.display())]
    Namespace {
        /// Its file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Links, routes or neighbours cannot be read.
    #[error("failed to list {what} in {place}: {source}")]
    List {
        /// What was listed.
        what: &'static str,
        /// The network namespace.
        place: String,
        /// The system's error.
        source: io::Error,
    },
    /// A setting of the kernel cannot be made.
    #[error("failed to set {path} to {value}: {source}")]
    Setting {
        /// Its file.
        path: String,
        /// The value.
        value: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// The kernel has refused a change of a pod's link.
    #[error("failed to configure the link of pod {address} in {place}: {source}")]
    PodLink {
        /// The pod's address.
        address: Ipv4Addr,
        /// The network namespace.
        place: String,
        /// The system's error.
        source: io::Error,
    },
    /// The kernel's list of connections cannot be read or changed.
    #[error("failed to delete conntrack entries of removed endpoints or peers: {0}")]
    Connections(io::Error),
    /// The conntrack entries of a pod's clients cannot be read.
    #[error("failed to read conntrack entries of a pod's clients: {0}")]
    Clients(io::Error),
    /// The connections with pods that are gone cannot be found or ended.
    #[error("failed to close connections to pods of dead machines: {0}")]
    Sockets(io::Error),
    /// The listeners of a pod cannot be listed.
    #[error("failed to list the listening sockets of a pod: {0}")]
    Listeners(io::Error),
    /// The kernel cannot end the connections of others.
    #[error(
        "failed to close connections to pods of dead machines: the kernel lacks CONFIG_INET_DIAG_DESTROY; clients need \
         TCP keepalive or a timeout"
    )]
    Endless,
    /// The kernel does not tell what changes.
    #[error("failed to subscribe to changes of links and nftables rules: {0}")]
    Changes(io::Error),
    /// The kernel refuses a change of elements.
    #[error("failed to update nftables set elements: {0}")]
    Elements(io::Error),
    /// A master cannot renew the forwarding of the API address.
    #[error("failed to activate the forwarding of the API address: {0}")]
    ApiForwarding(io::Error),
    /// The rules for NetworkPolicies were not loaded.
    #[error("failed to load the nftables rules for NetworkPolicies: {0}")]
    Policies(String),
    /// The kernel lacks a feature that they need.
    #[error(
        "failed to load the nftables rules for NetworkPolicies ({0}): this requires nftables 1.0 and Linux 5.9, or newer, \
         with CONFIG_NF_TABLES_INET and the module nft_ct"
    )]
    PoliciesUnsupported(String),
    /// The list of recent drops is malformed.
    #[error("failed to parse the packets that NetworkPolicies have dropped: {0}")]
    Drops(serde_json::Error),
    /// The node's WireGuard key cannot be read or created.
    #[error("failed to load the node's WireGuard key: {0}")]
    Key(String),
    /// Encryption is on, and the router was given no key.
    #[error("the node has no WireGuard key: install the package wireguard-tools, and see the agent's log")]
    NoKey,
    /// The kernel cannot create a WireGuard link.
    #[error(
        "failed to create a WireGuard link ({0}): this requires the kernel module wireguard ({remedy})",
        remedy = Distribution::detect().module_remedy(Module::WireGuard)
    )]
    NoWireGuard(String),
    /// Something else on the machine has WireGuard's port.
    #[error(
        "failed to listen on UDP port {0} for WireGuard: stop the program or link that uses it (ss -ulpn, wg show)"
    )]
    PortInUse(u16),
    /// A socket in the router cannot be opened.
    #[error("failed to listen on {address} in the node's router: {source}")]
    Socket {
        /// Its address.
        address: SocketAddrV4,
        /// What the system said.
        source: io::Error,
    },
    /// The address is not one for a pod of this node.
    #[error("{0} is not an address for a pod of this node: choose one from the node's range")]
    Address(Ipv4Addr),
    /// What was given as a pod's network namespace is the host's.
    #[error("{} is the host's own network namespace, not a pod's", .0.display())]
    HostNamespace(PathBuf),
}
