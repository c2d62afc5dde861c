//! Address ranges for pods and Services that hide nothing that this machine reaches.

use std::net::Ipv4Addr;

use master::Network;
use objects::allocation::AddressRange;
use router::kernel::Neighbours;
use serde::Deserialize;

use crate::Error;
use crate::local::layout;

/// Where ranges are looked for when the default is taken: the least common private addresses first. Docker's default pools,
/// in 172.16.0.0/12 and 192.168.0.0/16, are left out.
const SEARCHED: [AddressRange; 3] = [
    AddressRange::v4(Ipv4Addr::new(10, 192, 0, 0), 10),
    AddressRange::v4(Ipv4Addr::new(10, 0, 0, 0), 8),
    AddressRange::v4(Ipv4Addr::new(100, 64, 0, 0), 11),
];
/// Tailscale drops all traffic from this range that does not come from its own interface, and clouds use it internally.
const SHARED: AddressRange = AddressRange::v4(Ipv4Addr::new(100, 64, 0, 0), 10);
const DOCKER_CONFIG: &str = "/etc/docker/daemon.json";

/// Addresses that are in use.
#[derive(Debug)]
pub struct Used {
    range: AddressRange,
    /// For messages.
    description: String,
}

/// The routes, addresses and name servers of this machine, and the pools of its Docker.
pub async fn used() -> Result<Vec<Used>, Error> {
    let neighbours = Neighbours::read().await;
    let neighbours =
        neighbours.map_err(|error| Error::Machine(format!("failed to read the routing table: {error}")))?;
    let routes = neighbours.routes.iter().map(|(route, _)| (route.to_string(), format!("the route to {route}")));
    let addresses = neighbours.addresses.iter().filter(|(address, _)| address.is_ipv4());
    let addresses =
        addresses.map(|(address, link)| (format!("{address}/32"), format!("the address {address} of {link}")));
    let servers = layout::own_name_servers().into_iter().map(|it| (it.to_string(), format!("the name server {it}")));
    let pools = docker_pools(&std::fs::read_to_string(DOCKER_CONFIG).unwrap_or_default());
    let pools = pools.into_iter().map(|pool| (pool.clone(), format!("Docker's address pool {pool}")));
    let all = routes.chain(addresses).chain(servers).chain(pools);
    Ok(all.filter_map(|(range, description)| Some(Used { range: range.parse().ok()?, description })).collect())
}

fn docker_pools(config: &str) -> Vec<String> {
    #[derive(Default, Deserialize)]
    struct Daemon {
        #[serde(rename = "default-address-pools")]
        pools: Vec<Pool>,
    }
    #[derive(Deserialize)]
    struct Pool {
        #[serde(alias = "Base")]
        base: String,
    }
    let daemon: Daemon = serde_json::from_str(config.trim_start_matches('\u{feff}')).unwrap_or_default();
    daemon.pools.into_iter().map(|pool| pool.base).collect()
}

/// The ranges of a new cluster: those of the flags, and free ones for the rest.
pub fn choose(pods: Option<&str>, services: Option<&str>, used: &[Used]) -> Result<Network, String> {
    let given = |text: Option<&str>| text.and_then(|text| text.parse().ok());
    let pods = match pods {
        Some(pods) => pods.to_owned(),
        None => free(Network::DEFAULT.pods, given(services), used, "--pod-range")?,
    };
    let services = match services {
        Some(services) => services.to_owned(),
        None => free(Network::DEFAULT.services, given(Some(&pods)), used, "--service-range")?,
    };
    Network::founding(&pods, &services)
        .map_err(|error| error.replace("podRange", "--pod-range").replace("serviceRange", "--service-range"))
}

/// A range of the size of `default` that overlaps nothing; failing that, one that is only part of a wider route.
fn free(default: AddressRange, other: Option<AddressRange>, used: &[Used], flag: &str) -> Result<String, String> {
    let is_shared_in_use = used.iter().any(|used| used.range.overlaps(&SHARED));
    let searched = SEARCHED.iter().filter(|within| !(is_shared_in_use && within.overlaps(&SHARED)));
    let all = [default].into_iter().chain(searched.flat_map(|within| within.parts(default.bits(), 0)));
    let candidates: Vec<AddressRange> = all.filter(|range| other.is_none_or(|other| !other.overlaps(range))).collect();
    let apart = candidates.iter().find(|range| used.iter().all(|used| !used.range.overlaps(range)));
    let chosen = apart.or_else(|| candidates.iter().find(|range| used.iter().all(|used| !range.includes(&used.range))));
    chosen.map(ToString::to_string).ok_or_else(|| format!("found no free address range: pass {flag}"))
}

/// Fails if a range contains something that this machine uses. Returns warnings about wider routes that contain a range.
pub fn check(network: &Network, used: &[Used]) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    for (what, range) in [("pod range", network.pods), ("Service range", network.services)] {
        for Used { range: other, description } in used {
            if range.includes(other) {
                return Err(format!("the {what} {range} collides with {description} on this machine"));
            } else if other.includes(&range) {
                warnings.push(format!(
                    "the {what} {range} is part of {description}: hosts in {range} there will be unreachable"
                ));
            }
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(pods: Option<&str>, services: Option<&str>, used: &str) -> String {
        let used = used.split_whitespace().map(|it| Used { range: it.parse().unwrap(), description: it.to_owned() });
        let used: Vec<Used> = used.collect();
        let checked = choose(pods, services, &used).and_then(|network| {
            Ok(format!("{} {}, {} warnings", network.pods, network.services, check(&network, &used)?.len()))
        });
        checked.unwrap_or_else(|error| error)
    }

    #[test]
    fn chosen_cidrs_avoid_networks_in_use_on_the_host() {
        for (used, expected) in [
            ("192.168.1.0/24 172.17.0.0/16 fd00::/8", "10.244.0.0/15 10.96.0.0/16, 0 warnings"),
            ("10.245.3.0/24", "10.192.0.0/15 10.96.0.0/16, 0 warnings"),
            ("10.245.3.0/24 10.96.0.53/32", "10.192.0.0/15 10.194.0.0/16, 0 warnings"),
            ("10.128.0.0/9", "10.0.0.0/15 10.96.0.0/16, 0 warnings"),
            ("10.0.0.0/8", "100.64.0.0/15 100.66.0.0/16, 0 warnings"),
            ("10.0.0.0/8 100.100.100.100/32 10.244.0.9/32", "10.192.0.0/15 10.96.0.0/16, 2 warnings"),
        ] {
            assert_eq!(outcome(None, None, used), expected, "{used}");
        }
    }

    #[test]
    fn malformed_public_or_colliding_cidr_flags_are_rejected() {
        for (pods, services, expected) in [
            (Some("10.96.0.0/16"), None, "10.96.0.0/16 10.192.0.0/16"),
            (None, Some("10.244.0.0/16"), "10.192.0.0/15 10.244.0.0/16"),
            (Some("10.1.0.0/16"), None, "the pod range 10.1.0.0/16 collides with 10.1.2.0/24"),
            (Some("8.8.0.0/16"), None, "--pod-range"),
            (None, Some("x"), "--service-range"),
        ] {
            let outcome = outcome(pods, services, "10.1.2.0/24");
            assert!(outcome.contains(expected), "{outcome}");
        }
    }

    #[test]
    fn docker_pools_are_read_from_its_configuration() {
        let config = "\u{feff}{\"default-address-pools\": [{\"base\": \"10.244.0.0/16\", \"size\": 24}]}\r\n";
        assert_eq!(docker_pools(config), ["10.244.0.0/16"]);
        assert!(docker_pools("").is_empty() && docker_pools("{}").is_empty());
    }
}
