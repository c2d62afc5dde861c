//! Which addresses from objects a master may dial: none that may belong to the cluster itself. Pure.
//!
//! Stricter than upstream's `IsProxyableIP` in pkg/proxy/util: a user who may write EndpointSlices must not reach,
//! through a master, addresses that only masters can reach.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Metadata services of clouds beside the link-local addresses: AWS, Alibaba, Azure, Oracle.
const METADATA: [IpAddr; 4] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

/// Whether an address that stands in an object may be dialed; `masters` are the URLs of their APIs.
pub fn may_be_dialed(address: IpAddr, masters: &[String]) -> bool {
    let address = plain(address);
    let special = match address {
        IpAddr::V4(v4) => {
            v4.is_loopback() || v4.is_link_local() || v4.is_multicast() || v4.is_broadcast() || v4.octets()[0] == 0
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unicast_link_local() || v6.is_multicast() || v6.is_unspecified(),
    };
    !special && !METADATA.contains(&address) && !masters.iter().any(|url| host(url) == Some(address))
}

/// The IPv4 address that an IPv6 one only wraps, mapped or for a translator (RFC 6052); any other as it is.
fn plain(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if v6.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            let [.., a, b, c, d] = v6.octets();
            IpAddr::V4(Ipv4Addr::new(a, b, c, d))
        }
        other => other,
    }
}

/// The address in a URL; `None` where it has a name.
fn host(url: &str) -> Option<IpAddr> {
    let url: http::Uri = url.parse().ok()?;
    url.host()?.trim_matches(['[', ']']).parse().ok().map(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_and_reserved_addresses_are_not_dialed() {
        let masters = ["https://10.0.0.1:6443", "https://[fd00::1]:6443", "https://m3:6443"].map(str::to_owned);
        let may = |text: &str| may_be_dialed(text.parse().unwrap(), &masters);
        for refused in [
            "127.0.0.1",
            "127.8.9.1",
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "224.0.0.1",
            "255.255.255.255",
            "100.100.100.200",
            "10.0.0.1",
            "::",
            "::1",
            "fe80::1",
            "ff02::1",
            "fd00:ec2::254",
            "fd00::1",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
            "::ffff:10.0.0.1",
            "64:ff9b::a9fe:a9fe",
            "64:ff9b::10.0.0.1",
        ] {
            assert!(!may(refused), "{refused}");
        }
        for allowed in ["10.0.0.2", "192.168.1.1", "8.8.8.8", "fd00::2", "2001:db8::1", "::ffff:10.0.0.2"] {
            assert!(may(allowed), "{allowed}");
        }
    }
}
