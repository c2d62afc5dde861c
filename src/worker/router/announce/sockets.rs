//! The packet sockets of one IP family on one link.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::task::{Context, Poll};

use nix::libc::{
    BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, PACKET_OTHERHOST, SKF_AD_IFINDEX, SKF_AD_OFF, SKF_AD_PKTTYPE,
};
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::net::UdpSocket;

use super::frames::{
    ADVERTISEMENT, ETHERTYPE_ARP, ETHERTYPE_CLAIMS, ETHERTYPE_IPV6, Frame, ICMPV6, SOLICITATION, solicited_node,
};
use super::links::Link;

const FRAME_MAX: usize = 1514;
/// The most frames that are read from a socket before timers get their turn.
const BATCH: usize = 64;
/// Offsets in an Ethernet frame with an IPv6 packet.
const NEXT_HEADER: u32 = 20;
const ICMP_TYPE: u32 = 54;

/// tokio's `UdpSocket` only calls `recv` here, so it fits any datagram socket; `AsyncFd` would need `unsafe`.
pub(super) struct Sockets {
    claims: UdpSocket,
    /// For ARP or neighbor discovery.
    discovery: UdpSocket,
    index: u32,
    /// For IPv6: the socket that has joined multicast groups, and the groups.
    groups: Option<(Socket, BTreeSet<Ipv6Addr>)>,
}

/// Why this process cannot announce addresses; `None` if it can.
pub fn missing() -> Option<String> {
    // With protocol 0 the socket receives nothing.
    Socket::new(Domain::PACKET, Type::RAW, None).err().map(|error| explain(&error))
}

/// The cause of a failure to open a packet socket, with the remedy.
pub(super) fn explain(error: &io::Error) -> String {
    format!("cannot open a packet socket: {error}; the process needs CAP_NET_RAW and the address family AF_PACKET")
}

impl Sockets {
    pub async fn open(link: &Link, ipv6: bool) -> io::Result<Self> {
        let (index, link) = (link.index(), link.clone());
        let ethertype = if ipv6 { ETHERTYPE_IPV6 } else { ETHERTYPE_ARP };
        // Binding a packet socket waits for an RCU grace period.
        let opening = base::spawn_blocking(move || (open(&link, ETHERTYPE_CLAIMS), open(&link, ethertype)));
        let (claims, discovery) = opening.await?;
        let groups = ipv6.then(|| Socket::new(Domain::IPV6, Type::DGRAM, None)).transpose()?;
        let groups = groups.map(|socket| (socket, BTreeSet::new()));
        let (claims, discovery) = (UdpSocket::from_std(claims?.into())?, UdpSocket::from_std(discovery?.into())?);
        Ok(Self { claims, discovery, index, groups })
    }

    /// Makes the network card and snooping switches deliver the solicitations for these addresses.
    pub fn subscribe(&mut self, addresses: impl Iterator<Item = IpAddr>) -> io::Result<()> {
        let Some((socket, joined)) = &mut self.groups else { return Ok(()) };
        let groups = addresses.filter_map(|address| match address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(solicited_node(address)),
        });
        let groups: BTreeSet<Ipv6Addr> = groups.collect();
        for group in &*joined - &groups {
            joined.remove(&group);
            socket.leave_multicast_v6(&group, self.index)?;
        }
        for group in &groups - &*joined {
            socket.join_multicast_v6(&group, self.index)?;
            joined.insert(group);
        }
        Ok(())
    }

    /// A frame that cannot be sent counts as lost: all of them are repeated.
    pub fn send(&self, frame: &Frame) {
        let socket = if frame.is_claims() { &self.claims } else { &self.discovery };
        if let Err(error) = SockRef::from(socket).send(&frame.encode()) {
            tracing::debug!(%error, "failed to send a frame for a floating address");
        }
    }

    /// The next frames; possibly none, if those that arrived were invalid.
    pub fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Vec<Frame>> {
        let (mut frames, mut buffer, mut is_ready) = (Vec::new(), [0; FRAME_MAX], false);
        for socket in [&self.claims, &self.discovery] {
            let Poll::Ready(Ok(())) = socket.poll_recv_ready(context) else { continue };
            is_ready = true;
            for _ in 0..BATCH {
                match socket.try_recv(&mut buffer) {
                    Ok(length) => frames.extend(Frame::decode(&buffer[..length])),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    // Reported once, when the link goes down.
                    Err(_) => {}
                }
            }
        }
        if is_ready { Poll::Ready(frames) } else { Poll::Pending }
    }
}

fn open(link: &Link, ethertype: u16) -> io::Result<Socket> {
    let protocol = Protocol::from(i32::from(ethertype.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
    socket.attach_filter(&filter(link.index(), ethertype))?;
    // The address names no protocol, so the socket keeps its own.
    nix::sys::socket::bind(socket.as_raw_fd(), &link.hardware)?;
    // Until now the socket received from all links.
    for _ in 0..BATCH {
        if Read::read(&mut &socket, &mut [0]).is_err() {
            break;
        }
    }
    Ok(socket)
}

/// A classic BPF program. It drops frames of the link's VLANs, frames for other hosts, and ordinary IPv6 traffic.
fn filter(index: u32, ethertype: u16) -> Vec<SockFilter> {
    let instruction = |code: u32, on_true, on_false, value| SockFilter::new(code as u16, on_true, on_false, value);
    let metadata = |field: i32| instruction(BPF_LD | BPF_ABS, 0, 0, (SKF_AD_OFF + field).cast_unsigned());
    let byte = |offset| instruction(BPF_LD | BPF_B | BPF_ABS, 0, 0, offset);
    let skip_if = |value, count| instruction(BPF_JMP | BPF_JEQ, count, 0, value);
    let skip_unless = |value| instruction(BPF_JMP | BPF_JEQ, 0, 1, value);
    let reject = || instruction(BPF_RET, 0, 0, 0);
    let mut program = vec![metadata(SKF_AD_IFINDEX), skip_if(index, 1), reject()];
    program.extend([metadata(SKF_AD_PKTTYPE), skip_unless(PACKET_OTHERHOST.into()), reject()]);
    if ethertype == ETHERTYPE_IPV6 {
        program.extend([byte(NEXT_HEADER), skip_if(ICMPV6.into(), 1), reject()]);
        program.extend([byte(ICMP_TYPE), skip_if(SOLICITATION.into(), 2), skip_if(ADVERTISEMENT.into(), 1), reject()]);
    }
    program.push(instruction(BPF_RET, 0, 0, FRAME_MAX as u32));
    program
}
