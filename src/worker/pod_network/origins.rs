//! Queries between routers: did a client open this connection to the pod's address, or to a Service? Only the router of
//! the client's node knows, because it translates Service addresses.
//!
//! A query is a tag and the connection's two socket addresses. Its reply has the same length, with the result as its tag.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::{Arc, OnceLock};

use network_model::view::View;
use router::kernel::Connection;

use crate::context::Context;
use crate::{Routed, echo, probe};

/// The UDP port. It is the number of the Identification Protocol (RFC 1413), which also describes connections.
const PORT: u16 = 113;
const QUERY: Tag = *b"origin?\n";
const DIRECT: Tag = *b"direct!\n";
const OTHER: Tag = *b"other!!\n";
/// Longer than a query, so that a longer packet is not truncated into one.
const BUFFER_BYTES: usize = 32;

type Tag = [u8; 8];

/// Answers queries at `address`, the router's own. Only the router of a connection's server gets a reply.
pub(crate) async fn serve(context: Arc<Context>, routed: Arc<Routed>, address: Ipv4Addr) {
    let socket = echo::bind(&routed, SocketAddrV4::new(address, PORT)).await;
    let (mut packet, mut pause) = ([0; BUFFER_BYTES], echo::backoff());
    loop {
        let Ok((length, SocketAddr::V4(from))) = socket.recv_from(&mut packet).await else {
            pause.wait().await;
            continue;
        };
        pause.reset();
        let Some((QUERY, connection)) = decode(&packet[..length]) else { continue };
        if router_of(&context.network.view().unwrap_or_default(), *connection.server.ip()) != Some(*from.ip()) {
            continue;
        }
        match routed.router.is_direct(connection).await {
            Ok(is_direct) => {
                // The query is repeated if the reply is lost.
                let _ = socket.send_to(&encode(if is_direct { DIRECT } else { OTHER }, connection), from).await;
            }
            Err(error) => tracing::debug!(%from, %error, "failed to answer connection origin query"),
        }
    }
}

/// Asks `router` from `own`, this node's router. `None` without a reply: that node's agent is down, or too old.
pub(crate) async fn is_direct(
    routed: &Routed,
    own: Ipv4Addr,
    router: Ipv4Addr,
    connection: Connection,
) -> Option<bool> {
    let socket = routed.router.bind(SocketAddrV4::new(own, 0)).await.ok()?;
    socket.connect(SocketAddrV4::new(router, PORT)).await.ok()?;
    let result = OnceLock::new();
    let is_reply = |packet: &[u8]| reply(packet, connection).is_some_and(|is_direct| result.set(is_direct).is_ok());
    probe::ask(&socket, &encode(QUERY, connection), is_reply).await;
    result.into_inner()
}

/// The router of the node whose pod CIDR contains `address`.
pub(crate) fn router_of(view: &View, address: Ipv4Addr) -> Option<Ipv4Addr> {
    view.nodes.values().filter_map(|node| node.ipv4_range()).find(|range| range.contains(&address))?.hosts().next()
}

/// The result in a reply about `connection`; `None` for any other packet.
fn reply(packet: &[u8], connection: Connection) -> Option<bool> {
    match decode(packet).filter(|(_, about)| *about == connection)? {
        (DIRECT, _) => Some(true),
        (OTHER, _) => Some(false),
        _ => None,
    }
}

fn encode(tag: Tag, connection: Connection) -> Vec<u8> {
    let mut packet = tag.to_vec();
    for socket in [connection.client, connection.server] {
        packet.extend(socket.ip().octets());
        packet.extend(socket.port().to_be_bytes());
    }
    packet
}

fn decode(packet: &[u8]) -> Option<(Tag, Connection)> {
    let socket = |[a, b, c, d, high, low]: [u8; 6]| {
        SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([high, low]))
    };
    let (tag, rest) = packet.split_first_chunk::<8>()?;
    let (client, server) = rest.split_first_chunk::<6>()?;
    Some((*tag, Connection { client: socket(*client), server: socket(server.try_into().ok()?) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_reply_about_the_same_connection_is_accepted() {
        let socket = |text: &str| text.parse().unwrap();
        let connection = Connection { client: socket("10.1.2.7:40000"), server: socket("10.1.1.9:8080") };
        let (query, direct) = (encode(QUERY, connection), encode(DIRECT, connection));
        assert_eq!(decode(&query), Some((QUERY, connection)));
        assert_eq!(reply(&direct, connection), Some(true));
        assert_eq!(reply(&encode(OTHER, connection), connection), Some(false));
        let another = encode(DIRECT, Connection { client: socket("10.1.2.7:40001"), ..connection });
        let longer = [&direct[..], &[0]].concat();
        for packet in [&query[..], &another, &longer, &direct[..direct.len() - 1], &[]] {
            assert_eq!(reply(packet, connection), None, "{packet:?}");
        }
    }
}
