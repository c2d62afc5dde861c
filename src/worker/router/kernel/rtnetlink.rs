//! Reads links, addresses, routes and neighbours from the kernel.
//!
//! Attributes are decoded one by one, and those that fail are skipped. Distributions patch in attributes whose numbers
//! mean something else upstream (Ubuntu's VXLAN fan maps), which breaks `ip -json` and any decoder of whole messages.

use super::Error;
use super::netlink::{ask, dump, open};
use super::programs::{on_thread, place};
use ipnet::IpNet;
use netlink_packet_core::{Emitable, NlaBuffer, NlasIterator, Parseable, ParseableParametrized};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressHeader, AddressHeaderFlags};
use netlink_packet_route::link::{InfoVxlan, LinkAttribute, LinkExtMask, LinkFlags, LinkHeader, LinkMessage};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourHeader, NeighbourState};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteLwEncapType, RouteMessage, RouteProtocol, RouteType,
};
use netlink_sys::Socket;
use nix::libc::{
    ENODEV, IFLA_ADDRESS, IFLA_IFNAME, IFLA_INFO_DATA, IFLA_INFO_KIND, IFLA_LINK, IFLA_LINKINFO, IFLA_MTU,
    NETLINK_ROUTE, RTM_GETADDR, RTM_GETLINK, RTM_GETNEIGH, RTM_GETROUTE,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

/// Dumps wait for the kernel's lock on all network configuration, which the removal of a namespace holds for a while.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);

/// The bytes before the attributes of a message: the kernel's `ifinfomsg`, `ifaddrmsg`, `rtmsg` and `ndmsg`.
const LINK_HEADER: usize = 16;
const ADDRESS_HEADER: usize = 8;
const ROUTE_HEADER: usize = 12;
const NEIGHBOUR_HEADER: usize = 12;

/// A link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub name: String,
    pub index: u64,
    /// The index of a veth's other end, which may be in another namespace.
    pub peer: Option<u64>,
    pub mtu: u32,
    pub up: bool,
    pub mac: String,
    /// Addresses that can be relied on.
    pub addresses: BTreeSet<IpAddr>,
    /// Temporary, deprecated and tentative addresses.
    pub unstable_addresses: BTreeSet<IpAddr>,
    /// VNI, local address and port of a VXLAN device.
    pub vxlan: Option<(u64, Ipv4Addr, u64)>,
}

/// An IPv4 or IPv6 route of any table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RouteEntry {
    pub destination: IpNet,
    pub kind: RouteType,
    pub in_main_table: bool,
    pub by_kernel: bool,
    pub metric: u32,
    /// The index of its link; of a multipath route, that of the first next hop.
    pub link: Option<u64>,
    pub gateway: Option<IpAddr>,
    pub source: Option<IpAddr>,
}

/// An entry of the neighbour table or of a forwarding database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NeighbourEntry {
    pub link: u64,
    pub permanent: bool,
    pub address: IpAddr,
    pub mac: String,
    pub vni: Option<u64>,
}

/// Runs queries in a network namespace, or in the host's. `what` names them in errors.
pub(super) async fn query<T, F>(namespace: Option<&Path>, what: &'static str, queries: F) -> Result<T, Error>
where
    T: Send + 'static,
    F: FnOnce(&Socket) -> io::Result<T> + Send + 'static,
{
    let job = on_thread(namespace, move || queries(&open(NETLINK_ROUTE)?));
    let result = base::within(DEADLINE, format!("listing {what}"), job).await??;
    result.map_err(|source| Error::List { what, place: place(namespace), source })
}

/// All links with their addresses, by index.
pub(super) fn links(socket: &Socket) -> io::Result<BTreeMap<u64, Link>> {
    let mut request = LinkMessage::default();
    // With any mask the kernel also sizes its buffer for the largest link.
    request.attributes.push(LinkAttribute::ExtMask(LinkExtMask::SkipStats));
    let links = dump(socket, RTM_GETLINK, &bytes(&request)?, decode_link)?;
    let mut links: BTreeMap<u64, Link> = links.into_iter().map(|link| (link.index, link)).collect();
    for (index, address, stable) in dump(socket, RTM_GETADDR, &bytes(&AddressHeader::default())?, decode_address)? {
        if let Some(link) = links.get_mut(&index) {
            if stable { &mut link.addresses } else { &mut link.unstable_addresses }.insert(address);
        }
    }
    Ok(links)
}

/// The link of this name, without its addresses.
pub(super) fn link(socket: &Socket, name: &str) -> io::Result<Option<Link>> {
    let mut request = LinkMessage::default();
    request.attributes.push(LinkAttribute::IfName(name.to_owned()));
    match ask(socket, RTM_GETLINK, &bytes(&request)?) {
        Err(error) if error.raw_os_error() == Some(ENODEV) => Ok(None),
        reply => Ok(decode_link(&reply?)),
    }
}

/// The routes of all tables.
pub(super) fn routes(socket: &Socket) -> io::Result<Vec<RouteEntry>> {
    dump(socket, RTM_GETROUTE, &bytes(&RouteHeader::default())?, |payload| {
        // Cached exceptions, as for a path MTU, are dumped among the routes.
        let cached = RouteHeader::parse(payload).ok()?.flags.contains(RouteFlags::Cloned);
        decode_route(payload).filter(|_| !cached)
    })
}

/// The index of the link by which packets to an address leave; `None` without a route.
pub(super) fn link_to(socket: &Socket, address: Ipv4Addr) -> Option<u64> {
    let mut request = RouteMessage::default();
    request.header.address_family = AddressFamily::Inet;
    request.header.destination_prefix_length = 32;
    request.attributes.push(RouteAttribute::Destination(RouteAddress::Inet(address)));
    decode_route(&ask(socket, RTM_GETROUTE, &bytes(&request).ok()?).ok()?)?.link
}

/// The neighbours of both IP families (`Unspec`), or the forwarding entries that lead to an address (`Bridge`).
pub(super) fn neighbours(socket: &Socket, family: AddressFamily) -> io::Result<Vec<NeighbourEntry>> {
    let mut request = NeighbourHeader::default();
    request.family = family;
    dump(socket, RTM_GETNEIGH, &bytes(&request)?, decode_neighbour)
}

pub(super) fn bytes(message: &impl Emitable) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn attributes(bytes: &[u8]) -> impl Iterator<Item = NlaBuffer<'_>> {
    NlasIterator::new(bytes).into_iter().flatten()
}

fn decode_link(payload: &[u8]) -> Option<Link> {
    let header = LinkHeader::parse(payload).ok()?;
    let mut link = Link { index: header.index.into(), up: header.flags.contains(LinkFlags::Up), ..Link::default() };
    for attribute in attributes(payload.get(LINK_HEADER..)?) {
        match attribute.kind_bare() {
            IFLA_LINKINFO => link.vxlan = decode_vxlan(attribute.value()),
            IFLA_IFNAME | IFLA_LINK | IFLA_MTU | IFLA_ADDRESS => {
                match LinkAttribute::parse_with_param(&attribute, header.interface_family) {
                    Ok(LinkAttribute::IfName(name)) => link.name = name,
                    Ok(LinkAttribute::Link(peer)) => link.peer = Some(peer.into()),
                    Ok(LinkAttribute::Mtu(mtu)) => link.mtu = mtu,
                    Ok(LinkAttribute::Address(address)) => link.mac = mac(&address),
                    _ => {}
                }
            }
            _ => {}
        }
    }
    Some(link)
}

fn decode_vxlan(link_info: &[u8]) -> Option<(u64, Ipv4Addr, u64)> {
    let find = |kind| attributes(link_info).find(|attribute| attribute.kind_bare() == kind);
    find(IFLA_INFO_KIND).filter(|kind| kind.value() == b"vxlan\0")?;
    let (mut vni, mut local, mut port) = (None, None, None);
    for attribute in attributes(find(IFLA_INFO_DATA)?.value()) {
        match InfoVxlan::parse(&attribute) {
            Ok(InfoVxlan::Id(value)) => vni = Some(value.into()),
            Ok(InfoVxlan::Local(value)) => local = Some(value),
            Ok(InfoVxlan::Port(value)) => port = Some(value.into()),
            _ => {}
        }
    }
    Some((vni?, local?, port?))
}

/// The link's index, the address, and whether it is stable.
fn decode_address(payload: &[u8]) -> Option<(u64, IpAddr, bool)> {
    let header = AddressHeader::parse(payload).ok()?;
    let mut found = None;
    for attribute in attributes(payload.get(ADDRESS_HEADER..)?) {
        match AddressAttribute::parse_with_param(&attribute, header.family) {
            Ok(AddressAttribute::Local(address)) => found = Some(address),
            // On point-to-point links this is the other end.
            Ok(AddressAttribute::Address(address)) => found = found.or(Some(address)),
            _ => {}
        }
    }
    let address = found?;
    // One bit means "secondary" for IPv4 and "temporary" for IPv6.
    let temporary = address.is_ipv6() && header.flags.contains(AddressHeaderFlags::Secondary);
    let unusable = header.flags.intersects(AddressHeaderFlags::Deprecated | AddressHeaderFlags::Tentative);
    Some((header.index.into(), address, !temporary && !unusable))
}

fn decode_route(payload: &[u8]) -> Option<RouteEntry> {
    let header = RouteHeader::parse(payload).ok()?;
    let unspecified = match header.address_family {
        AddressFamily::Inet => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        AddressFamily::Inet6 => Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let network = |address| IpNet::new(address, header.destination_prefix_length).ok();
    let ip = |address| match address {
        RouteAddress::Inet(address) => Some(IpAddr::from(address)),
        RouteAddress::Inet6(address) => Some(address.into()),
        _ => None,
    };
    let mut route = RouteEntry {
        destination: network(unspecified)?,
        kind: header.kind,
        in_main_table: header.table == RouteHeader::RT_TABLE_MAIN,
        by_kernel: header.protocol == RouteProtocol::Kernel,
        metric: 0,
        link: None,
        gateway: None,
        source: None,
    };
    for attribute in attributes(payload.get(ROUTE_HEADER..)?) {
        let context = (header.address_family, RouteLwEncapType::None);
        match RouteAttribute::parse_with_param(&attribute, context) {
            Ok(RouteAttribute::Destination(address)) => route.destination = network(ip(address)?)?,
            Ok(RouteAttribute::Gateway(address)) => route.gateway = ip(address),
            Ok(RouteAttribute::PrefSource(address)) => route.source = ip(address),
            Ok(RouteAttribute::Priority(metric)) => route.metric = metric,
            Ok(RouteAttribute::Oif(index)) => route.link = Some(index.into()),
            Ok(RouteAttribute::MultiPath(hops)) => route.link = hops.first().map(|hop| hop.interface_index.into()),
            _ => {}
        }
    }
    Some(route)
}

fn decode_neighbour(payload: &[u8]) -> Option<NeighbourEntry> {
    let header = NeighbourHeader::parse(payload).ok()?;
    let (mut address, mut link_address, mut vni) = (None, None, None);
    for attribute in attributes(payload.get(NEIGHBOUR_HEADER..)?) {
        match NeighbourAttribute::parse_with_param(&attribute, header.family) {
            Ok(NeighbourAttribute::Destination(destination)) => {
                address = match destination {
                    NeighbourAddress::Inet(address) => Some(IpAddr::from(address)),
                    NeighbourAddress::Inet6(address) => Some(address.into()),
                    _ => None,
                };
            }
            Ok(NeighbourAttribute::LinkLayerAddress(bytes)) => link_address = Some(mac(&bytes)),
            Ok(NeighbourAttribute::Vni(value)) => vni = Some(value.into()),
            _ => {}
        }
    }
    let permanent = header.state == NeighbourState::Permanent;
    Some(NeighbourEntry { link: header.ifindex.into(), permanent, address: address?, mac: link_address?, vni })
}

fn mac(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

#[cfg(test)]
mod tests {
    use super::*;
    use netlink_packet_core::DefaultNla;
    use netlink_packet_route::address::AddressMessage;
    use netlink_packet_route::link::{InfoData, InfoKind, LinkInfo};

    #[test]
    fn vendor_attributes_do_not_hide_a_link() {
        let local = Ipv4Addr::new(192, 0, 2, 1);
        // Numbers that upstream uses for 64-bit and 8-bit values, with the nested content of a fan map.
        let vendor = |kind| InfoVxlan::Other(DefaultNla::new(kind, vec![1; 20]));
        let data = vec![InfoVxlan::Id(7), vendor(33), vendor(34), InfoVxlan::Local(local), InfoVxlan::Port(4789)];
        let mut message = LinkMessage::default();
        message.attributes = vec![
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(InfoData::Vxlan(data))]),
            LinkAttribute::IfName("bqvx".into()),
        ];
        let payload = bytes(&message).unwrap();
        assert!(LinkMessage::parse(payload.as_slice()).is_err(), "the sample must defeat a decoder of whole messages");
        let link = decode_link(&payload).unwrap();
        assert_eq!((link.name.as_str(), link.vxlan), ("bqvx", Some((7, local, 4789))));
    }

    #[test]
    fn temporary_tentative_and_deprecated_ipv6_addresses_count_as_unstable() {
        for (text, flags, stable) in [
            ("192.0.2.1", AddressHeaderFlags::Secondary, true),
            ("2001:db8::1", AddressHeaderFlags::Permanent, true),
            ("2001:db8::1", AddressHeaderFlags::Secondary, false),
            ("2001:db8::1", AddressHeaderFlags::Tentative, false),
            ("2001:db8::1", AddressHeaderFlags::Deprecated, false),
        ] {
            let address: IpAddr = text.parse().unwrap();
            let mut message = AddressMessage::default();
            message.header.family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
            message.header.flags = flags;
            message.header.index = 3;
            message.attributes.push(AddressAttribute::Address(address));
            let payload = bytes(&message).unwrap();
            assert_eq!(decode_address(&payload), Some((3, address, stable)), "{text} {flags:?}");
        }
    }
}
