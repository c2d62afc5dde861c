//! Netlink requests and their replies, as bytes.

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::{NLMSG_DONE, NLMSG_ERROR};
use std::io;

/// The length of a message's header.
pub(super) const HEADER: usize = 16;
/// How often a dump is tried that concurrent changes interrupt.
const DUMP_ATTEMPTS: usize = 50;

/// A socket of this thread's network namespace for one of netlink's protocols.
pub(super) fn open(protocol: i32) -> io::Result<Socket> {
    let socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    socket.connect(&SocketAddr::new(0, 0))?;
    Ok(socket)
}

/// Sends a request with one reply, and returns the reply's payload.
pub(super) fn ask(socket: &Socket, kind: u16, payload: &[u8]) -> io::Result<Vec<u8>> {
    send(socket, kind, NLM_F_REQUEST, payload)?;
    receive(socket)
}

/// Sends a request and waits for its acknowledgement.
pub(super) fn order(socket: &Socket, kind: u16, payload: &[u8]) -> io::Result<()> {
    order_with(socket, kind, 0, payload)
}

/// The same with further flags, such as `NLM_F_CREATE`.
pub(super) fn order_with(socket: &Socket, kind: u16, flags: u16, payload: &[u8]) -> io::Result<()> {
    send(socket, kind, NLM_F_REQUEST | NLM_F_ACK | flags, payload)?;
    receive(socket).map(drop)
}

/// Dumps a table of the kernel. Entries that `decode` rejects are skipped. An interrupted dump may lack entries, so it
/// is repeated.
pub(super) fn dump<T>(
    socket: &Socket,
    kind: u16,
    payload: &[u8],
    decode: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    for _ in 0..DUMP_ATTEMPTS {
        send(socket, kind, NLM_F_REQUEST | NLM_F_DUMP, payload)?;
        let (mut entries, mut interrupted, mut done) = (Vec::new(), false, false);
        while !done {
            let (datagram, _) = socket.recv_from_full()?;
            let mut rest = datagram.as_slice();
            while !rest.is_empty() {
                let message = checked(rest)?;
                interrupted |= message.flags() & NLM_F_DUMP_INTR != 0;
                match message.message_type().into() {
                    NLMSG_DONE => done = true,
                    _ => entries.extend(decode(message.payload())),
                }
                rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
            }
        }
        if !interrupted {
            return Ok(entries);
        }
    }
    Err(io::Error::other(format!("concurrent changes interrupted {DUMP_ATTEMPTS} dumps in a row")))
}

fn send(socket: &Socket, kind: u16, flags: u16, payload: &[u8]) -> io::Result<()> {
    let length = u32::try_from(HEADER + payload.len()).map_err(io::Error::other)?;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    // Sequence number and port id: a socket has one request in flight.
    message.extend([0; 8]);
    message.extend(payload);
    socket.send(&message, 0).map(drop)
}

fn receive(socket: &Socket) -> io::Result<Vec<u8>> {
    let (datagram, _) = socket.recv_from_full()?;
    Ok(checked(&datagram)?.payload().to_vec())
}

/// The first message of a datagram, or the error that it reports.
fn checked(bytes: &[u8]) -> io::Result<NetlinkBuffer<&[u8]>> {
    let message = NetlinkBuffer::new(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("malformed netlink reply: {error}")))?;
    match (message.message_type().into(), message.payload().first_chunk().map(|code| i32::from_ne_bytes(*code))) {
        (NLMSG_ERROR | NLMSG_DONE, Some(code)) if code < 0 => Err(io::Error::from_raw_os_error(-code)),
        _ => Ok(message),
    }
}

/// The type of a message.
pub(super) fn kind_of(message: &[u8]) -> Option<u16> {
    message.get(4..)?.first_chunk().map(|kind| u16::from_ne_bytes(*kind))
}
