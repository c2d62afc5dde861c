//! The IPv6 part of a node's network, beside the IPv4 part that every node has.
//!
//! All addresses follow from the IPv4 ones: what has number 7 in the node's IPv4 range has number 7 in its IPv6 range.
//! Links between pods, routers and machines have link-local addresses, by which the routes lead.

use ipnet::{Ipv4Net, Ipv6Net};
use std::net::{Ipv4Addr, Ipv6Addr};

/// The addresses and ranges of a node that has IPv6.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ipv6 {
    /// The address of its router.
    pub router: Ipv6Addr,
    /// The host's end of the link between host and router.
    pub uplink: Ipv6Addr,
    /// The range of its pods.
    pub pods: Ipv6Net,
    /// The range of all pods of the cluster.
    pub cluster_pods: Ipv6Net,
    /// The range of cluster IPs.
    pub services: Ipv6Net,
}

/// The IPv6 address that stands beside an IPv4 address: it has the same number in its range.
pub fn beside(address: Ipv4Addr, range: Ipv4Net, ipv6: Ipv6Net) -> Ipv6Addr {
    let number = address.to_bits().wrapping_sub(range.network().to_bits());
    Ipv6Addr::from_bits(ipv6.network().to_bits() | u128::from(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_address_reuses_the_ipv4_host_number() {
        let ipv6 = "fd12:3456:789a:3::/64".parse().unwrap();
        for (range, address, expected) in [
            ("10.244.3.0/24", [10, 244, 3, 7], "fd12:3456:789a:3::7"),
            ("10.244.3.0/24", [10, 244, 3, 254], "fd12:3456:789a:3::fe"),
            ("10.244.3.128/25", [10, 244, 3, 129], "fd12:3456:789a:3::1"),
            ("10.244.0.0/20", [10, 244, 3, 7], "fd12:3456:789a:3::307"),
        ] {
            assert_eq!(beside(address.into(), range.parse().unwrap(), ipv6).to_string(), expected, "{range}");
        }
    }
}
