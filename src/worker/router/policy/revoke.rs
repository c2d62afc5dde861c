//! Which tracked connections end because their peer is no longer one.
//!
//! Tracked connections pass unchecked. The entry of a deleted pod would therefore admit the next pod with its address.
//!
//! A new pod's entries are deleted too. A TCP segment without SYN opens no connection against a pod's isolated
//! direction, so a server cannot bring a deleted entry back.

use network_model::policies::Direction;

use super::frame::LocalNode;
use super::model::{Enforcement, Peer, PodPort, Ports, Rule};
use crate::beside;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The addresses that have left a peer group or a named port which still exists.
pub(crate) fn departed(old: &Enforcement, new: &Enforcement) -> BTreeSet<IpAddr> {
    let from_ports = removed(&old.named_ports, &new.named_ports).map(|port| port.0);
    removed(&old.groups, &new.groups).chain(from_ports).collect()
}

fn removed<'a, T: Ord + Copy>(
    old: &'a BTreeMap<String, Arc<BTreeSet<T>>>,
    new: &'a BTreeMap<String, Arc<BTreeSet<T>>>,
) -> impl Iterator<Item = T> {
    let both = old.iter().filter_map(move |(key, old)| Some((old, new.get(key)?)));
    both.filter(|(old, new)| !Arc::ptr_eq(old, new)).flat_map(|(old, new)| old.difference(new).copied())
}

/// Whether a connection is between a local pod and one of `departed`, and that pod's policies do not allow it.
pub(crate) fn is_revoked(
    enforcement: &Enforcement,
    node: &LocalNode,
    departed: &BTreeSet<IpAddr>,
    source: IpAddr,
    destination: PodPort,
) -> bool {
    let ends = [(Direction::Ingress, destination.0, source), (Direction::Egress, source, destination.0)];
    ends.into_iter().any(|(direction, pod, peer)| {
        departed.contains(&peer) && !allows(enforcement, node, direction, pod, peer, destination)
    })
}

/// Whether the rules for the address `pod` let a new connection with `peer` pass.
pub(crate) fn allows(
    enforcement: &Enforcement,
    node: &LocalNode,
    direction: Direction,
    pod: IpAddr,
    peer: IpAddr,
    destination: PodPort,
) -> bool {
    let isolation = match (pod, node.ipv6_pods) {
        (IpAddr::V4(pod), _) => enforcement.pods.get(&pod),
        (IpAddr::V6(pod), Some(range)) => {
            enforcement.pods.iter().find(|(ipv4, _)| beside(**ipv4, node.pods, range) == pod).map(|(_, found)| found)
        }
        (IpAddr::V6(_), None) => None,
    };
    let Some(keys) = isolation.map(|it| it.policies(direction)).filter(|keys| !keys.is_empty()) else { return true };
    let policies = keys.iter().filter_map(|key| enforcement.policies.get(key));
    let mut rules = policies.flat_map(|policy| policy.rules(direction));
    pod == peer || node.addresses.contains(&peer) || rules.any(|rule| matches(enforcement, rule, peer, destination))
}

fn matches(enforcement: &Enforcement, rule: &Rule, peer: IpAddr, destination: PodPort) -> bool {
    let has_peer = |one: &Peer| match one {
        Peer::Group(key) => enforcement.groups.get(key).is_some_and(|group| group.contains(&peer)),
        Peer::Block { cidr, except } => cidr.contains(&peer) && !except.iter().any(|hole| hole.contains(&peer)),
    };
    let has_port = |one: &Ports| match one {
        Ports::Range { protocol, first, last } => {
            *protocol == destination.1 && (*first..=*last).contains(&destination.2)
        }
        Ports::Named(key) => enforcement.named_ports.get(key).is_some_and(|ports| ports.contains(&destination)),
    };
    rule.peers.as_ref().is_none_or(|peers| peers.iter().any(has_peer))
        && rule.ports.as_ref().is_none_or(|ports| ports.iter().any(has_port))
}
