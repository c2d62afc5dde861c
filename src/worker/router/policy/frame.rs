//! The chains that do not depend on policies: where packets are checked, and what always passes.
//!
//! Pods are identified by their links, so one element covers both families, whatever source address a pod claims. Traffic
//! is checked in the forward hook, after DNAT and before SNAT. Neighbor discovery and the router's own packets do not
//! pass that hook.
//!
//! The machine marks forwarded packets that carry the node's address, such as those that Docker masquerades, with a
//! fixed TTL. They must not pass as a pod's own node, and a packet mark does not survive the link to the router.

use super::drops;
use super::model::Builtin;
use super::table::{Chain, Family, Table};
use crate::Ipv6;
use crate::kernel::UPLINK;
use crate::rules::Own;
use ipnet::{Ipv4Net, Ipv6Net};
use network_model::policies::Direction;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// Chains that only rules refer to. If they are not in use, the table has been flushed.
pub(crate) const DROP_CHAINS: [&str; 2] = ["drop-ingress", "drop-egress"];
/// Such a chain in the machine's table.
pub(crate) const FORWARDED_CHAIN: &str = "mark-forwarded";
/// The set of isolated pods' links, each paired with itself.
pub(super) const HAIRPINS: &str = "hairpins";
/// The TTL that marks packets which the machine forwards under one of its own addresses. A packet mark would not survive
/// the link to the router.
const FORWARDED_TTL: u8 = 47;

/// The addresses of the node that enforces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalNode {
    /// The machine's addresses that count as a pod's own node.
    pub(super) addresses: BTreeSet<IpAddr>,
    pub(super) pods: Ipv4Net,
    pub(super) ipv6_pods: Option<Ipv6Net>,
    router: Ipv4Addr,
    api: Ipv4Addr,
    dns: Ipv4Addr,
}

impl LocalNode {
    /// A node whose IPv6 part is now `ipv6`, on a machine with the address `host_ipv6`.
    pub fn new(own: &Own, ipv6: Option<&Ipv6>, host_ipv6: Option<Ipv6Addr>) -> Self {
        let ipv4_addresses = own.hosts.iter().copied().chain([own.uplink]).map(IpAddr::V4);
        let ipv6_addresses = ipv6.into_iter().flat_map(|ipv6| host_ipv6.into_iter().chain([ipv6.uplink]));
        Self {
            addresses: ipv4_addresses.chain(ipv6_addresses.map(IpAddr::V6)).collect(),
            pods: own.pods,
            ipv6_pods: ipv6.map(|ipv6| ipv6.pods),
            router: own.router,
            api: own.api,
            dns: own.dns,
        }
    }

    /// A node with arbitrary addresses.
    pub(super) fn sample() -> Self {
        let [host, router, api, dns] = [1, 2, 3, 4].map(|last| Ipv4Addr::new(192, 0, 2, last));
        Self { addresses: [host.into()].into(), pods: Ipv4Net::default(), ipv6_pods: None, router, api, dns }
    }

    pub(super) fn families(&self) -> &'static [Family] {
        if self.ipv6_pods.is_some() { &[Family::Ipv4, Family::Ipv6] } else { &[Family::Ipv4] }
    }

    /// For each family, a match of the node's addresses in `field`, and the name of the TTL.
    fn matches(&self, field: &str) -> Vec<(String, &'static str)> {
        let of_family = |family: &Family| {
            let own = self.addresses.iter().filter(|address| Family::of(**address) == *family);
            let list = Vec::from_iter(own.map(IpAddr::to_string)).join(", ");
            let ttl = if *family == Family::Ipv6 { "ip6 hoplimit" } else { "ip ttl" };
            (format!("{} {field} {{ {list} }}", family.keyword()), ttl)
        };
        self.families().iter().map(of_family).collect()
    }
}

/// The set of the links of pods that are isolated in a direction, and the map that leads to their chains.
pub(super) fn pod_sets(direction: Direction) -> [String; 2] {
    ["isolated", "pods"].map(|suffix| format!("{}-{suffix}", direction.as_str()))
}

/// The sets of the links of pods that may not use a built-in service.
pub(super) const DENIED: [(Builtin, &str); 3] =
    [(Builtin::DnsUdp, "no-dns-udp"), (Builtin::DnsTcp, "no-dns-tcp"), (Builtin::Api, "no-api")];

/// The router's table without pods and policies.
pub(super) fn frame(node: &LocalNode) -> Table {
    let LocalNode { router, api, dns, .. } = node;
    let mut table = Table::default();
    let established = "ct state established,related accept";

    // Before DNAT, which leads these addresses to other nodes while the agent is away.
    let [no_udp, no_tcp, no_api] = DENIED.map(|(_, set)| format!("iifname @{set} goto drop-egress"));
    let builtins = vec![
        established.to_owned(),
        format!("ip daddr {{ {dns}, {router} }} udp dport 53 {no_udp}"),
        format!("ip daddr {{ {dns}, {router} }} tcp dport 53 {no_tcp}"),
        // On any port: masters of a local cluster have theirs at this address.
        format!("ip daddr {api} meta l4proto tcp {no_api}"),
        format!("ip daddr {router} tcp dport 443 {no_api}"),
    ];
    let hooked = |hook, rules| Chain { hook: Some(hook), rules: Arc::new(rules) };
    table.chains.insert("check-builtins".to_owned(), hooked("prerouting priority -140", builtins));

    // The router has decremented the TTL by now.
    let from_node = node.matches("saddr").into_iter();
    let from_node =
        from_node.map(|(own, ttl)| format!("iifname \"{UPLINK}\" {own} {ttl} != {} accept", FORWARDED_TTL - 1));
    let to_node = node.matches("daddr").into_iter().map(|(own, _)| format!("{own} accept"));
    let checked_builtins = format!("ct original ip daddr {{ {api}, {dns} }} accept");

    // Two base chains: an accept in the first one does not skip the second, so both ends must allow.
    for (direction, hook, link, exempt) in [
        (Direction::Egress, "forward priority 0", "iifname", Vec::from_iter(to_node.chain([checked_builtins]))),
        (Direction::Ingress, "forward priority 1", "oifname", Vec::from_iter(from_node)),
    ] {
        let ([isolated, pods], name) = (pod_sets(direction), direction.as_str());
        let other_link = if direction == Direction::Egress { "oifname" } else { "iifname" };
        let mut rules = vec![
            established.to_owned(),
            // Conntrack would pick a revoked connection up again as one in the other direction, which may be open.
            format!("tcp flags & syn == 0 ct state new {other_link} @{isolated} drop"),
            format!("{link} != @{isolated} accept"),
            format!("iifname . oifname @{HAIRPINS} accept"),
        ];
        rules.extend(exempt);
        // A lookup that races with the replacement of its element may miss.
        rules.extend([format!("{link} vmap @{pods}"), format!("goto drop-{name}")]);
        table.chains.insert(format!("check-{name}"), hooked(hook, rules));
        drops::add_chain(&mut table, direction);
    }
    table
}

/// The table on the machine, whose link to the router is `uplink`. It marks forwarded packets that have the node's address
/// as their source: those that Docker or a VPN has masqueraded, and forged ones, which Linux forwards over IPv6.
pub(crate) fn machine_table(node: &LocalNode, uplink: &str) -> Table {
    let mark = node.matches("saddr").into_iter().map(|(own, ttl)| format!("{own} {ttl} set {FORWARDED_TTL}"));
    let forwarded = vec![format!("oifname \"{uplink}\" meta iif != 0 goto {FORWARDED_CHAIN}")];
    // After SNAT.
    let hooked = Chain { hook: Some("postrouting priority 110"), rules: Arc::new(forwarded) };
    let chains = [("to-router".to_owned(), hooked), (FORWARDED_CHAIN.to_owned(), Chain::new(mark.collect()))];
    Table { chains: chains.into(), ..Table::default() }
}
