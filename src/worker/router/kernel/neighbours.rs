//! What a machine reaches and is called already, to be compared with a cluster's address ranges. A range that contains
//! it would cut the machine off from it.

use super::Error;
use super::rtnetlink;
use ipnet::IpNet;
use netlink_packet_route::route::RouteType;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The start of the names of our own links on a machine.
const OWN_LINKS: &str = "bq";
/// Routes that lead nowhere else: the kernel makes them for a machine's own addresses.
const OWN_ROUTES: [RouteType; 4] = [RouteType::Local, RouteType::Broadcast, RouteType::Multicast, RouteType::Anycast];
/// Some VPNs write the default route as two halves, so that it stays beside the old one.
const HALF: u8 = 1;

/// The routes and addresses of a machine, without those of its routers for pods and the default route.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Neighbours {
    /// Destinations with their links; a link is empty where packets end at once.
    pub routes: BTreeSet<(IpNet, String)>,
    /// Own addresses with their links.
    pub addresses: BTreeSet<(IpAddr, String)>,
}

impl Neighbours {
    /// Those of this machine now.
    ///
    /// # Errors
    /// When the kernel cannot be queried.
    pub async fn read() -> Result<Self, Error> {
        let (links, routes) = rtnetlink::query(None, "links and routes", |socket| {
            Ok((rtnetlink::links(socket)?, rtnetlink::routes(socket)?))
        })
        .await?;
        let mut found = Self::default();
        for link in links.values().filter(|link| !link.name.starts_with(OWN_LINKS)) {
            let addresses = link.addresses.union(&link.unstable_addresses);
            found.addresses.extend(addresses.map(|address| (*address, link.name.clone())));
        }
        // All tables count: a VPN may have its own.
        for route in routes {
            let link = route.link.and_then(|index| links.get(&index)).map_or("", |link| &link.name);
            let is_own = link.starts_with(OWN_LINKS) || OWN_ROUTES.contains(&route.kind);
            if !is_own && route.destination.prefix_len() > HALF {
                found.routes.insert((route.destination, link.to_owned()));
            }
        }
        Ok(found)
    }
}
