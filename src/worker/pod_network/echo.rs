//! Packets by which nodes find out whether they reach each other. Each router answers them at its own address.
//!
//! An answer has the length of its question, and differs from it in the first bytes: two routers cannot keep each other
//! busy, and a forged sender gets no more than was sent. Only addresses of pods and routers are answered. An answer
//! also contains the revision of the EndpointSlices that the node's rules follow.

use crate::{Routed, probe};
use base::Backoff;
use network_model::findings::{PeerFindings, Probe};
use nix::sys::socket::{getsockopt, sockopt};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;

/// The UDP port, which is that of the echo protocol (RFC 862).
pub(crate) const PORT: u16 = 7;
const QUESTION: [u8; 8] = *b"barque?\n";
const ANSWER: [u8; 8] = *b"barque!\n";
/// The length of a small packet's content.
pub(crate) const SMALL: usize = 32;
/// Where an answer has the revision, behind the mark of its question.
const REVISION: Range<usize> = 16..24;
/// The headers of IPv4 and UDP.
const HEADERS: usize = 28;
const PACKET_BYTES_MAX: usize = 65_535;
/// The pause after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

/// Answers at `address`, the router's own. `applied` is the revision of the EndpointSlices that its rules follow.
pub(crate) async fn serve(routed: Arc<Routed>, address: Ipv4Addr, applied: watch::Receiver<u64>) {
    let address = SocketAddrV4::new(address, PORT);
    let (socket, mut pause) = (bind(&routed, address).await, backoff());
    let mut packet = vec![0; PACKET_BYTES_MAX];
    loop {
        let (length, from) = match socket.recv_from(&mut packet).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%address, %error, "failed to receive probe packet");
                pause.wait().await;
                continue;
            }
        };
        pause.reset();
        let revision = *applied.borrow();
        if let SocketAddr::V4(sender) = from
            && routed.settings.cluster.pods.contains(sender.ip())
            && answer(&mut packet[..length], revision)
        {
            // A lost answer is asked for again.
            let _ = socket.send_to(&packet[..length], from).await;
        }
    }
}

/// Binds a port of the router, retrying until it succeeds.
pub(crate) async fn bind(routed: &Routed, address: SocketAddrV4) -> UdpSocket {
    let mut pause = backoff();
    loop {
        match routed.router.bind(address).await {
            Ok(socket) => return socket,
            Err(error) => {
                tracing::warn!(%address, %error, "failed to bind port for queries of other nodes, retrying");
                pause.wait().await;
            }
        }
    }
}

/// The pauses after failures of a socket.
pub(crate) fn backoff() -> Backoff {
    Backoff::doubling(PAUSE.0, PAUSE.1)
}

/// Asks the router of another node.
pub(crate) async fn ask(routed: Arc<Routed>, own: Ipv4Addr, node: String, router: Ipv4Addr) -> PeerFindings {
    let failed = |node, small| PeerFindings { node, small, full: None, full_bytes: 0 };
    let socket = match routed.router.bind(SocketAddrV4::new(own, 0)).await {
        Ok(socket) => socket,
        Err(error) => return failed(node, Probe::Failed(error.to_string())),
    };
    if let Err(error) = socket.connect(SocketAddrV4::new(router, PORT)).await {
        return failed(node, probe::failure(&error));
    }
    let small = send(&socket, SMALL).await;
    if !matches!(small, Probe::Micros(_)) {
        return failed(node, small);
    }
    match mtu(&socket) {
        Ok(mtu) => {
            let full = send(&socket, mtu.saturating_sub(HEADERS).max(SMALL)).await;
            PeerFindings { node, small, full: Some(full), full_bytes: mtu }
        }
        Err(error) => PeerFindings { full: Some(probe::failure(&error)), ..failed(node, small) },
    }
}

/// Sends a question of this length.
async fn send(socket: &UdpSocket, length: usize) -> Probe {
    let question = question(length, base::random::bytes());
    probe::ask(socket, &question, |packet| is_answer(packet, &question)).await
}

/// The largest packet that the kernel sends this way in one piece.
fn mtu(socket: &UdpSocket) -> io::Result<usize> {
    let mtu = getsockopt(socket, sockopt::IpMtu)?;
    usize::try_from(mtu).map_err(io::Error::other)
}

/// A question of this length, or a little longer, with a mark by which its answers are known.
pub(crate) fn question(length: usize, mark: [u8; 8]) -> Vec<u8> {
    let mut packet = [QUESTION, mark].concat();
    packet.resize(length.max(packet.len()), 0);
    packet
}

/// Turns a question into its answer. Returns false for anything else.
fn answer(packet: &mut [u8], revision: u64) -> bool {
    match packet.first_chunk_mut::<8>() {
        Some(head) if *head == QUESTION => {
            *head = ANSWER;
            if let Some(place) = packet.get_mut(REVISION) {
                place.copy_from_slice(&revision.to_be_bytes());
            }
            true
        }
        _ => false,
    }
}

fn is_answer(packet: &[u8], question: &[u8]) -> bool {
    let (mark, rest) = (ANSWER.len()..REVISION.start, REVISION.end);
    packet.len() == question.len()
        && packet.starts_with(&ANSWER)
        && packet.get(mark.clone()) == question.get(mark)
        && packet.get(rest..) == question.get(rest..)
}

/// The revision in an answer to `question`; `None` for any other packet.
pub(crate) fn revision(packet: &[u8], question: &[u8]) -> Option<u64> {
    let bytes = packet.get(REVISION).filter(|_| is_answer(packet, question))?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_echo_requests_get_a_reply_and_it_has_the_same_length() {
        for length in [0, SMALL, 1422] {
            let asked = question(length, *b"12345678");
            let mut packet = asked.clone();
            assert!(answer(&mut packet, 77) && is_answer(&packet, &asked) && packet.len() == asked.len());
            assert_eq!(revision(&packet, &asked), (length >= SMALL).then_some(77));
            assert!(!answer(&mut packet, 77), "an answer to an answer would go back and forth for ever");
            assert!(!is_answer(&packet, &question(length, *b"87654321")), "that of another question");
            assert!(!is_answer(&packet[..packet.len() - 1], &asked), "cut off");
        }
        for other in [&b""[..], b"barque", b"hello, world"] {
            assert!(!answer(&mut other.to_vec(), 77));
        }
    }
}
