//! The ports at which programs listen: those of this machine, which host ports and node ports must not take away, and those
//! of a pod.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;

use network_model::ports_in_use::Socket;
use network_model::view::Protocol;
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

/// Where programs of this machine listen.
pub(crate) fn of_machine() -> io::Result<BTreeSet<Socket>> {
    let mut all = sctp_endpoints(&read_table("/proc/net/sctp/eps")?);
    for (path, protocol, state) in TABLES {
        let table = read_table(path)?;
        all.extend(sockets(&table, state).map(|socket| (socket.ip(), protocol, socket.port())));
    }
    Ok(all)
}

/// The inodes of the machine's TCP or UDP sockets that listen at a port, except on loopback.
pub(crate) fn inodes(protocol: Protocol, port: u16) -> io::Result<BTreeSet<u64>> {
    let mut all = BTreeSet::new();
    for (path, _, state) in TABLES.into_iter().filter(|(_, other, _)| *other == protocol) {
        let table = read_table(path)?;
        let is_wanted = |socket: SocketAddr| socket.port() == port && !socket.ip().is_loopback();
        let lines = table.lines().filter(|line| socket(line, state).is_some_and(is_wanted));
        all.extend(lines.filter_map(|line| line.split_whitespace().nth(9)?.parse::<u64>().ok()));
    }
    Ok(all)
}

/// The addresses at which programs of a pod accept packets of a protocol; `None` if they cannot be read.
pub(crate) async fn of_pod(namespace: &Path, protocol: Protocol) -> Option<Vec<SocketAddr>> {
    let (ipv4, ipv6, state) = if protocol == Protocol::Udp { ("udp", "udp6", "07") } else { ("tcp", "tcp6", LISTEN) };
    let ipv4 = socket_table(namespace, ipv4).await.ok()?;
    // A kernel without IPv6 has no such table.
    let ipv6 = socket_table(namespace, ipv6).await.unwrap_or_default();
    let all: BTreeSet<SocketAddr> = sockets(&ipv4, state).chain(sockets(&ipv6, state)).collect();
    Some(all.into_iter().take(LISTENERS_MAX).collect())
}

/// A kernel without IPv6 or SCTP lacks their tables.
fn read_table(path: &str) -> io::Result<String> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        outcome => outcome,
    }
}

/// The table of SCTP lists only endpoints that listen, each with all its addresses.
fn sctp_endpoints(table: &str) -> BTreeSet<Socket> {
    let endpoints = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let port: u16 = fields.nth(5)?.parse().ok()?;
        let addresses = fields.filter_map(|field| field.parse::<IpAddr>().ok());
        Some(addresses.map(move |address| (address.to_canonical(), Protocol::Sctp, port)))
    });
    endpoints.flatten().collect()
}

/// The local addresses of the sockets in this state.
fn sockets<'a>(table: &'a str, wanted: &'a str) -> impl Iterator<Item = SocketAddr> {
    table.lines().filter_map(move |line| socket(line, wanted))
}

fn socket(line: &str, wanted: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace().skip(1);
    let (address, port) = fields.next()?.split_once(':')?;
    fields.nth(1).filter(|state| *state == wanted)?;
    Some(SocketAddr::new(parse_address(address)?, u16::from_str_radix(port, 16).ok()?))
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
        let (all, here) = (of_machine().unwrap(), IpAddr::from([127, 0, 0, 1]));
        assert!(all.contains(&(here, Protocol::Tcp, tcp)) && all.contains(&(here, Protocol::Udp, udp)), "{all:?}");
    }

    #[test]
    fn sctp_endpoints_are_read_with_all_their_addresses() {
        let table = " ENDPT SOCK STY SST HBKT LPORT UID INODE LADDRS\n\
            0 0 2 10 9 2905 0 4711 0.0.0.0 \n\
            0 0 0 10 7 3868 0 4712 192.0.2.1 fd00:0000:0000:0000:0000:0000:0000:0007 \n";
        let found = network_model::ports_in_use::encode(&sctp_endpoints(table)).unwrap();
        assert_eq!(found, "0.0.0.0:2905/sctp,192.0.2.1:3868/sctp,[fd00::7]:3868/sctp");
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn only_listening_sockets_are_read_and_mapped_addresses_count_as_ipv4() {
        let table = "  sl  local_address rem_address   st\n\
            0: 00000000:0016 00000000:0000 0A 0\n\
            1: 0100007F:1F90 00000000:0000 0A 0\n\
            2: 00000000:0050 00000000:0000 01 0\n\
            3: 0000000000000000FFFF00000100007F:0051 0:0 0A 0\n\
            4: 000000FD000000000000000007000000:0052 0:0 0A 0\n";
        let found: Vec<String> = sockets(table, LISTEN).map(|socket| socket.to_string()).collect();
        assert_eq!(found, ["0.0.0.0:22", "127.0.0.1:8080", "127.0.0.1:81", "[fd00::7]:82"]);
    }
}
