//! Ethernet frames: ARP (RFC 826, RFC 5227), neighbor discovery (RFC 4861), and the claims that holders exchange.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) const ETHERTYPE_ARP: u16 = 0x0806;
pub(super) const ETHERTYPE_IPV6: u16 = 0x86dd;
/// IEEE 802's first EtherType for local use.
pub(super) const ETHERTYPE_CLAIMS: u16 = 0x88b5;
/// The most claims in a frame, which then fits every link that can carry IPv6.
pub(super) const CLAIMS_MAX: usize = 48;
pub(super) const ICMPV6: u8 = 58;
pub(super) const SOLICITATION: u8 = 135;
pub(super) const ADVERTISEMENT: u8 = 136;

const FRAME_MIN: usize = 60;
/// Hardware type Ethernet, protocol type IPv4, and the lengths of their addresses.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REQUEST: u16 = 1;
const ARP_REPLY: u16 = 2;
/// Proves that no router has forwarded the packet.
const HOP_LIMIT: u8 = 255;
const FLAG_SOLICITED: u8 = 0x40;
const FLAG_OVERRIDE: u8 = 0x20;
const OPTION_SOURCE_MAC: u8 = 1;
const OPTION_TARGET_MAC: u8 = 2;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Other protocols share the EtherType. The last byte is the version; later versions may append data.
const CLAIMS_MAGIC: [u8; 7] = *b"barque\x01";

/// An Ethernet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    const BROADCAST: Self = Self([0xff; 6]);

    fn of_group(group: Ipv6Addr) -> Self {
        let [.., a, b, c, d] = group.octets();
        Self([0x33, 0x33, a, b, c, d])
    }

    fn is_unicast(self) -> bool {
        self.0[0] & 1 == 0
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, f] = self.0;
        write!(out, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{f:02x}")
    }
}

/// A decoded frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub source: Mac,
    pub destination: Mac,
    pub message: Message,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    /// An ARP request or neighbor solicitation. The sender of a probe is unspecified.
    Request { target: IpAddr, sender: IpAddr },
    /// An ARP reply or neighbor advertisement: `target` is at the frame's source.
    Reply { target: IpAddr, to: IpAddr },
    /// What a process of a cluster does with its addresses.
    Claims { cluster: u64, claims: Vec<Claim> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub address: IpAddr,
    pub term: u64,
    pub stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The sender is about to take the address.
    Probing = 1,
    /// It answers for the address.
    Holding = 2,
    /// It has just stopped answering.
    Released = 3,
}

impl Frame {
    /// Asks whether a host has an address, without changing any host's cache.
    pub fn probe(source: Mac, target: IpAddr) -> Self {
        let (destination, sender) = match target {
            IpAddr::V4(_) => (Mac::BROADCAST, Ipv4Addr::UNSPECIFIED.into()),
            IpAddr::V6(target) => (Mac::of_group(solicited_node(target)), Ipv6Addr::UNSPECIFIED.into()),
        };
        Self { source, destination, message: Message::Request { target, sender } }
    }

    /// Tells all hosts where an address is. Some accept only gratuitous ARP requests, and others only replies.
    pub fn announcements(source: Mac, target: IpAddr) -> Vec<Self> {
        let frame = |destination, message| Self { source, destination, message };
        match target {
            IpAddr::V4(_) => vec![
                frame(Mac::BROADCAST, Message::Request { target, sender: target }),
                frame(Mac::BROADCAST, Message::Reply { target, to: target }),
            ],
            IpAddr::V6(_) => vec![frame(Mac::of_group(ALL_NODES), Message::Reply { target, to: ALL_NODES.into() })],
        }
    }

    /// Answers a request for `target`.
    pub fn answer(source: Mac, target: IpAddr, (mac, sender): (Mac, IpAddr)) -> Self {
        let (destination, to) = match sender {
            IpAddr::V6(sender) if sender.is_unspecified() => (Mac::of_group(ALL_NODES), ALL_NODES.into()),
            _ => (mac, sender),
        };
        Self { source, destination, message: Message::Reply { target, to } }
    }

    /// Broadcasts up to [`CLAIMS_MAX`] claims.
    pub fn claims(source: Mac, cluster: u64, claims: &[Claim]) -> Self {
        Self { source, destination: Mac::BROADCAST, message: Message::Claims { cluster, claims: claims.to_vec() } }
    }

    /// The address that the sender uses as its own, by an ARP or neighbor discovery message.
    pub fn asserted(&self) -> Option<IpAddr> {
        match self.message {
            Message::Request { sender, .. } => Some(sender).filter(|sender| !sender.is_unspecified()),
            Message::Reply { target, .. } => Some(target),
            Message::Claims { .. } => None,
        }
    }

    pub fn is_claims(&self) -> bool {
        matches!(self.message, Message::Claims { .. })
    }

    pub fn encode(&self) -> Vec<u8> {
        let (ethertype, payload) = match self.message {
            Message::Request { target: IpAddr::V4(target), sender } => {
                (ETHERTYPE_ARP, arp(ARP_REQUEST, (self.source, v4(sender)), (Mac([0; 6]), target)))
            }
            Message::Reply { target: IpAddr::V4(target), to } => {
                // Linux recognizes a gratuitous reply by its equal hardware addresses.
                let mac = if to == target { self.source } else { self.destination };
                (ETHERTYPE_ARP, arp(ARP_REPLY, (self.source, target), (mac, v4(to))))
            }
            Message::Request { target: IpAddr::V6(target), sender } => {
                let option = (!sender.is_unspecified()).then_some((OPTION_SOURCE_MAC, self.source));
                (ETHERTYPE_IPV6, discovery((v6(sender), solicited_node(target)), (SOLICITATION, 0), target, option))
            }
            Message::Reply { target: IpAddr::V6(target), to } => {
                let flags = if to.is_multicast() { FLAG_OVERRIDE } else { FLAG_OVERRIDE | FLAG_SOLICITED };
                let option = Some((OPTION_TARGET_MAC, self.source));
                (ETHERTYPE_IPV6, discovery((target, v6(to)), (ADVERTISEMENT, flags), target, option))
            }
            Message::Claims { cluster, ref claims } => (ETHERTYPE_CLAIMS, encode_claims(cluster, claims)),
        };
        let mut bytes = [&self.destination.0[..], &self.source.0, &ethertype.to_be_bytes(), &payload].concat();
        bytes.resize(bytes.len().max(FRAME_MIN), 0);
        bytes
    }

    /// `None` for other protocols and for invalid frames.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let (destination, source) = (Mac(reader.take()?), Mac(reader.take()?));
        let (source, message) = match u16::from_be_bytes(reader.take()?) {
            ETHERTYPE_ARP => decode_arp(reader)?,
            ETHERTYPE_IPV6 => (source, decode_discovery(reader)?),
            ETHERTYPE_CLAIMS => (source, decode_claims(reader)?),
            _ => return None,
        };
        source.is_unicast().then_some(Self { source, destination, message })
    }
}

/// The multicast group to which solicitations for an address are sent.
pub(super) fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = address.octets();
    Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c])
}

fn v4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
    }
}

fn v6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*first)
    }
}

fn arp(operation: u16, (sender_mac, sender): (Mac, Ipv4Addr), (target_mac, target): (Mac, Ipv4Addr)) -> Vec<u8> {
    [&ARP_HEADER[..], &operation.to_be_bytes(), &sender_mac.0, &sender.octets(), &target_mac.0, &target.octets()]
        .concat()
}

fn decode_arp(mut reader: Reader<'_>) -> Option<(Mac, Message)> {
    reader.take::<6>().filter(|header| *header == ARP_HEADER)?;
    let operation = u16::from_be_bytes(reader.take()?);
    let (mac, sender) = (Mac(reader.take()?), IpAddr::from(reader.take::<4>()?));
    reader.take::<6>()?;
    let target = IpAddr::from(reader.take::<4>()?);
    match operation {
        ARP_REQUEST => Some((mac, Message::Request { target, sender })),
        ARP_REPLY => Some((mac, Message::Reply { target: sender, to: target })),
        _ => None,
    }
}

/// An IPv6 packet with a neighbor solicitation or advertisement.
fn discovery(
    (from, to): (Ipv6Addr, Ipv6Addr),
    (kind, flags): (u8, u8),
    target: Ipv6Addr,
    option: Option<(u8, Mac)>,
) -> Vec<u8> {
    let mut body = vec![kind, 0, 0, 0, flags, 0, 0, 0];
    body.extend(target.octets());
    if let Some((option, mac)) = option {
        body.extend([option, 1]);
        body.extend(mac.0);
    }
    let sum = checksum(from, to, &body);
    body[2..4].copy_from_slice(&sum.to_be_bytes());
    let header = [0x60, 0, 0, 0, 0, body.len() as u8, ICMPV6, HOP_LIMIT];
    [&header[..], &from.octets(), &to.octets(), &body].concat()
}

fn decode_discovery(mut reader: Reader<'_>) -> Option<Message> {
    let [version, _, _, _, high, low, protocol, hops] = reader.take::<8>()?;
    let (from, to) = (Ipv6Addr::from(reader.take::<16>()?), Ipv6Addr::from(reader.take::<16>()?));
    let body = reader.0.get(..usize::from(u16::from_be_bytes([high, low])))?;
    let mut reader = Reader(body);
    let [kind, code, ..] = reader.take::<8>()?;
    let target = IpAddr::from(reader.take::<16>()?);
    let is_valid = (version >> 4, protocol, hops, code) == (6, ICMPV6, HOP_LIMIT, 0)
        && !from.is_multicast()
        && checksum(from, to, body) == 0;
    match kind {
        SOLICITATION if is_valid => Some(Message::Request { target, sender: from.into() }),
        ADVERTISEMENT if is_valid => Some(Message::Reply { target, to: to.into() }),
        _ => None,
    }
}

/// The ICMPv6 checksum; zero for a body that contains the right one.
fn checksum(from: Ipv6Addr, to: Ipv6Addr, body: &[u8]) -> u16 {
    let words = body.chunks(2).map(|pair| u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let words = from.segments().into_iter().chain(to.segments()).chain(words);
    let mut sum = words.map(u64::from).sum::<u64>() + body.len() as u64 + u64::from(ICMPV6);
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

fn encode_claims(cluster: u64, claims: &[Claim]) -> Vec<u8> {
    let claims = &claims[..claims.len().min(CLAIMS_MAX)];
    let mut bytes = [&CLAIMS_MAGIC[..], &cluster.to_be_bytes(), &[claims.len() as u8]].concat();
    for claim in claims {
        bytes.push(claim.stage as u8);
        bytes.extend(v6(claim.address).octets());
        bytes.extend(claim.term.to_be_bytes());
    }
    bytes
}

fn decode_claims(mut reader: Reader<'_>) -> Option<Message> {
    reader.take::<7>().filter(|magic| *magic == CLAIMS_MAGIC)?;
    let cluster = u64::from_be_bytes(reader.take()?);
    let [count] = reader.take::<1>()?;
    let claims = (0..count).map(|_| {
        let [stage] = reader.take::<1>()?;
        let stage = [Stage::Probing, Stage::Holding, Stage::Released].into_iter().find(|one| *one as u8 == stage)?;
        let address = Ipv6Addr::from(reader.take::<16>()?).to_canonical();
        Some(Claim { address, term: u64::from_be_bytes(reader.take()?), stage })
    });
    Some(Message::Claims { cluster, claims: claims.collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Mac = Mac([2, 0, 0, 0, 0, 1]);

    fn samples() -> Vec<Frame> {
        let mut frames = Vec::new();
        for (target, sender) in [("192.0.2.50", "192.0.2.9"), ("2001:db8::50", "fe80::9")] {
            let (target, sender) = (target.parse().unwrap(), sender.parse().unwrap());
            frames.extend(Frame::announcements(OWN, target));
            frames.extend([Frame::probe(OWN, target), Frame::answer(OWN, target, (Mac([2; 6]), sender))]);
            let claim = Claim { address: target, term: u64::MAX, stage: Stage::Released };
            frames.extend([Frame::claims(OWN, 7, &[claim]), Frame::claims(OWN, 7, &[claim; CLAIMS_MAX])]);
        }
        frames
    }

    #[test]
    fn frames_round_trip_through_encoding() {
        for frame in samples() {
            let bytes = frame.encode();
            assert!((FRAME_MIN..=1280).contains(&bytes.len()), "{frame:?}");
            assert_eq!(Frame::decode(&bytes), Some(frame));
        }
    }

    #[test]
    fn damaged_frames_never_panic() {
        for bytes in samples().iter().map(Frame::encode) {
            for at in 0..bytes.len().min(100) {
                let cut = Frame::decode(&bytes[..at]);
                assert!(cut.is_none() || cut == Frame::decode(&bytes), "only padding may be missing");
                let mut damaged = bytes.clone();
                damaged[at] ^= 0xff;
                Frame::decode(&damaged);
            }
        }
    }

    #[test]
    fn forwarded_and_corrupt_solicitations_are_rejected() {
        let valid = Frame::probe(OWN, "2001:db8::50".parse().unwrap()).encode();
        for (what, at) in [("multicast source MAC", 6), ("hop limit", 21), ("checksum", 56), ("target", 77)] {
            let mut bytes = valid.clone();
            bytes[at] ^= 1;
            assert_eq!(Frame::decode(&bytes), None, "{what}");
        }
    }
}
