//! Tells from the kernel's table of TCP connections whether a replica's packets reach the other node.
//!
//! A *replica* is one of the two copies of a volume, and the kernel's DRBD sends each write to the other copy, its
//! *peer*. The task that drives a replica calls this file when DRBD waits for its peer without any traffic. If TCP
//! retransmits, the link is broken, and the task disconnects. Otherwise the peer receives the packets but its disk is
//! slow, and DRBD's own timeout applies.

use std::fs;
use std::net::SocketAddr;

use crate::drbd::Addresses;

/// After this many retransmissions of one packet, the link counts as broken. They take at least 1.4 s.
const RETRANSMISSIONS_MIN: u32 = 3;
/// The state of an established connection in the table.
const ESTABLISHED: &str = "01";

/// Whether TCP keeps retransmitting on a connection between the two replicas that listen at these addresses. Blocks.
pub(super) fn is_retransmitting(addresses: Addresses) -> bool {
    let [local, _] = addresses;
    let path = if local.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
    fs::read_to_string(path).is_ok_and(|table| retransmissions(&table, addresses) >= RETRANSMISSIONS_MIN)
}

/// Returns the highest count of retransmissions among the established connections between the two replicas.
fn retransmissions(table: &str, [local, peer]: Addresses) -> u32 {
    let mut highest = 0;
    for line in table.lines() {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [_slot, local_end, remote_end, state, _queues, _timer, count, ..] = columns[..] else { continue };
        if state != ESTABLISHED {
            continue;
        }
        // Either node may have opened the connection, from an arbitrary port.
        let was_accepted = local_end == table_address(local) && remote_end.starts_with(&table_host(peer));
        let was_opened = remote_end == table_address(peer);
        if was_accepted || was_opened {
            highest = highest.max(u32::from_str_radix(count, 16).unwrap_or(0));
        }
    }
    highest
}

/// Formats an address as the table does, such as `0100007F:1E78` for 127.0.0.1:7800.
fn table_address(address: SocketAddr) -> String {
    format!("{}{:04X}", table_host(address), address.port())
}

/// Formats the part of [`table_address`] up to the colon. The kernel prints 32-bit words in the machine's byte order.
fn table_host(address: SocketAddr) -> String {
    let bytes = match address {
        SocketAddr::V4(address) => address.ip().octets().to_vec(),
        SocketAddr::V6(address) => address.ip().octets().to_vec(),
    };
    let mut host = String::new();
    for word in bytes.as_chunks::<4>().0 {
        host += &format!("{:08X}", u32::from_ne_bytes(*word));
    }
    host + ":"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_table_shows_the_connections_of_one_replica() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let own = listener.local_addr().unwrap();
        let _client = std::net::TcpStream::connect(own).unwrap();
        let table = fs::read_to_string("/proc/net/tcp").unwrap();
        let stalled = table.replace(" 00:00000000 00000000 ", " 01:00000020 0000000A ");
        let other: SocketAddr = "127.0.0.1:1".parse().unwrap();
        assert_eq!(retransmissions(&stalled, [own, other]), 10, "accepted");
        assert_eq!(retransmissions(&stalled, [other, own]), 10, "opened");
        assert_eq!(retransmissions(&stalled, [other, other]), 0, "of another replica");
        assert!(!is_retransmitting([own, other]));
    }
}
