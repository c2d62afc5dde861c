//! The ports at which programs listen: those of this machine, which host ports and node ports must not take away, and those
//! of a pod.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use router::Protocol;
use router::kernel::socket_table;

/// The state of a TCP socket that accepts connections.
const LISTEN: &str = "0A";
/// The most listeners that are reported for a pod.
const LISTENERS_MAX: usize = 256;

/// The kernel's tables of sockets, with the state of those that wait for packets from anybody.
const TABLES: [(&str, Protocol, &str); 4] = [
    ("/proc/net/tcp", Protocol::Tcp, LISTEN),
    ("/proc/net/tcp6", Protocol::Tcp, LISTEN),
    ("/proc/net/udp", Protocol::Udp, "07"),
    ("/proc/net/udp6", Protocol::Udp, "07"),
];

/// The ports at which something listens at one of the node's addresses, or at all addresses.
pub(crate) fn busy(hosts: &[Ipv4Addr], ipv6: Option<Ipv6Addr>) -> BTreeSet<(Protocol, u16)> {
    let hosts: Vec<IpAddr> = hosts.iter().copied().map(IpAddr::V4).chain(ipv6.map(IpAddr::V6)).collect();
    let mut busy = BTreeSet::new();
    for (path, protocol, state) in TABLES {
        let table = std::fs::read_to_string(path).unwrap_or_default();
        busy.extend(ports(&table, state, &hosts).map(|port| (protocol, port)));
    }
    busy
}

/// The addresses at which programs of a pod accept TCP connections; `None` if they cannot be read.
pub(crate) async fn of_pod(namespace: &Path) -> Option<Vec<SocketAddr>> {
    let ipv4 = socket_table(namespace, "tcp").await.ok()?;
    // A kernel without IPv6 has no such table.
    let ipv6 = socket_table(namespace, "tcp6").await.unwrap_or_default();
    let all: BTreeSet<SocketAddr> = sockets(&ipv4, LISTEN).chain(sockets(&ipv6, LISTEN)).collect();
    Some(all.into_iter().take(LISTENERS_MAX).collect())
}

/// The ports in a table of sockets whose address is one of `hosts` or stands for all.
fn ports<'a>(table: &'a str, wanted: &'a str, hosts: &'a [IpAddr]) -> impl Iterator<Item = u16> {
    let sockets = sockets(table, wanted).filter(|one| one.ip().is_unspecified() || hosts.contains(&one.ip()));
    sockets.map(|socket| socket.port())
}

/// The local addresses of the sockets in this state.
fn sockets<'a>(table: &'a str, wanted: &'a str) -> impl Iterator<Item = SocketAddr> {
    table.lines().skip(1).filter_map(move |line| {
        let mut fields = line.split_whitespace().skip(1);
        let (address, port) = fields.next()?.split_once(':')?;
        fields.nth(1).filter(|state| *state == wanted)?;
        Some(SocketAddr::new(parse_address(address)?, u16::from_str_radix(port, 16).ok()?))
    })
}

/// The kernel writes words of four bytes in its own order.
fn parse_address(address: &str) -> Option<IpAddr> {
    let words =
        address.as_bytes().chunks(8).map(|digits| u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok());
    let bytes = words.map(|word| word.map(u32::to_ne_bytes)).collect::<Option<Vec<[u8; 4]>>>()?.concat();
    match (<[u8; 4]>::try_from(&*bytes), <[u8; 16]>::try_from(&*bytes)) {
        (Ok(bytes), _) => Some(IpAddr::from(bytes)),
        // Some stand for IPv4.
        (_, Ok(bytes)) => Some(Ipv6Addr::from(bytes).to_canonical()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn bound_tcp_and_udp_ports_are_reported_as_busy_on_their_address() {
        let (tcp, udp) = (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
        let (tcp, udp) = (tcp.local_addr().unwrap().port(), udp.local_addr().unwrap().port());
        let here = busy(&[Ipv4Addr::LOCALHOST], None);
        assert!(here.contains(&(Protocol::Tcp, tcp)) && here.contains(&(Protocol::Udp, udp)), "{tcp} {udp} {here:?}");
        let elsewhere = busy(&[Ipv4Addr::new(192, 0, 2, 1)], None);
        assert!(!elsewhere.contains(&(Protocol::Tcp, tcp)), "another address of this machine");
    }

    #[test]
    fn only_wildcard_or_matching_address_listeners_count() {
        let table = "  sl  local_address rem_address   st\n\
            0: 00000000:0016 00000000:0000 0A 0\n\
            1: 0100007F:1F90 00000000:0000 0A 0\n\
            2: 00000000:0050 00000000:0000 01 0\n\
            3: 0000000000000000FFFF00000100007F:0051 0:0 0A 0\n\
            4: 000000FD000000000000000007000000:0052 0:0 0A 0\n";
        let found = |hosts: &[IpAddr]| ports(table, "0A", hosts).collect::<Vec<_>>();
        assert_eq!(found(&[]), [22]);
        if cfg!(target_endian = "little") {
            assert_eq!(found(&[Ipv4Addr::LOCALHOST.into()]), [22, 8080, 81]);
            assert_eq!(found(&["fd00::7".parse().unwrap()]), [22, 82]);
        }
    }
}
