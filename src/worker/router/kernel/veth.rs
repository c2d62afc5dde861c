//! Creates and configures veth pairs over netlink. Every start of a pod does that, so it runs no program.

use super::netlink::{order, order_with};
use super::rtnetlink::bytes;
use super::state::{Link, Plan, Route, State, Step};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use netlink_packet_route::link::{InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_sys::Socket;
use nix::libc::{EEXIST, ENODEV, RTM_DELLINK, RTM_NEWADDR, RTM_NEWLINK, RTM_NEWROUTE, RTM_SETLINK};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

/// Creates a pair whose end `peer` is in another network namespace.
pub(super) fn create(socket: &Socket, name: &str, peer: &str, namespace: &File, mtu: u32) -> io::Result<()> {
    let peer = message(peer, [LinkAttribute::Mtu(mtu), LinkAttribute::NetNsFd(namespace.as_raw_fd())]);
    let info = vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))];
    let request = message(name, [LinkAttribute::Mtu(mtu), LinkAttribute::LinkInfo(info)]);
    order_with(socket, RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, &bytes(&request)?)
}

/// Deletes a link, if it exists.
pub(super) fn delete(socket: &Socket, name: &str) -> io::Result<()> {
    tolerate(ENODEV, order(socket, RTM_DELLINK, &bytes(&message(name, []))?))
}

/// Gives a link this MTU.
pub(super) fn resize(socket: &Socket, link: &mut Link, mtu: u32) -> io::Result<()> {
    if std::mem::replace(&mut link.mtu, mtu) == mtu {
        return Ok(());
    }
    order(socket, RTM_SETLINK, &bytes(&message(&link.name, [LinkAttribute::Mtu(mtu)]))?)
}

/// Carries out a plan. `have` must have its links, but may lack addresses and routes that exist.
pub(super) fn configure(socket: &Socket, plan: &Plan, have: &State) -> io::Result<()> {
    let index = |name: &str| {
        have.link(name).and_then(|link| link.index.try_into().ok()).ok_or_else(|| io::Error::from_raw_os_error(ENODEV))
    };
    let take = |step| match step {
        Step::Up(link) => set_up(socket, link),
        Step::Address(link, address) => add_address(socket, index(link)?, address),
        Step::Route(route) => replace_route(socket, index(route.device.as_deref().unwrap_or_default())?, route),
    };
    let mut steps = plan.steps(have).into_iter();
    steps.try_for_each(|step| take(step).map_err(|error| io::Error::new(error.kind(), format!("{error} ({step})"))))
}

fn set_up(socket: &Socket, link: &str) -> io::Result<()> {
    let mut request = message(link, []);
    (request.header.flags, request.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
    order(socket, RTM_SETLINK, &bytes(&request)?)
}

fn add_address(socket: &Socket, link: u32, address: IpAddr) -> io::Result<()> {
    let mut request = AddressMessage::default();
    (request.header.family, request.header.index) = (family(address), link);
    request.header.prefix_len = ipnet::IpNet::from(address).prefix_len();
    request.header.flags.set(AddressHeaderFlags::NoDad, address.is_ipv6());
    request.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    tolerate(EEXIST, order_with(socket, RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, &bytes(&request)?))
}

/// Writes the route as `ip route replace` would.
fn replace_route(socket: &Socket, link: u32, route: &Route) -> io::Result<()> {
    let (mut request, destination) = (RouteMessage::default(), route.destination.addr());
    request.header.address_family = family(destination);
    request.header.destination_prefix_length = route.destination.prefix_len();
    request.header.table = RouteHeader::RT_TABLE_MAIN;
    request.header.protocol = RouteProtocol::Boot;
    request.header.kind = RouteType::Unicast;
    match (destination, route.gateway) {
        (IpAddr::V4(_), None) => request.header.scope = RouteScope::Link,
        (IpAddr::V4(_), Some(_)) => request.header.flags = RouteFlags::OnLink,
        (IpAddr::V6(_), _) => {}
    }
    request.attributes = vec![
        RouteAttribute::Destination(destination.into()),
        RouteAttribute::Oif(link),
        RouteAttribute::Priority(route.metric),
    ];
    request.attributes.extend(route.gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())));
    request.attributes.extend(route.source.map(|source| RouteAttribute::PrefSource(source.into())));
    order_with(socket, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &bytes(&request)?)
}

fn message(link: &str, attributes: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes = [LinkAttribute::IfName(link.to_owned())].into_iter().chain(attributes).collect();
    message
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

fn tolerate(code: i32, outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.raw_os_error() == Some(code) { Ok(()) } else { Err(error) })
}
