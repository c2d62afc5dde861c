//! The annotation by which a node tells the others which ports of Services belong to programs of its machine.
//!
//! Every node forwards a load balancer's addresses itself, except the `InternalIP`s of other nodes. Without the
//! annotation, a connection from one node to the SSH port at another's public address would end in a pod.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::view::Protocol;

/// Its key. The value is a list such as `203.0.113.7:22/tcp,[2001:db8::7]:53/udp`.
pub const ANNOTATION: &str = "network.barque/ports-in-use";
/// The most entries of one node.
const ENTRIES_MAX: usize = 256;

/// The annotation of a Node without `portAddresses` that lists its machine's other addresses, for `barque upgrade check`.
pub const UNPUBLISHED_ADDRESSES: &str = "network.barque/unpublished-addresses";

/// An address, a protocol and a port.
pub type Socket = (IpAddr, Protocol, u16);

/// The annotation's value; `None` for no ports.
pub fn encode(sockets: &BTreeSet<Socket>) -> Option<String> {
    let entry = |(address, protocol, port): &Socket| format!("{}/{protocol}", SocketAddr::new(*address, *port));
    let entries: Vec<String> = sockets.iter().take(ENTRIES_MAX).map(entry).collect();
    (!entries.is_empty()).then(|| entries.join(","))
}

/// The valid entries of a value.
pub(crate) fn decode(value: &str) -> BTreeSet<Socket> {
    let entries = value.split(',').take(ENTRIES_MAX).filter_map(|entry| {
        let (socket, name) = entry.split_once('/')?;
        let protocol = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|one| one.as_str() == name)?;
        let socket: SocketAddr = socket.parse().ok()?;
        Some((socket.ip(), protocol, socket.port()))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_entries_round_trip_and_others_are_skipped() {
        let valid = "203.0.113.7:22/tcp,203.0.113.7:9/sctp,[2001:db8::7]:53/udp";
        assert_eq!(encode(&decode(&format!("x,192.0.2.1:1/icmp,{valid},192.0.2.1/tcp"))).as_deref(), Some(valid));
        assert_eq!(encode(&decode("")), None);
    }
}
