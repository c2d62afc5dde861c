//! Names and numbers that belong to one node of one cluster. All come from one hash, so that other nodes know them
//! without being told, and several nodes and clusters can share a machine. That includes the MAC address and the VNI,
//! so VXLAN needs no address learning.
//!
//! In a dual-stack cluster, a pod has the same host number in both families: 10.244.3.20 is fd12:3456:789a:3::14 on a
//! node with the range fd12:3456:789a:3::/64. On the link to the machine, the router has ::1 and the machine ::fe. As
//! gateways, fe80::1 is the router and fe80::2 the other end of a link. The gateway to another machine is fe80:: with
//! the IPv4 address of that node's router.

use sha2::{Digest, Sha256};
use std::fmt::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// The router's end of the uplink.
pub(crate) const UPLINK: &str = "up0";
/// The VXLAN device in the router.
pub(super) const VXLAN: &str = "bqvx";
/// The WireGuard link in the router.
pub(super) const WIREGUARD: &str = "bqwg";
/// The table in the router.
pub(super) const TABLE: &str = "barque";

/// What a node's router is called, and what its VXLAN device is known by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Names {
    /// The network namespace below `/run/netns`, also the table in the host's namespace and the comment of its rules.
    pub namespace: String,
    /// The host's end of the uplink.
    pub uplink: String,
    /// The MAC address of the VXLAN device.
    pub mac: String,
    /// The VXLAN network identifier by which others send to this node.
    pub vni: u32,
    /// The metric of the host's routes to what several nodes on it can reach.
    pub metric: u32,
}

impl Names {
    pub fn new(cluster: &str, node: &str) -> Self {
        let hash = Sha256::digest(format!("{cluster}/{node}"));
        let id = hex(&hash[..5]);
        let mac = hash[5..10].iter().fold("02".to_owned(), |mut mac, byte| {
            // Writing to a string cannot fail.
            let _ = write!(mac, ":{byte:02x}");
            mac
        });
        Self {
            namespace: format!("barque-{id}"),
            uplink: format!("bq{id}"),
            mac,
            vni: u32::from_be_bytes([0, hash[10], hash[11], hash[12]]).max(1),
            metric: u32::from_be_bytes([0, hash[13], hash[14], hash[15]]) + 1024,
        }
    }

    /// The table for NetworkPolicies in the host's namespace.
    pub fn policy_table(&self) -> String {
        format!("{}-policy", self.namespace)
    }

    /// The tables for the former holders of floating addresses, in the host's namespace.
    pub fn former_holders_table(&self) -> String {
        format!("{}-former", self.namespace)
    }

    /// The file of the network namespace.
    pub fn path(&self) -> PathBuf {
        PathBuf::from("/run/netns").join(&self.namespace)
    }
}

/// The router's link to the pod at an address.
pub(crate) fn pod_link(address: Ipv4Addr) -> String {
    let [_, _, third, fourth] = address.octets();
    format!("p{third:02x}{fourth:02x}")
}

/// The pod's address by the router's link to it; `range` is an address of the same node.
pub(super) fn pod_address(link: &str, range: Ipv4Addr) -> Option<Ipv4Addr> {
    let digits = link.strip_prefix('p').filter(|digits| digits.len() == 4)?;
    let [third, fourth] = u16::from_str_radix(digits, 16).ok()?.to_be_bytes();
    let [first, second, ..] = range.octets();
    Some(Ipv4Addr::new(first, second, third, fourth))
}

/// Bytes as hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_names_are_unique_per_cluster_and_node_and_fit_the_limit() {
        let names = Names::new("c", "a");
        assert_eq!(names, Names::new("c", "a"));
        for other in [Names::new("c", "b"), Names::new("d", "a")] {
            assert!(names.namespace != other.namespace && names.mac != other.mac && names.vni != other.vni);
        }
        assert_eq!((names.uplink.len(), names.mac.len(), names.namespace.len()), (12, 17, 17));
    }

    #[test]
    fn interface_name_encodes_the_pod_address() {
        let address = Ipv4Addr::new(10, 1, 2, 254);
        assert_eq!(pod_link(address), "p02fe");
        assert_eq!(pod_address("p02fe", Ipv4Addr::new(10, 1, 2, 0)), Some(address));
        for other in ["lo", UPLINK, VXLAN, "p02f", "p02fe0", "pxxxx"] {
            assert_eq!(pod_address(other, address), None, "{other}");
        }
    }
}
