//! The links, addresses and routes of a network namespace: what the kernel has, and the `ip` commands for what is missing.

use super::Error;
use super::rtnetlink::{self, RouteEntry};
use ipnet::IpNet;
use netlink_packet_route::route::RouteType;
use netlink_sys::Socket;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::{fmt, io};

pub(super) use super::rtnetlink::Link;

/// The metric that the kernel gives to IPv6 routes without one.
const IPV6_METRIC: u32 = 1024;
/// The smallest MTU with which a link has IPv6.
pub(super) const IPV6_MTU: u32 = 1280;

/// The links and routes of a network namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    pub links: Vec<Link>,
    pub routes: BTreeSet<Route>,
}

/// A route; without a device its destination is unreachable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub destination: IpNet,
    pub metric: u32,
    pub device: Option<String>,
    pub gateway: Option<IpAddr>,
    pub source: Option<IpAddr>,
}

/// What a namespace should have, beside whatever else it has.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// Links that are up, with their addresses.
    pub links: Vec<(String, Vec<IpAddr>)>,
    pub routes: BTreeSet<Route>,
}

impl State {
    /// Reads the state of a network namespace, or of the host's.
    pub async fn read(namespace: Option<&Path>) -> Result<Self, Error> {
        rtnetlink::query(namespace, "links and routes", Self::dump).await
    }

    /// Reads the state of a socket's namespace.
    pub fn dump(socket: &Socket) -> io::Result<Self> {
        let (links, routes) = (rtnetlink::links(socket)?, rtnetlink::routes(socket)?);
        let routes = routes.iter().filter_map(|entry| Route::of(entry, &links)).collect();
        Ok(Self { links: links.into_values().collect(), routes })
    }

    /// Reads only these links, without addresses and routes. The cost does not depend on the others.
    pub fn of_links(socket: &Socket, names: &[&str]) -> io::Result<Self> {
        let links = names.iter().filter_map(|name| rtnetlink::link(socket, name).transpose());
        Ok(Self { links: links.collect::<io::Result<_>>()?, routes: BTreeSet::new() })
    }

    pub fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == name)
    }

    /// Whether an address belongs to this namespace itself.
    pub fn has_address(&self, address: Ipv4Addr) -> bool {
        address.is_loopback() || self.links.iter().any(|link| link.addresses.contains(&address.into()))
    }

    /// The IPv6 address for others on the link that has this address: a public one before a private one.
    pub fn ipv6_beside(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        let link = self.links.iter().find(|link| link.addresses.contains(&address.into()))?;
        link.addresses.iter().find_map(|one| match one {
            IpAddr::V6(one) if !one.is_loopback() && !one.is_unicast_link_local() => Some(*one),
            _ => None,
        })
    }
}

impl Link {
    /// Whether two links are the ends of one veth.
    pub fn joins(&self, other: &Self) -> bool {
        self.peer == Some(other.index) && other.peer == Some(self.index)
    }
}

impl Route {
    /// A route to a link.
    pub fn new(destination: impl Into<IpNet>, device: &str) -> Self {
        Self { device: Some(device.to_owned()), ..Self::unreachable(destination) }
    }

    /// The same route by a gateway.
    pub fn via(self, gateway: impl Into<IpAddr>) -> Self {
        Self { gateway: Some(gateway.into()), ..self }
    }

    /// The same route, with the address of packets that begin here.
    pub fn from(self, source: impl Into<IpAddr>) -> Self {
        Self { source: Some(source.into()), ..self }
    }

    pub fn unreachable(destination: impl Into<IpNet>) -> Self {
        let destination = destination.into();
        let metric = if destination.addr().is_ipv6() { IPV6_METRIC } else { 0 };
        Self { destination, metric, device: None, gateway: None, source: None }
    }

    /// Whether it leads everywhere.
    pub fn is_default(&self) -> bool {
        self.destination.prefix_len() == 0
    }

    /// `None` for routes that no plan can contain: those of other tables and types, and the kernel's own for IPv6.
    fn of(entry: &RouteEntry, links: &BTreeMap<u64, Link>) -> Option<Self> {
        let RouteEntry { destination, metric, gateway, source, .. } = *entry;
        if !entry.in_main_table || (destination.addr().is_ipv6() && entry.by_kernel) {
            return None;
        }
        let device = match entry.kind {
            RouteType::Unicast => Some(links.get(&entry.link?)?.name.clone()),
            RouteType::Unreachable => None,
            _ => return None,
        };
        Some(Self { destination, metric, device, gateway, source })
    }
}

/// As arguments of `ip route`.
impl fmt::Display for Route {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.device.is_none() {
            out.write_str("unreachable ")?;
        }
        write!(out, "{}", self.destination)?;
        if let Some(gateway) = self.gateway {
            write!(out, " via {gateway}")?;
        }
        if let Some(device) = &self.device {
            write!(out, " dev {device}")?;
        }
        if self.gateway.is_some_and(|gateway| gateway.is_ipv4()) {
            // The gateway's address lies in no subnet of the link. Those of IPv6 are link-local.
            out.write_str(" onlink")?;
        }
        if let Some(source) = self.source {
            write!(out, " src {source}")?;
        }
        if self.metric != 0 {
            write!(out, " metric {}", self.metric)?;
        }
        Ok(())
    }
}

/// One step towards a [`Plan`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Step<'a> {
    Up(&'a str),
    Address(&'a str, IpAddr),
    Route(&'a Route),
}

/// As a command of `ip`.
impl fmt::Display for Step<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Up(link) => write!(out, "link set dev {link} up"),
            Self::Address(link, IpAddr::V4(address)) => write!(out, "address replace {address}/32 dev {link}"),
            // Nobody else can have it, and a check for duplicates would take a second.
            Self::Address(link, IpAddr::V6(address)) => write!(out, "address replace {address}/128 dev {link} nodad"),
            Self::Route(route) => write!(out, "route replace {route}"),
        }
    }
}

impl Plan {
    /// The steps that add what `have` lacks. Nothing is removed or recreated. Links whose MTU is too small for IPv6 do
    /// without it.
    pub fn steps(&self, have: &State) -> Vec<Step<'_>> {
        let is_narrow = |name: &str| have.link(name).is_some_and(|link| link.mtu < IPV6_MTU);
        let mut steps = Vec::new();
        for (name, addresses) in &self.links {
            let link = have.link(name);
            if !link.is_some_and(|link| link.up) {
                steps.push(Step::Up(name));
            }
            let missing = addresses.iter().filter(|one| !link.is_some_and(|link| link.addresses.contains(*one)));
            steps.extend(missing.filter(|one| one.is_ipv4() || !is_narrow(name)).map(|one| Step::Address(name, *one)));
        }
        let routes = self.routes.iter().filter(|route| !have.routes.contains(route));
        let possible =
            routes.filter(|one| one.destination.addr().is_ipv4() || !one.device.as_deref().is_some_and(is_narrow));
        steps.extend(possible.map(Step::Route));
        steps
    }

    /// The same as commands of `ip`.
    pub fn commands(&self, have: &State) -> String {
        self.steps(have).iter().map(|step| step.to_string() + "\n").collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_addresses_and_routes_get_commands() {
        let own = Ipv4Addr::new(10, 1, 2, 1);
        let link = |name: &str| Link { name: name.to_owned(), mtu: 1450, ..Link::default() };
        let state = State {
            links: vec![Link { up: true, addresses: [own.into()].into(), ..link("up0") }, link("bqvx")],
            routes: [Route::new(ipnet::Ipv4Net::default(), "up0").via([10, 1, 2, 254]).from(own)].into(),
        };
        let mut plan = Plan { links: vec![("up0".to_owned(), vec![own.into()])], routes: state.routes.clone() };
        assert_eq!(plan.commands(&state), "");
        let ipv6: IpAddr = "fd01::1".parse().unwrap();
        plan.links.push(("bqvx".to_owned(), vec![own.into(), ipv6]));
        plan.routes.insert(Route::unreachable(IpAddr::from([10, 128, 0, 1])));
        plan.routes.insert(Route::new(ipv6, "bqvx"));
        assert_eq!(
            plan.commands(&state),
            "link set dev bqvx up\naddress replace 10.1.2.1/32 dev bqvx\naddress replace fd01::1/128 dev bqvx nodad\n\
             route replace unreachable 10.128.0.1/32\nroute replace fd01::1/128 dev bqvx metric 1024\n"
        );
        let mut narrow = state.clone();
        narrow.links[1].mtu = 1279;
        assert!(!plan.commands(&narrow).contains("fd01::1"), "the kernel has no IPv6 there");
    }
}
