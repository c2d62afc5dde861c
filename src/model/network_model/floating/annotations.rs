//! The annotations by which an agent tells the leader what its node can announce.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

/// The node's addresses, with their prefixes, on the links where it can announce addresses. Absent if it cannot.
pub const NETWORKS: &str = "network.barque/networks";
/// The addresses of this node's records for which another host answers, each with that host's MAC address.
pub const CONFLICTS: &str = "network.barque/address-conflicts";
/// `true` while the agent is stopping, and waits for other nodes to take its addresses.
pub const STOPPING: &str = "network.barque/stopping";

/// Most entries that are read from one annotation.
const ENTRIES_MAX: usize = 256;
/// The length of a MAC address as text.
const MAC_LENGTH: usize = 17;

/// The value of [`NETWORKS`].
pub fn format_networks(networks: &[IpNet]) -> String {
    networks.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",")
}

/// Reads [`NETWORKS`], skipping malformed entries.
pub fn parse_networks(text: &str) -> Vec<IpNet> {
    text.split(',').take(ENTRIES_MAX).filter_map(|entry| entry.trim().parse().ok()).collect()
}

/// The value of [`CONFLICTS`].
pub fn format_conflicts(conflicts: &BTreeMap<IpAddr, String>) -> String {
    conflicts.iter().map(|(address, mac)| format!("{address}={mac}")).collect::<Vec<_>>().join(",")
}

/// Reads [`CONFLICTS`], skipping malformed entries.
pub fn parse_conflicts(text: &str) -> BTreeMap<IpAddr, String> {
    let read = |entry: &str| {
        let (address, mac) = entry.trim().split_once('=')?;
        Some((address.parse().ok()?, mac.chars().take(MAC_LENGTH).collect()))
    };
    text.split(',').take(ENTRIES_MAX).filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_round_trip_without_their_malformed_entries() {
        let networks = parse_networks("192.168.1.11/24, nonsense,,fd00::11/64,10.0.0.1");
        assert_eq!(format_networks(&networks), "192.168.1.11/24,fd00::11/64");
        let conflicts = parse_conflicts("fd00::5=02:00:00:00:00:01,x=y,10.0.0.1,10.0.0.2=02:00:00:00:00:02 and more");
        assert_eq!(format_conflicts(&conflicts), "10.0.0.2=02:00:00:00:00:02,fd00::5=02:00:00:00:00:01");
    }
}
