//! Whether a cluster's address ranges are free on a machine. Whatever the machine reaches within them, it would no
//! longer reach: packets for it go to pods and Services.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use network_model::findings::Warning;
use pods::dns;
use router::kernel::{Neighbours, Router};

use crate::context::Context;
use crate::settings::{ClusterRanges, Settings};
use crate::upstream;

/// What a range has in common with a machine's network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Collisions {
    /// What the machine would be cut off from.
    pub refused: Vec<Warning>,
    /// Networks that contain a range. Only addresses of the range are lost to the machine, and it may use none of them.
    pub wider: Vec<Warning>,
}

/// Says whether a node may have its router, by the cluster's ranges; an error has the reasons why not. A node that has
/// or had one (`had_router`) keeps it in any case, also after a reboot: its pods rely on it.
pub(crate) async fn check(context: &Context, settings: &Settings, had_router: bool) -> Result<(), String> {
    let Collisions { refused, wider } = match find(context, settings).await {
        Ok(found) => found,
        Err(error) => {
            tracing::warn!(%error, "failed to check cluster CIDRs against host routes");
            return Ok(());
        }
    };
    let is_there = had_router || Router::exists(&context.cluster, &context.node);
    for Warning { problem, remedy } in wider.iter().chain(refused.iter().filter(|_| is_there)) {
        tracing::warn!(remedy, "{problem}");
    }
    if is_there || refused.is_empty() {
        return Ok(());
    }
    let reasons: Vec<String> =
        refused.iter().map(|Warning { problem, remedy }| format!("{problem}: {remedy}")).collect();
    Err(reasons.join("; "))
}

/// Compares the cluster's ranges with this machine's routes and addresses, and with its name servers and masters.
///
/// # Errors
/// When they cannot be read.
pub(crate) async fn find(context: &Context, settings: &Settings) -> Result<Collisions, router::kernel::Error> {
    let neighbours = Neighbours::read().await?;
    let mut servers = dns::name_servers(&std::fs::read_to_string(upstream()).unwrap_or_default());
    // A machine may ask the cluster's own name server, too.
    servers.retain(|server| *server != IpAddr::V4(settings.dns));
    let masters = context.client.endpoints().addresses();
    let mut others: Vec<(&str, IpAddr)> = servers.into_iter().map(|server| ("name server", server)).collect();
    others.extend(masters.iter().filter_map(|master| Some(("master", master.host().parse().ok()?))));
    Ok(compare(settings.cluster, &neighbours, &others))
}

/// `others` are addresses that the machine needs, each with what it is.
fn compare(ranges: ClusterRanges, neighbours: &Neighbours, others: &[(&str, IpAddr)]) -> Collisions {
    let mut found = Collisions::default();
    let named = [("pods", "podRange", ranges.pods), ("Services", "serviceRange", ranges.services)];
    for (what, key, range) in named {
        let range = IpNet::V4(range);
        let by = |link: &str| if link.is_empty() { String::new() } else { format!(" on interface {link}") };
        let cut_off = |subject: String| Warning {
            problem: format!("{subject} overlaps the CIDR of the cluster's {what}, {range}"),
            remedy: format!(
                "remove it from this machine, or create a new cluster with a different {key}, which cannot be changed later"
            ),
        };
        for (destination, link) in &neighbours.routes {
            if range.contains(destination) {
                found.refused.push(cut_off(format!("the machine's route to {destination}{}", by(link))));
            } else if destination.contains(&range) {
                found.wider.push(Warning {
                    problem: format!(
                        "the machine's route to {destination}{} contains the CIDR of the cluster's {what}, {range}: \
                         hosts in that range are unreachable through this route",
                        by(link)
                    ),
                    remedy: "none needed if no host on that network uses an address in this range".to_owned(),
                });
            }
        }
        // A route to its network says it already.
        let is_named = |address: &IpAddr| {
            neighbours.routes.iter().any(|(route, _)| range.contains(route) && route.contains(address))
        };
        let mut told = BTreeSet::new();
        let own =
            neighbours.addresses.iter().map(|(address, link)| (*address, format!("address {address}{}", by(link))));
        let others = others.iter().map(|(kind, address)| (*address, format!("{kind} {address}")));
        for (address, subject) in own.chain(others) {
            if range.contains(&address) && !is_named(&address) && told.insert(address) {
                found.refused.push(cut_off(format!("the machine's {subject}")));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlaps_inside_a_cluster_cidr_are_errors_and_wider_routes_are_warnings() {
        let ranges = ClusterRanges {
            pods: "10.244.0.0/15".parse().unwrap(),
            services: "10.96.0.0/16".parse().unwrap(),
            ipv6: None,
        };
        let cases = [
            // (routes, addresses, name server): refused, only told
            ("192.0.2.0/24 eth0", "192.0.2.7 eth0", "192.0.2.1", "", ""),
            ("172.17.0.0/16 docker0", "172.17.0.1 docker0", "127.0.0.53", "", ""),
            (
                "10.245.3.0/24 br-1",
                "10.245.3.1 br-1",
                "192.0.2.1",
                "route to 10.245.3.0/24 on interface br-1 … 10.244.0.0/15",
                "",
            ),
            ("10.96.0.0/16 tun0", "", "192.0.2.1", "route to 10.96.0.0/16 on interface tun0 … 10.96.0.0/16", ""),
            ("10.0.0.0/8 tun0", "10.1.2.3 tun0", "10.9.9.9", "", "10.0.0.0/8 10.0.0.0/8"),
            (
                "10.0.0.0/8 eth0",
                "10.244.7.7 eth0",
                "192.0.2.1",
                "address 10.244.7.7 on interface eth0 … 10.244.0.0/15",
                "10.0.0.0/8 10.0.0.0/8",
            ),
            ("192.0.2.0/24 eth0", "", "10.96.0.53", "name server 10.96.0.53 … 10.96.0.0/16", ""),
        ];
        for (routes, addresses, server, refused, told) in cases {
            let pair = |text: &str| text.split_once(' ').map(|(one, link)| (one.to_owned(), link.to_owned()));
            let neighbours = Neighbours {
                routes: pair(routes).into_iter().map(|(route, link)| (route.parse().unwrap(), link)).collect(),
                addresses: pair(addresses).into_iter().map(|(one, link)| (one.parse().unwrap(), link)).collect(),
            };
            let found = compare(ranges, &neighbours, &[("name server", server.parse().unwrap())]);
            let words: Vec<String> = found.refused.iter().map(|one| one.problem.clone()).collect();
            let mut left = words.join("; ");
            assert_eq!(left.is_empty(), refused.is_empty(), "{routes}: {left}");
            for part in refused.split(" … ") {
                let at = left.find(part).unwrap_or_else(|| panic!("{part} in {left}"));
                left = left.split_off(at + part.len());
            }
            let wider: Vec<&str> = found.wider.iter().filter_map(|one| one.problem.split(' ').nth(4)).collect();
            assert_eq!(wider.join(" "), told, "{routes}");
        }
    }
}
