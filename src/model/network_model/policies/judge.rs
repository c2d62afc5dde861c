//! The reference: whether policies allow one connection, and why.

use std::net::{IpAddr, SocketAddr};

use crate::policies::{Direction, NamedPort, Peer, Pod, Policy, Protocol, Rule};

/// One end of a connection. For a connection to a Service, the destination is the chosen endpoint.
#[derive(Debug, Clone, Copy)]
pub enum End<'a> {
    /// A pod, at one of its addresses.
    Pod(&'a Pod, IpAddr),
    /// The node of this name, or one of its pods with `hostNetwork`, at the address that the other end sees.
    Node(&'a str, IpAddr),
    /// Any other address.
    Address(IpAddr),
    /// The cluster's DNS as [`Pod::dns`], at its cluster IP. It is never isolated itself.
    Dns(&'a Pod, IpAddr),
    /// The API behind the Service `kubernetes`, as the addresses and ports of the masters. It is enough that one of them
    /// is allowed; the port of the connection is ignored.
    Api(&'a [SocketAddr]),
}

/// The first packet of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Connection<'a> {
    /// Who opens it.
    pub source: End<'a>,
    /// Who receives it.
    pub destination: End<'a>,
    /// Its protocol.
    pub protocol: Protocol,
    /// The port of the destination.
    pub port: u16,
}

/// A rule of a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleRef<'a> {
    /// The policy.
    pub policy: &'a Policy,
    /// The index in `spec.ingress` or `spec.egress`.
    pub index: usize,
}

/// What the policies of one end say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Side<'a> {
    /// The policies that isolate this end in the direction of the connection.
    pub isolating: Vec<&'a Policy>,
    /// Their rules that allow the connection.
    pub allowing: Vec<RuleRef<'a>>,
}

impl Side<'_> {
    /// Whether this end lets the connection pass.
    pub fn allows(&self) -> bool {
        self.isolating.is_empty() || !self.allowing.is_empty()
    }
}

/// The decision on a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict<'a> {
    /// Whether it is always allowed: a pod with itself, or with its own node.
    pub exempt: bool,
    /// The policies of the source.
    pub egress: Side<'a>,
    /// The policies of the destination.
    pub ingress: Side<'a>,
}

impl Verdict<'_> {
    /// Whether the connection passes.
    pub fn allows(&self) -> bool {
        self.exempt || (self.egress.allows() && self.ingress.allows())
    }
}

/// Decides on a connection. `policies` must include those of the namespaces of both ends.
pub fn judge<'a>(policies: &'a [Policy], connection: &Connection<'_>) -> Verdict<'a> {
    let exempt = match (connection.source, connection.destination) {
        (End::Pod(one, _), End::Pod(other, _)) => one.namespace == other.namespace && one.name == other.name,
        (End::Pod(pod, _), End::Node(node, _)) | (End::Node(node, _), End::Pod(pod, _)) => pod.node == node,
        _ => false,
    };
    let (egress, ingress) =
        (side(policies, Direction::Egress, connection), side(policies, Direction::Ingress, connection));
    Verdict { exempt, egress, ingress }
}

fn side<'a>(policies: &'a [Policy], direction: Direction, connection: &Connection<'_>) -> Side<'a> {
    let (own, other) = match direction {
        Direction::Egress => (connection.source, connection.destination),
        Direction::Ingress => (connection.destination, connection.source),
    };
    let mut side = Side::default();
    let End::Pod(pod, _) = own else { return side };
    let named = match connection.destination {
        End::Pod(pod, _) | End::Dns(pod, _) => pod.ports.as_slice(),
        End::Node(..) | End::Address(_) | End::Api(_) => &[],
    };
    for policy in policies.iter().filter(|policy| policy.selects(pod)) {
        let Some(rules) = policy.rules(direction) else { continue };
        side.isolating.push(policy);
        for (index, rule) in rules.iter().enumerate() {
            let matches = |peer: Option<&Pod>, address: IpAddr, port: u16| {
                has_peer(policy, rule, peer, address) && has_port(rule, connection.protocol, port, named)
            };
            let allows = match other {
                End::Pod(peer, address) | End::Dns(peer, address) => matches(Some(peer), address, connection.port),
                End::Node(_, address) | End::Address(address) => matches(None, address, connection.port),
                End::Api(masters) => masters.iter().any(|master| matches(None, master.ip(), master.port())),
            };
            if allows {
                side.allowing.push(RuleRef { policy, index });
            }
        }
    }
    side
}

fn has_peer(policy: &Policy, rule: &Rule, pod: Option<&Pod>, address: IpAddr) -> bool {
    let Some(peers) = &rule.peers else { return true };
    peers.iter().any(|peer| match peer {
        Peer::Block(block) => block.contains(address),
        Peer::Pods { namespaces, pods } => pod.is_some_and(|pod| {
            let in_namespace = match namespaces {
                Some(namespaces) => namespaces.matches(&pod.namespace_labels),
                None => pod.namespace == policy.namespace,
            };
            in_namespace && pods.matches(&pod.labels)
        }),
    })
}

fn has_port(rule: &Rule, protocol: Protocol, port: u16, named: &[NamedPort]) -> bool {
    rule.ports.as_ref().is_none_or(|ports| ports.iter().any(|one| one.matches(protocol, port, named)))
}
