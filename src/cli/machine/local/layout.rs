//! The layout of a local cluster: its processes, their ports, and the places of their files.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use base::claims::{Claims, ranges_dir};
use config_model::RuntimeChoice;
use objects::allocation::{AddressRange, Ipv6Ranges, Network};
use serde::{Deserialize, Serialize};

use crate::Error;

/// Local nodes have addresses 127.0.0.11 and up, so that host ports of one do not collide with another's.
const NODE_ADDRESS_FIRST: u8 = 11;

/// The machine's routes.
const ROUTES: &str = "/proc/net/route";
/// The same for IPv6.
const ROUTES_IPV6: &str = "/proc/net/ipv6_route";
/// The machine's name servers, and those that systemd-resolved asks for it.
const RESOLVERS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
/// Where the ranges of local clusters are: 128 for pods and 64 for Services.
const LOCAL: Network = Network {
    pods: AddressRange::v4(Ipv4Addr::new(10, 128, 0, 0), 9),
    services: AddressRange::v4(Ipv4Addr::new(10, 64, 0, 0), 10),
    ipv6: None,
};
/// Length of the prefix of each.
const LOCAL_BITS: u8 = 16;

/// Name of the process that the kubeconfig's default context uses.
pub const GATEWAY: &str = "gateway";

/// A local cluster, as its folder describes it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Layout {
    /// Format of this file.
    pub version: u32,
    /// What runs containers.
    pub runtime: RuntimeChoice,
    /// Masters, the founder first.
    pub masters: Vec<LocalMaster>,
    /// Nodes.
    pub nodes: Vec<LocalNode>,
    /// Port of the gateway that the kubeconfig's default context uses.
    pub gateway: u16,
    /// Its address ranges; older releases knew the default ones only.
    #[serde(default)]
    pub ranges: Ranges,
    /// The nodes' `seccompDefault`, if `barque up` was given one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_default: Option<bool>,
}

/// The address ranges of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges {
    /// Addresses of pods.
    pub pods: String,
    /// Addresses of Services.
    pub services: String,
    /// IPv6 addresses of pods and of Services, if the cluster was made with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<(String, String)>,
}

/// A master of a local cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalMaster {
    /// Its name.
    pub name: String,
    /// Port of its API on 127.0.0.1.
    pub api: u16,
    /// Port for other masters.
    pub peers: u16,
}

/// A node of a local cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalNode {
    /// Its name.
    pub name: String,
    /// Its own loopback address.
    pub address: IpAddr,
    /// Port of its agent.
    pub port: u16,
    /// Port of its local endpoint to the API.
    pub gateway: u16,
}

impl Layout {
    /// Plans a new cluster in a folder. Its ports and address ranges are its own for as long as the folder exists, also while it is
    /// stopped.
    pub fn plan(dir: &Path, masters: u8, nodes: u8, runtime: RuntimeChoice) -> Result<Self, Error> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(Error::file("create", dir))?;
        let count = 2 * (usize::from(masters) + usize::from(nodes)) + 1;
        let mut ports =
            base::ports::for_folder(dir, count).map_err(Error::file("find free ports for", dir))?.into_iter();
        let mut draw = || ports.next().ok_or_else(|| Error::Usage("not enough free ports".into()));
        let masters = (1..=masters)
            .map(|number| Ok(LocalMaster { name: format!("master-{number}"), api: draw()?, peers: draw()? }))
            .collect::<Result<_, Error>>()?;
        let nodes = (1..=nodes)
            .map(|number| {
                Ok(LocalNode {
                    name: format!("node-{number}"),
                    address: IpAddr::V4(Ipv4Addr::new(127, 0, 0, NODE_ADDRESS_FIRST + number - 1)),
                    port: draw()?,
                    gateway: draw()?,
                })
            })
            .collect::<Result<_, Error>>()?;
        // A machine without this file has no routes.
        let mut used = routes(&std::fs::read_to_string(ROUTES).unwrap_or_default());
        used.extend(own_name_servers());
        let claims = ranges_dir();
        let ranges = Ranges::claim(&claims, dir, &used, base::random::u128())
            .map_err(Error::file("claim address ranges in", &claims))?;
        Ok(Self { version: 1, runtime, masters, nodes, gateway: draw()?, ranges, seccomp_default: None })
    }

    /// Reads the folder's plan; `None` when there is no cluster.
    pub fn load(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join("cluster.json");
        if path.exists() { Ok(Some(configuration::read(&path)?)) } else { Ok(None) }
    }

    /// Keeps the plan.
    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        Ok(configuration::write(&dir.join("cluster.json"), self)?)
    }

    /// The ports of all processes.
    pub fn ports(&self) -> Vec<u16> {
        let masters = self.masters.iter().flat_map(|master| [master.api, master.peers]);
        let nodes = self.nodes.iter().flat_map(|node| [node.port, node.gateway]);
        masters.chain(nodes).chain([self.gateway]).collect()
    }

    /// API addresses of all masters, `host:port`.
    pub fn api_addresses(&self) -> Vec<String> {
        self.masters.iter().map(|master| format!("127.0.0.1:{}", master.api)).collect()
    }
}

impl Default for Ranges {
    fn default() -> Self {
        Self::of(Network::DEFAULT)
    }
}

impl Ranges {
    fn of(network: Network) -> Self {
        Self { pods: network.pods.to_string(), services: network.services.to_string(), ipv6: None }
    }

    /// Draws ranges that no other local cluster has, unless all are taken, and claims them for the directory `owner`. The
    /// machine's routes do not show a cluster that is stopped or still starting.
    fn claim(claims: &Path, owner: &Path, routes: &[AddressRange], random: u128) -> std::io::Result<Self> {
        let claims = Claims::lock(claims)?;
        let taken = claims.taken()?;
        let claimed = taken.iter().filter_map(|name| name.replace('_', "/").parse().ok());
        let used: Vec<AddressRange> = claimed.chain(routes.iter().copied()).collect();
        let ranges = match (free(LOCAL.pods, &used, random), free(LOCAL.services, &used, random)) {
            (Some(pods), Some(services)) => Self::of(Network { pods, services, ipv6: None }),
            _ => Self::draw(routes, random),
        };
        ranges.add_to(&claims, owner)?;
        Ok(ranges)
    }

    /// Claims the ranges again. Claims are lost with the machine's temporary files, and when their owner is renamed.
    pub fn restore(&self, owner: &Path) -> std::io::Result<()> {
        self.add_to(&Claims::lock(&ranges_dir())?, owner)
    }

    fn add_to(&self, claims: &Claims<'_>, owner: &Path) -> std::io::Result<()> {
        let (names, taken) = ([&self.pods, &self.services].map(|range| range.replace('/', "_")), claims.taken()?);
        names.iter().filter(|name| !taken.contains(*name)).try_for_each(|name| claims.add(name, owner))
    }

    /// Ranges of a new cluster that avoid these routes, else the default ones.
    fn draw(routes: &[AddressRange], random: u128) -> Self {
        let pods = free(LOCAL.pods, routes, random).unwrap_or(Network::DEFAULT.pods);
        let services = free(LOCAL.services, routes, random).unwrap_or(Network::DEFAULT.services);
        Self::of(Network { pods, services, ipv6: None })
    }

    /// Adds ranges of IPv6 addresses, apart from the machine's routes.
    pub fn add_ipv6(&mut self) {
        // A machine without IPv6 has no such file.
        let known = routes_ipv6(&std::fs::read_to_string(ROUTES_IPV6).unwrap_or_default());
        let ranges = draw_ipv6(&known, base::random::u128());
        self.ipv6 = Some((ranges.pods.to_string(), ranges.services.to_string()));
    }
}

/// A part of `within` that overlaps none of `routes`. Where one route covers all parts, as that of a VPN may, it avoids
/// at least the narrower ones.
fn free(within: AddressRange, routes: &[AddressRange], random: u128) -> Option<AddressRange> {
    let apart = within.parts(LOCAL_BITS, random).find(|part| !routes.iter().any(|route| route.overlaps(part)));
    let narrower = |part: &AddressRange| routes.iter().any(|route| part.includes(route));
    apart.or_else(|| within.parts(LOCAL_BITS, random).find(|part| !narrower(part)))
}

/// Ranges of a random /48 of fd00::/8, as RFC 4193 has every site draw its own. Where a route covers all that are tried,
/// the last of them.
fn draw_ipv6(routes: &[AddressRange], random: u128) -> Ipv6Ranges {
    const DRAWS: u128 = 64;
    // An odd number of 40 bits, so that the places are all over the range.
    const STEP: u128 = 0x9e_3779_b97f;
    let site = |number: u128| {
        let id = random.wrapping_add(number * STEP) & 0xff_ffff_ffff;
        Ipv6Addr::from_bits((0xfd << 120) | (id << 80))
    };
    let is_apart = |site: &Ipv6Addr| !routes.iter().any(|route| route.overlaps(&AddressRange::v6(*site, 48)));
    Ipv6Ranges::of_site((0..DRAWS).map(site).find(is_apart).unwrap_or_else(|| site(DRAWS)))
}

/// The destinations in `/proc/net/route`, without default routes. Addresses and masks are hexadecimal numbers whose
/// bytes in memory are the address.
fn routes(text: &str) -> Vec<AddressRange> {
    let number = |field: Option<&&str>| u32::from_str_radix(field?, 16).ok();
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (destination, mask) = (number(fields.get(1))?, number(fields.get(7))?);
        let bits = u8::try_from(mask.count_ones()).ok().filter(|bits| *bits > 0)?;
        Some(AddressRange::v4(Ipv4Addr::from(destination.to_ne_bytes()), bits))
    };
    text.lines().skip(1).filter_map(route).collect()
}

/// The destinations in `/proc/net/ipv6_route`, without default routes.
fn routes_ipv6(text: &str) -> Vec<AddressRange> {
    let route = |line: &str| {
        let mut fields = line.split_whitespace();
        let first = u128::from_str_radix(fields.next()?, 16).ok()?;
        let bits = u8::from_str_radix(fields.next()?, 16).ok().filter(|bits| (1..=128).contains(bits))?;
        Some(AddressRange::v6(Ipv6Addr::from_bits(first), bits))
    };
    text.lines().filter_map(route).collect()
}

/// The IPv4 name servers of this machine.
pub fn own_name_servers() -> Vec<AddressRange> {
    RESOLVERS.iter().flat_map(|path| name_servers(&std::fs::read_to_string(path).unwrap_or_default())).collect()
}

/// The IPv4 name servers in a `resolv.conf`.
fn name_servers(text: &str) -> Vec<AddressRange> {
    let server = |line: &str| line.trim().strip_prefix("nameserver")?.trim().parse().ok();
    text.lines().filter_map(server).map(|address| AddressRange::v4(address, 32)).collect()
}

/// Folder of one process.
pub fn process_dir(dir: &Path, name: &str) -> PathBuf {
    dir.join(name)
}

/// Log of one process.
pub fn log_path(dir: &Path, name: &str) -> PathBuf {
    process_dir(dir, name).join("log")
}

/// The kubeconfig of a local cluster.
pub fn kubeconfig_path(dir: &Path) -> PathBuf {
    dir.join("kubeconfig")
}

/// Whether two paths lead to one folder.
pub fn is_same_folder(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    one == other || (inode(one).is_some() && inode(one) == inode(other))
}

/// The folder as an absolute path, so that processes started elsewhere find it.
pub fn absolute(dir: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(dir).map_err(Error::file("find", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_without_routes_get_different_ranges_until_all_are_taken() {
        let (claims, owner) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let claim = |owner: &Path| Ranges::claim(claims.path(), owner, &[], 7).unwrap();
        let all: Vec<Ranges> = (0..64).map(|_| claim(owner.path())).collect();
        let distinct: std::collections::BTreeSet<_> = all.iter().flat_map(|it| [&it.pods, &it.services]).collect();
        assert_eq!(distinct.len(), 128);
        assert_eq!(claim(owner.path()), all[0], "a range is shared when none is left");
        drop(owner);
        assert_eq!([claim(claims.path()), claim(claims.path())], all[..2], "ranges are free when their owner is gone");
    }

    #[test]
    fn layout_has_distinct_ports_and_round_trips_through_its_file() {
        let folder = tempfile::tempdir().unwrap();
        assert!(Layout::load(folder.path()).unwrap().is_none());
        let plan = Layout::plan(folder.path(), 3, 2, RuntimeChoice::Sim).unwrap();
        let mut ports = plan.ports();
        let count = ports.len();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!((count, ports.len()), (11, 11));
        plan.save(folder.path()).unwrap();
        let read = Layout::load(folder.path()).unwrap().expect("a cluster");
        assert_eq!(read.api_addresses(), plan.api_addresses());
        assert_eq!(read.nodes[1].address.to_string(), "127.0.0.12");
        assert_eq!(read.ranges, plan.ranges);
        // As older releases have written it.
        let mut old = serde_json::to_value(&plan).unwrap();
        old.as_object_mut().unwrap().remove("ranges");
        let old: Layout = serde_json::from_value(old).unwrap();
        assert_eq!((&*old.ranges.pods, &*old.ranges.services), ("10.244.0.0/15", "10.96.0.0/16"));
        assert_eq!(old.ranges.ipv6, None);
    }

    #[test]
    fn chosen_cidrs_do_not_overlap_host_routes() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
            eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
            bq1\t0002810A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
            tun0\t0000400A\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        let known = routes(table);
        let shown: Vec<String> = known.iter().map(AddressRange::to_string).collect();
        assert_eq!(shown, ["10.129.2.0/24", "10.64.0.0/16"]);
        let vpn: AddressRange = "10.0.0.0/8".parse().unwrap();
        let server = name_servers("# by hand\nnameserver\t10.255.255.53\nnameserver ::1\n").pop();
        for (more, random, pods, services) in [
            (None, 0, "10.128.0.0/16", "10.65.0.0/16"),
            (None, 1, "10.130.0.0/16", "10.65.0.0/16"),
            (None, 127, "10.255.0.0/16", "10.127.0.0/16"),
            (Some(vpn), 1, "10.130.0.0/16", "10.65.0.0/16"),
            (server, 127, "10.128.0.0/16", "10.127.0.0/16"),
        ] {
            let all: Vec<AddressRange> = known.iter().copied().chain(more).collect();
            let ranges = Ranges::draw(&all, random);
            assert_eq!((&*ranges.pods, &*ranges.services), (pods, services), "{random}");
            assert!(Network::founding(&ranges.pods, &ranges.services).is_ok());
        }
    }

    #[test]
    fn chosen_ipv6_cidrs_do_not_overlap_host_routes() {
        let line = |destination: &str, bits: &str| {
            let none = "0".repeat(32);
            format!("{destination:0<32} {bits} {none} 00 {none} 00000100 00000001 00000000 00000001     eth0\n")
        };
        let table = line("", "00") + &line("fe80", "40") + &line("fd0000000007", "40");
        let known = routes_ipv6(&table);
        let shown: Vec<String> = known.iter().map(AddressRange::to_string).collect();
        assert_eq!(shown, ["fe80::/64", "fd00:0:7::/64"]);
        let drawn = |routes: &[AddressRange], random| {
            let ranges = draw_ipv6(routes, random);
            let (pods, services) = (ranges.pods.to_string(), ranges.services.to_string());
            assert!(Network::DEFAULT.with_ipv6(Some(&pods), Some(&services)).is_ok(), "{pods} {services}");
            (pods, services)
        };
        assert_eq!(drawn(&known, 6), ("fd00:0:6::/56".into(), "fd00:0:6:ff00::/112".into()));
        assert_eq!(drawn(&known, 7).0, "fd9e:3779:b986::/56");
        // A VPN may have a route to all of them.
        drawn(&["fc00::/7".parse().unwrap()], u128::MAX);
    }
}
