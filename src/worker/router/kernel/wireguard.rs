//! The WireGuard link of a router: its key, port and peers, as `wg` lists and changes them.
//!
//! Only differences are written. `wg setconf` ends all sessions, and `wg syncconf` briefly removes every peer's allowed
//! addresses.

use super::Error;
use super::keys::KeyPair;
use super::names::Names;
use super::programs::order;
use crate::encryption::PublicKey;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::path::Path;

/// Keepalives start a handshake before any pod's packet needs it, and keep stateful firewalls open.
const KEEPALIVE_SECONDS: &str = "25";
/// How long a handshake counts. With keepalives a session is renewed after at most 145 s, and it ends after 180 s.
const SESSION_SECONDS: u64 = 200;
/// How many peers one command line changes.
const PEERS_PER_COMMAND: usize = 200;

/// A peer as it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WantedPeer {
    pub endpoint: SocketAddrV4,
    pub allowed: BTreeSet<IpNet>,
}

/// What the link has.
#[derive(Debug, Default)]
pub(super) struct Device {
    key: Option<PublicKey>,
    port: Option<u16>,
    peers: BTreeMap<PublicKey, ListedPeer>,
}

#[derive(Debug)]
struct ListedPeer {
    endpoint: Option<SocketAddrV4>,
    allowed: BTreeSet<IpNet>,
    has_keepalive: bool,
    /// Unix time of the last handshake, 0 without one.
    handshake: u64,
}

impl Device {
    pub async fn read(names: &Names) -> Result<Self, Error> {
        let dump = order("wg", &["show", &control_name(names), "dump"], Some(&names.path()), "").await?;
        Ok(Self::parse(&String::from_utf8_lossy(&dump)))
    }

    /// Parses `wg show LINK dump`. Its first line has the private key, which is not kept.
    fn parse(dump: &str) -> Self {
        let mut device = Self::default();
        for line in dump.lines() {
            match Vec::from_iter(line.split('\t'))[..] {
                [_, key, port, _] => (device.key, device.port) = (key.parse().ok(), port.parse().ok()),
                [key, _, endpoint, allowed, handshake, _, _, keepalive] => {
                    let peer = ListedPeer {
                        endpoint: endpoint.parse().ok(),
                        allowed: allowed.split(',').filter_map(|range| range.parse().ok()).collect(),
                        has_keepalive: keepalive == KEEPALIVE_SECONDS,
                        handshake: handshake.parse().unwrap_or(0),
                    };
                    device.peers.extend(key.parse().ok().map(|key| (key, peer)));
                }
                _ => {}
            }
        }
        device
    }

    /// Whether there is a session with a peer at the Unix time `now`. A handshake needs packets in both directions.
    pub fn has_session(&self, key: &PublicKey, now: u64) -> bool {
        let handshake = self.peers.get(key).map_or(0, |peer| peer.handshake);
        handshake != 0 && now.saturating_sub(handshake) <= SESSION_SECONDS
    }

    /// The arguments of `wg set` for each peer that differs. Additions come first: they take over a replaced key's ranges.
    fn changes(&self, wanted: &BTreeMap<PublicKey, WantedPeer>) -> Vec<String> {
        let mut changes = Vec::new();
        for (key, WantedPeer { endpoint, allowed }) in wanted {
            match self.peers.get(key).filter(|peer| peer.allowed == *allowed && peer.has_keepalive) {
                Some(peer) if peer.endpoint == Some(*endpoint) => {}
                Some(_) => changes.push(format!("peer {key} endpoint {endpoint}")),
                None => {
                    let allowed = Vec::from_iter(allowed.iter().map(IpNet::to_string)).join(",");
                    changes.push(format!(
                        "peer {key} endpoint {endpoint} persistent-keepalive {KEEPALIVE_SECONDS} allowed-ips {allowed}"
                    ));
                }
            }
        }
        let removed = self.peers.keys().filter(|key| !wanted.contains_key(key));
        changes.extend(removed.map(|key| format!("peer {key} remove")));
        changes
    }
}

/// Creates the link in the router. `ip` runs on the machine, so the link's UDP socket is there.
#[cfg(not(test))]
pub(super) async fn create(names: &Names, mtu: u32) -> Result<(), Error> {
    let (link, router) = (super::names::WIREGUARD, &names.namespace);
    super::programs::ip(None, &format!("link add name {link} netns {router} mtu {mtu} type wireguard\n")).await
}

/// The name by which `wg` finds the link.
#[cfg(not(test))]
fn control_name(_: &Names) -> String {
    super::names::WIREGUARD.to_owned()
}

#[cfg(test)]
pub(super) use super::tests::userspace::{control_name, create};

/// Gives the link its key, port and peers; says whether anything was missing or wrong. An endpoint does not count:
/// WireGuard changes it when a peer sends from another of its addresses.
pub(super) async fn configure(
    names: &Names,
    key: &KeyPair,
    port: u16,
    peers: &BTreeMap<PublicKey, WantedPeer>,
) -> Result<bool, Error> {
    let (device, name, path) = (Device::read(names).await?, control_name(names), names.path());
    let is_other = device.key != Some(key.public()) || device.port != Some(port);
    if is_other {
        let arguments = ["set", &name, "listen-port", &port.to_string(), "private-key", "/dev/stdin"];
        order("wg", &arguments, Some(&path), &key.secret()).await?;
    }
    let changes = device.changes(peers);
    for some in changes.chunks(PEERS_PER_COMMAND) {
        set(&name, &path, some).await?;
    }
    let is_right = |(key, peer): (&PublicKey, &WantedPeer)| {
        device.peers.get(key).is_some_and(|listed| listed.allowed == peer.allowed)
    };
    Ok(is_other || device.peers.len() != peers.len() || !peers.iter().all(is_right))
}

async fn set(name: &str, router: &Path, changes: &[String]) -> Result<(), Error> {
    let mut arguments = vec!["set", name];
    arguments.extend(changes.iter().flat_map(|change| change.split(' ')));
    order("wg", &arguments, Some(router), "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::encode_key;

    #[test]
    fn only_peers_that_differ_are_written() {
        let key = |byte| encode_key(&[byte; 32]).parse::<PublicKey>().unwrap();
        let line = |n: u8, handshake: u64| {
            format!("{}\t(none)\t192.0.2.{n}:51871\t10.1.{n}.0/24,fd12:{n}::/64\t{handshake}\t0\t0\t25\n", key(n))
        };
        let dump = format!("{}\t{}\t51871\toff\n{}{}{}", key(9), key(1), line(2, 1000), line(3, 0), line(4, 0));
        let device = Device::parse(&dump);
        assert_eq!((device.key, device.port), (Some(key(1)), Some(51871)));
        let sessions = [(2, 1150), (2, 1300), (3, 100), (5, 100)].map(|(n, now)| device.has_session(&key(n), now));
        assert_eq!(sessions, [true, false, false, false]);

        let peer = |host: u8, n: u8| WantedPeer {
            endpoint: SocketAddrV4::new([192, 0, 2, host].into(), 51871),
            allowed: [format!("10.1.{n}.0/24"), format!("fd12:{n}::/64")].map(|range| range.parse().unwrap()).into(),
        };
        // The second has moved, the third has a new key.
        let wanted = [(key(2), peer(2, 2)), (key(3), peer(33, 3)), (key(5), peer(4, 4))].into();
        let added = "endpoint 192.0.2.4:51871 persistent-keepalive 25 allowed-ips 10.1.4.0/24,fd12:4::/64";
        assert_eq!(
            device.changes(&wanted),
            [
                format!("peer {} endpoint 192.0.2.33:51871", key(3)),
                format!("peer {} {added}", key(5)),
                format!("peer {} remove", key(4)),
            ]
        );
    }
}
