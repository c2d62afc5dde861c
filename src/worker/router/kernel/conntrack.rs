//! Connections in the kernel's list whose endpoint has changed. A UDP client that keeps sending would otherwise reach
//! the former endpoint for ever.

use super::Error;
use super::netlink::{HEADER, open};
use super::programs::inside;
use crate::rules::{Flow, Rules};
use ipnet::IpNet;
use netlink_packet_core_for_netfilter::{
    DefaultNla, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, NlaBuffer,
};
use netlink_packet_netfilter::conntrack::{
    self, ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Tuple,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};
use netlink_sys::Socket;
use network_model::view::Protocol;
use nix::libc::NETLINK_NETFILTER;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::Path;
use std::time::Duration;

const IPV4: NetfilterProtoFamily = NetfilterProtoFamily::IPv4;
/// Bytes between the netlink header and the attributes.
const NETFILTER_HEADER: usize = 4;
/// The kernel's numbers for two states of a TCP connection.
const TIME_WAIT: u8 = 7;
const CLOSED: u8 = 8;

/// The state of one whose first packet has no answer.
const SYN_SENT: u8 = 1;
/// Attributes that say which connections to list, and the part of a connection's status that says that it was answered.
const STATUS: u16 = 3;
const STATUS_MASK: u16 = 26;
const ANSWERED: u32 = 2;
/// The attribute that restricts a listing to parts of a tuple, its member for the original direction, and the flag for
/// the destination address.
const FILTER: u16 = 25;
const FILTER_ORIGINAL: u16 = 1;
const BY_DESTINATION: u32 = 2;

/// The timeout in seconds that each packet gives an entry, by TCP state from `SYN_SENT` to `CLOSED`. These are the
/// kernel's defaults, which every new network namespace has.
const TIMEOUTS: [u32; 8] = [120, 60, 432_000, 120, 60, 30, 120, 10];
/// The timeout is at most this while data is unacknowledged.
const UNACKNOWLEDGED_TIMEOUT: u32 = 300;

/// One end of a TCP connection, with the addresses that its socket has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub here: SocketAddrV4,
    pub there: SocketAddrV4,
}

impl End {
    /// The sender of a direction over IPv4.
    fn of(direction: &Direction) -> Option<Self> {
        match (direction.from, direction.to) {
            (SocketAddr::V4(here), SocketAddr::V4(there)) => Some(Self { here, there }),
            _ => None,
        }
    }
}

/// One direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Direction {
    protocol: Protocol,
    from: SocketAddr,
    to: SocketAddr,
}

/// Forgets connections of one address family by what their Service and endpoint were.
pub(super) async fn forget(namespace: &Path, flows: Vec<Flow>) -> Result<(), Error> {
    if flows.is_empty() {
        return Ok(());
    }
    let is_ipv6 = flows.iter().any(|flow| flow.service.is_ipv6());
    let flows: BTreeSet<_> = flows.into_iter().map(|flow| (flow.protocol, flow.service, flow.endpoint)).collect();
    forget_if(namespace, family(is_ipv6), move |sent, answered| {
        flows.contains(&(sent.protocol, sent.to, answered.from))
    })
    .await
}

/// Forgets TCP connections to former endpoints that nobody has answered: the client sends its first packet again, and the
/// rules lead it to another endpoint then.
pub(super) async fn forget_unanswered(namespace: &Path, flows: Vec<Flow>) -> Result<(), Error> {
    let is_ipv6 = |flow: &Flow| flow.service.is_ipv6();
    for ipv6 in [false, true] {
        let flows = flows.iter().filter(|flow| is_ipv6(flow) == ipv6);
        let flows: BTreeSet<_> = flows.map(|flow| (flow.service, flow.endpoint)).collect();
        if flows.is_empty() {
            continue;
        }
        let stale = move |sent: &Direction, answered: &Direction| {
            sent.protocol == Protocol::Tcp && flows.contains(&(sent.to, answered.from))
        };
        let deleted = inside(namespace, move || delete(family(ipv6), unanswered(), stale)).await?;
        deleted.map_err(Error::Connections)?;
    }
    Ok(())
}

/// Forgets connections of one address family by protocol, source before SNAT and destination after DNAT.
pub(super) async fn forget_between<F>(namespace: &Path, is_ipv6: bool, stale: F) -> Result<(), Error>
where
    F: Fn(Protocol, IpAddr, SocketAddr) -> bool + Send + 'static,
{
    forget_if(namespace, family(is_ipv6), move |sent, answered| stale(sent.protocol, sent.from.ip(), answered.from))
        .await
}

/// Asks for connections without an answer only. Older kernels list all.
fn unanswered() -> Vec<ConntrackAttribute> {
    let number = |kind: u16, value: u32| ConntrackAttribute::Other(DefaultNla::new(kind, value.to_be_bytes().to_vec()));
    vec![number(STATUS, 0), number(STATUS_MASK, ANSWERED)]
}

/// Forgets UDP connections that the rules cannot have made, where the former rules are unknown: those led to one of
/// `endpoints`, if the rules do not name its address or the Service's, and those to a Service that had no endpoint.
pub(super) async fn forget_unknown(
    namespace: &Path,
    rules: &Rules,
    services: IpNet,
    endpoints: IpNet,
) -> Result<(), Error> {
    let known = addresses(&rules.create());
    forget_if(namespace, family(services.addr().is_ipv6()), move |sent, answered| {
        let (service, endpoint) = (sent.to.ip(), answered.from.ip());
        let ours = if service == endpoint { services } else { endpoints };
        // The relays of host ports at 127.0.0.1 have other ports after a restart of the agent.
        let is_relayed = service.is_loopback() && known.contains(&service);
        sent.protocol == Protocol::Udp
            && (is_relayed || ours.contains(&endpoint) && is_unknown(service, endpoint, &known))
    })
    .await
}

fn family(is_ipv6: bool) -> NetfilterProtoFamily {
    if is_ipv6 { NetfilterProtoFamily::IPv6 } else { IPV4 }
}

fn is_unknown(service: IpAddr, endpoint: IpAddr, known: &BTreeSet<IpAddr>) -> bool {
    service == endpoint || !known.contains(&service) || !known.contains(&endpoint)
}

/// All addresses in a text.
fn addresses(text: &str) -> BTreeSet<IpAddr> {
    // Only IPv6 addresses with ports are in brackets.
    let ipv4 = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let ipv6 = text.split(|letter: char| letter.is_ascii_whitespace() || ",[]/".contains(letter));
    let ipv6 = ipv6.filter(|word| word.contains(':'));
    ipv4.chain(ipv6).filter_map(|word| word.parse().ok()).collect()
}

/// The near ends of TCP connections whose far end is one of `pods`, by a Service's address or not; `most` at most.
pub(super) async fn ends(
    namespace: &Path,
    pods: BTreeSet<Ipv4Addr>,
    is_near: impl Fn(Ipv4Addr) -> bool + Send + 'static,
    most: usize,
) -> Result<Vec<End>, Error> {
    let find = move || -> io::Result<Vec<End>> {
        let mut found = Vec::new();
        exchange(&open(NETLINK_NETFILTER)?, IPV4, ConntrackMessage::Get(Vec::new()), NLM_F_DUMP, |attributes| {
            if found.len() < most && !is_over(&attributes) {
                let end = tuples(attributes)
                    .and_then(|(sent, answered)| near_end(&direction(&sent)?, &direction(&answered)?, &pods));
                found.extend(end.filter(|end| is_near(*end.here.ip())));
            }
        })?;
        Ok(found)
    };
    inside(namespace, find).await?.map_err(Error::Sockets)
}

/// Lists the TCP connections of this thread's network namespace that were opened to `address`: the client's end, and the
/// time since the last packet.
pub(super) fn list_to(address: Ipv4Addr, mut each: impl FnMut(End, Duration)) -> io::Result<()> {
    // A nested attribute: length, type, value. Kernels before 5.8 ignore the filter and list all.
    let flags = [&8_u16.to_ne_bytes()[..], &FILTER_ORIGINAL.to_ne_bytes(), &BY_DESTINATION.to_ne_bytes()].concat();
    let filter = vec![
        ConntrackAttribute::CtaTupleOrig(vec![Tuple::Ip(vec![IPTuple::DestinationAddress(address.into())])]),
        ConntrackAttribute::Other(DefaultNla::new(FILTER, flags)),
    ];
    exchange(&open(NETLINK_NETFILTER)?, IPV4, ConntrackMessage::Get(filter), NLM_F_DUMP, |attributes| {
        if let Some(idle) = idle_time(&attributes)
            && let Some(end) = tuples(attributes).and_then(|(sent, _)| End::of(&direction(&sent)?))
            && *end.there.ip() == address
        {
            each(end, idle);
        }
    })
}

/// The time since a TCP connection's last packet, from what is left of its timeout. `None` for other protocols.
fn idle_time(attributes: &[ConntrackAttribute]) -> Option<Duration> {
    let left = attributes.iter().find_map(|attribute| match attribute {
        ConntrackAttribute::CtaTimeout(left) => Some(*left),
        _ => None,
    })?;
    let (_, full) = (SYN_SENT..=CLOSED).zip(TIMEOUTS).find(|(state, _)| has_state(attributes, &[*state]))?;
    let full = if left <= UNACKNOWLEDGED_TIMEOUT { full.min(UNACKNOWLEDGED_TIMEOUT) } else { full };
    Some(Duration::from_secs(full.saturating_sub(left).into()))
}

/// Each end sends to the address that it knows, and the other one answers from its own.
fn near_end(sent: &Direction, answered: &Direction, pods: &BTreeSet<Ipv4Addr>) -> Option<End> {
    let is_gone = |direction: &Direction| matches!(direction.from.ip(), IpAddr::V4(pod) if pods.contains(&pod));
    let near = match (is_gone(sent), is_gone(answered)) {
        (false, true) => sent,
        (true, false) => answered,
        _ => return None,
    };
    if near.protocol == Protocol::Tcp { End::of(near) } else { None }
}

/// Whether a connection has ended, and is in the list for late packets only.
fn is_over(attributes: &[ConntrackAttribute]) -> bool {
    has_state(attributes, &[TIME_WAIT, CLOSED])
}

/// Whether a TCP connection has one of these states.
fn has_state(attributes: &[ConntrackAttribute], states: &[u8]) -> bool {
    let infos = attributes.iter().filter_map(|attribute| match attribute {
        ConntrackAttribute::CtaProtoInfo(infos) => Some(infos),
        _ => None,
    });
    let mut parts = infos.flatten().filter_map(|info| match info {
        ProtoInfo::TCP(parts) => Some(parts),
        _ => None,
    });
    parts.any(|parts| parts.iter().any(|part| matches!(part, ProtoInfoTCP::State(state) if states.contains(state))))
}

/// The connection of this thread's network namespace that leaves it as `end`, as its socket has it. `None` if its
/// addresses are not known to have changed on the way.
pub(super) fn original(end: &End) -> io::Result<Option<End>> {
    let ip =
        vec![IPTuple::SourceAddress((*end.there.ip()).into()), IPTuple::DestinationAddress((*end.here.ip()).into())];
    let ports = vec![
        ProtoTuple::Protocol(conntrack::Protocol::Tcp),
        ProtoTuple::SourcePort(end.there.port()),
        ProtoTuple::DestinationPort(end.here.port()),
    ];
    let answer = ConntrackAttribute::CtaTupleReply(vec![Tuple::Ip(ip), Tuple::Proto(ports)]);
    let mut found = None;
    let asked =
        exchange(&open(NETLINK_NETFILTER)?, IPV4, ConntrackMessage::Get(vec![answer]), NLM_F_ACK, |attributes| {
            let sent = tuples(attributes).and_then(|(sent, _)| direction(&sent));
            found = sent.and_then(|sent| End::of(&sent));
        });
    match asked {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(|()| found),
    }
}

async fn forget_if<F>(namespace: &Path, family: NetfilterProtoFamily, stale: F) -> Result<(), Error>
where
    F: Fn(&Direction, &Direction) -> bool + Send + 'static,
{
    inside(namespace, move || delete(family, Vec::new(), stale)).await?.map_err(Error::Connections)
}

/// Deletes connections of this thread's network namespace by their first direction and that of the answers. With a `filter` only
/// those are looked at that it lets through, and that are not answered.
fn delete(
    family: NetfilterProtoFamily,
    filter: Vec<ConntrackAttribute>,
    stale: impl Fn(&Direction, &Direction) -> bool,
) -> io::Result<()> {
    let socket = open(NETLINK_NETFILTER)?;
    let mut found = Vec::new();
    let only_unanswered = !filter.is_empty();
    exchange(&socket, family, ConntrackMessage::Get(filter), NLM_F_DUMP, |attributes| {
        if only_unanswered && !has_state(&attributes, &[SYN_SENT]) {
            return;
        }
        let Some((sent, answered)) = tuples(attributes) else { return };
        if let (Some(there), Some(back)) = (direction(&sent), direction(&answered))
            && stale(&there, &back)
        {
            found.push(sent);
        }
    })?;
    for sent in found {
        let message = ConntrackMessage::Delete(vec![ConntrackAttribute::CtaTupleOrig(sent)]);
        match exchange(&socket, family, message, NLM_F_ACK, |_| {}) {
            // It has ended by itself.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

/// A connection's first direction and that of the answers.
fn tuples(attributes: Vec<ConntrackAttribute>) -> Option<(Vec<Tuple>, Vec<Tuple>)> {
    let (mut sent, mut answered) = (None, None);
    for attribute in attributes {
        match attribute {
            ConntrackAttribute::CtaTupleOrig(tuple) => sent = Some(tuple),
            ConntrackAttribute::CtaTupleReply(tuple) => answered = Some(tuple),
            _ => {}
        }
    }
    Some((sent?, answered?))
}

/// Sends a request and reads its answers up to the last.
fn exchange(
    socket: &Socket,
    family: NetfilterProtoFamily,
    message: ConntrackMessage,
    flags: u16,
    mut each: impl FnMut(Vec<ConntrackAttribute>),
) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | flags;
    let family = NetfilterHeader::new(family, 0, 0);
    let mut request = NetlinkMessage::new(header, NetlinkPayload::from(NetfilterMessage::new(family, message)));
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    mark_filter_as_nested(&mut bytes);
    socket.send(&bytes, 0)?;
    loop {
        let (answer, _) = socket.recv_from_full()?;
        let mut rest = answer.as_slice();
        while let Some(length) = rest.first_chunk().map(|length| u32::from_ne_bytes(*length) as usize) {
            if length < HEADER || length > rest.len() {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "an answer of the kernel is cut off"));
            }
            // What cannot be read is no connection between ports.
            match NetlinkMessage::<NetfilterMessage>::deserialize(&rest[..length]).map(|message| message.payload) {
                Ok(NetlinkPayload::Done(_)) => return Ok(()),
                Ok(NetlinkPayload::Error(error)) if error.code.is_some() => return Err(error.to_io()),
                Ok(NetlinkPayload::Error(_)) => return Ok(()),
                Ok(NetlinkPayload::InnerMessage(NetfilterMessage {
                    inner: NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)),
                    ..
                })) => each(attributes),
                _ => {}
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// The kernel refuses a filter without this flag, and the library cannot set it on attributes that it does not know.
fn mark_filter_as_nested(request: &mut [u8]) {
    let mut offset = HEADER + NETFILTER_HEADER;
    while let Some(Ok(mut attribute)) = request.get_mut(offset..).map(NlaBuffer::new_checked) {
        if attribute.kind() == FILTER {
            attribute.set_nested_flag();
        }
        offset += usize::from(attribute.length()).next_multiple_of(4);
    }
}

fn direction(tuple: &[Tuple]) -> Option<Direction> {
    let (mut source, mut destination, mut protocol, mut from, mut to) = (None, None, None, None, None);
    for part in tuple {
        match part {
            Tuple::Ip(addresses) => {
                for address in addresses {
                    match address {
                        IPTuple::SourceAddress(address) => source = Some(*address),
                        IPTuple::DestinationAddress(address) => destination = Some(*address),
                        _ => {}
                    }
                }
            }
            Tuple::Proto(parts) => {
                for part in parts {
                    match part {
                        ProtoTuple::Protocol(conntrack::Protocol::Tcp) => protocol = Some(Protocol::Tcp),
                        ProtoTuple::Protocol(conntrack::Protocol::Udp) => protocol = Some(Protocol::Udp),
                        ProtoTuple::Protocol(conntrack::Protocol::Sctp) => protocol = Some(Protocol::Sctp),
                        ProtoTuple::SourcePort(port) => from = Some(*port),
                        ProtoTuple::DestinationPort(port) => to = Some(*port),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Some(Direction {
        protocol: protocol?,
        from: SocketAddr::new(source?, from?),
        to: SocketAddr::new(destination?, to?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conntrack_entry_is_stale_if_its_service_or_endpoint_is_not_in_the_rules() {
        let known = addresses(
            "elements = { 10.96.3.4 . udp . 53 : 10.1.2.7 . 5353, 10.96.3.5 . udp . 1 : drop }\n\
             elements = { fd02::4 . udp . 53 : goto x }\nmeta l4proto udp dnat ip6 to [fd01::7]:5353",
        );
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        for (service, endpoint, unknown) in [
            ("10.96.3.4", "10.1.2.7", false),
            ("10.96.3.4", "10.1.2.8", true),
            ("10.96.3.9", "10.1.2.7", true),
            // There was no endpoint.
            ("10.96.3.5", "10.96.3.5", true),
            ("fd02::4", "fd01::7", false),
            ("fd02::4", "fd01::8", true),
        ] {
            assert_eq!(is_unknown(address(service), address(endpoint), &known), unknown, "{service}");
        }
    }

    #[test]
    fn tcp_idle_time_is_derived_from_conntrack_state_and_remaining_timeout() {
        const ESTABLISHED: u8 = 3;
        for (state, left, idle) in
            [(ESTABLISHED, 431_999, 1), (ESTABLISHED, 431_000, 1000), (ESTABLISHED, 299, 1), (TIME_WAIT, 100, 20)]
        {
            let state = ConntrackAttribute::CtaProtoInfo(vec![ProtoInfo::TCP(vec![ProtoInfoTCP::State(state)])]);
            assert_eq!(idle_time(&[state, ConntrackAttribute::CtaTimeout(left)]), Some(Duration::from_secs(idle)));
        }
        assert_eq!(idle_time(&[ConntrackAttribute::CtaTimeout(29)]), None, "UDP");
    }

    #[test]
    fn surviving_end_of_a_connection_is_identified_by_its_own_addresses() {
        let socket = |text: &str| text.parse::<SocketAddrV4>().unwrap();
        let way = |protocol, from, to| Direction { protocol, from: socket(from).into(), to: socket(to).into() };
        let gone = BTreeSet::from([Ipv4Addr::new(10, 1, 3, 7)]);
        let (client, service, far, near) = ("10.1.2.7:40000", "10.96.3.4:80", "10.1.3.7:8080", "10.1.2.9:8080");
        for (protocol, sent, answered, wanted) in [
            (Protocol::Tcp, (client, service), (far, client), Some((client, service))),
            (Protocol::Tcp, (client, far), (far, client), Some((client, far))),
            (Protocol::Tcp, (far, service), (near, far), Some((near, far))),
            (Protocol::Tcp, (client, service), (near, client), None),
            (Protocol::Tcp, (far, service), (far, "10.1.3.1:1"), None),
            (Protocol::Udp, (client, service), (far, client), None),
        ] {
            let found = near_end(&way(protocol, sent.0, sent.1), &way(protocol, answered.0, answered.1), &gone);
            let wanted = wanted.map(|(here, there)| End { here: socket(here), there: socket(there) });
            assert_eq!(found, wanted, "{sent:?} {answered:?}");
        }
    }
}
