//! Which tunnel leads to each node on another machine, by the phase of encryption. Pure.
//!
//! WireGuard is a second link in the router, and a phase only changes routes. While both links exist, their reverse
//! path filter is loose, because a peer may send by one and be answered by the other. The MTU shrinks one phase before
//! traffic moves. `Required` deletes the VXLAN link, so a missing module or key leaves other machines unreachable
//! rather than reached in the clear.

use super::Setup;
use super::keys::KeyPair;
use super::names::Names;
use super::state::State;
use super::wireguard::WantedPeer;
use crate::encryption::{PORT, PeerKey, Phase, PublicKey};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

/// What VXLAN adds to a packet over IPv4.
pub(super) const VXLAN_BYTES: u32 = 50;
/// What WireGuard adds.
const WIREGUARD_BYTES: u32 = 60;

/// Another node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// The address at which this host reaches it.
    pub address: Ipv4Addr,
    /// The range of its pods' IPv4 addresses.
    pub range: Ipv4Net,
    /// The range of its pods' IPv6 addresses, if they have some.
    pub ipv6_range: Option<Ipv6Net>,
}

/// How a router should encrypt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Encryption {
    /// The cluster's phase.
    pub phase: Phase,
    /// This node's key; `None` if it cannot be loaded.
    pub key: Option<KeyPair>,
    /// The keys of other nodes, by name.
    pub peers: BTreeMap<String, PeerKey>,
}

/// Why there is no WireGuard session with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unreached {
    /// It has published no key.
    #[error("it has no WireGuard key: upgrade its agent and install WireGuard on its machine")]
    NoKey,
    /// Another node has the same key.
    #[error(
        "another node has the same WireGuard key: delete the Node that is gone, or the copied key file and restart that agent"
    )]
    DuplicateKey,
    /// Nothing comes back from this endpoint.
    #[error("no WireGuard handshake with {}: allow UDP port {} between the machines", .0.ip(), .0.port())]
    NoHandshake(SocketAddrV4),
}

/// A node on another machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Remote {
    pub peer: Peer,
    pub endpoint: SocketAddrV4,
    pub key: Result<PeerKey, Unreached>,
}

/// The tunnels of a router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tunnels {
    pub phase: Phase,
    /// The port of its own WireGuard link.
    pub port: u16,
    pub remotes: Vec<Remote>,
}

impl Tunnels {
    /// A peer that should be on this host but has no link there is not running: it gets no tunnel.
    pub fn plan(setup: &Setup, peers: &[Peer], encryption: &Encryption, host: &State) -> Self {
        let others = || peers.iter().filter(|peer| peer.name != setup.node);
        // WireGuard links cannot share a port, so nodes with one address are numbered in the order of their ranges.
        let mut nodes = BTreeSet::from([(setup.address, setup.own.pods)]);
        nodes.extend(others().map(|peer| (peer.address, peer.range)));
        let port = |address, range| {
            let before = nodes.range((address, Ipv4Net::default())..(address, range)).count();
            PORT.saturating_add(u16::try_from(before).unwrap_or(u16::MAX))
        };
        let mut owners: BTreeMap<PublicKey, usize> = encryption.key.iter().map(|own| (own.public(), 1)).collect();
        for known in others().filter_map(|peer| encryption.peers.get(&peer.name)) {
            *owners.entry(known.key).or_default() += 1;
        }
        let is_remote = |peer: &&Peer| {
            host.link(&Names::new(&setup.cluster, &peer.name).uplink).is_none() && !host.has_address(peer.address)
        };
        let remote = |peer: &Peer| Remote {
            peer: peer.clone(),
            endpoint: SocketAddrV4::new(peer.address, port(peer.address, peer.range)),
            key: match encryption.peers.get(&peer.name) {
                None => Err(Unreached::NoKey),
                Some(known) if owners.get(&known.key) != Some(&1) => Err(Unreached::DuplicateKey),
                Some(known) => Ok(*known),
            },
        };
        let remotes = others().filter(is_remote).map(remote).collect();
        Self { phase: encryption.phase, port: port(setup.address, setup.own.pods), remotes }
    }

    pub fn needs_vxlan(&self) -> bool {
        self.phase != Phase::Required
    }

    pub fn needs_wireguard(&self) -> bool {
        self.phase != Phase::Off && !self.remotes.is_empty()
    }

    /// Whether packets to a node go by WireGuard, if this router has the link.
    pub fn encrypts_to(&self, remote: &Remote) -> bool {
        match self.phase {
            Phase::Off | Phase::Prepared => false,
            Phase::Preferred => remote.key.is_ok_and(|key| key.accepts),
            Phase::Required => remote.key.is_ok(),
        }
    }

    /// Bytes reserved for the tunnel's headers. It grows one phase before WireGuard carries them.
    pub fn overhead(&self) -> u32 {
        if self.needs_wireguard() { WIREGUARD_BYTES } else { VXLAN_BYTES }
    }

    /// The addresses of the other machines.
    pub fn hosts(&self) -> BTreeSet<Ipv4Addr> {
        self.remotes.iter().map(|remote| remote.peer.address).collect()
    }

    /// The addresses and local UDP ports that the machine's firewall has to let in.
    pub fn openings(&self, vxlan_port: u16) -> BTreeSet<(Ipv4Addr, u16)> {
        let ports = [self.needs_vxlan().then_some(vxlan_port), self.needs_wireguard().then_some(self.port)];
        let with_ports = |host| ports.into_iter().flatten().map(move |port| (host, port));
        self.hosts().into_iter().flat_map(with_ports).collect()
    }

    /// The peers of the WireGuard link. Each may send from its own pod ranges only, which contain the addresses of its
    /// router and of its machine's link to the router.
    pub fn wireguard_peers(&self) -> BTreeMap<PublicKey, WantedPeer> {
        let wanted = |Remote { peer, endpoint, key }: &Remote| {
            let ranges = [IpNet::V4(peer.range)].into_iter().chain(peer.ipv6_range.map(IpNet::V6));
            let allowed = ranges.map(|range| range.trunc()).collect();
            Some((key.ok()?.key, WantedPeer { endpoint: *endpoint, allowed }))
        };
        self.remotes.iter().filter_map(wanted).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{peer, setup};
    use super::*;
    use crate::encryption::encode_key;

    #[test]
    fn only_peers_with_a_unique_public_key_get_encrypted_traffic() {
        let host = |last| Ipv4Addr::new(192, 0, 2, last);
        let key = |byte, accepts| PeerKey { key: encode_key(&[byte; 32]).parse().unwrap(), accepts };
        let nodes = [
            ("ready", 12, Some(key(1, true))),
            ("late", 12, Some(key(2, false))),
            ("old", 13, None),
            ("original", 14, Some(key(3, true))),
            ("copy", 15, Some(key(3, true))),
        ];
        let peers = Vec::from_iter(nodes.iter().zip(3..).map(|((name, at, _), third)| peer(name, third, host(*at))));
        let keys = BTreeMap::from_iter(nodes.iter().filter_map(|(name, _, key)| Some(((*name).to_owned(), (*key)?))));
        for (phase, encrypted, ports) in [
            (Phase::Off, vec![], vec![4789]),
            (Phase::Prepared, vec![], vec![4789, PORT]),
            (Phase::Preferred, vec!["ready"], vec![4789, PORT]),
            (Phase::Required, vec!["ready", "late"], vec![PORT]),
        ] {
            let encryption = Encryption { phase, key: None, peers: keys.clone() };
            let tunnels = Tunnels::plan(&setup("a", 2, host(11)), &peers, &encryption, &State::default());
            let found = tunnels.remotes.iter().filter(|remote| tunnels.encrypts_to(remote));
            assert_eq!(Vec::from_iter(found.map(|remote| remote.peer.name.as_str())), encrypted, "{phase}");
            let open = tunnels.openings(4789).into_iter().filter(|(from, _)| *from == host(12));
            assert_eq!(Vec::from_iter(open.map(|(_, port)| port)), ports, "{phase}");
            let ports = tunnels.wireguard_peers().into_values().map(|peer| peer.endpoint.port());
            assert_eq!(Vec::from_iter(ports), [PORT, PORT + 1], "two nodes have one address");
            assert_eq!(tunnels.remotes[4].key, Err(Unreached::DuplicateKey));
        }
    }
}
