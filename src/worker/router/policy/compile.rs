//! Compiles the rules of one direction into chains, whose size is linear in the rules'.
//!
//! The entry chain matches peers and jumps to a chain that matches ports, or the reverse, so peers and ports are never
//! multiplied. Every chain accepts a connection or returns.

use super::model::{Peer, Ports, Rule};
use super::ranges::{self, Range};
use super::table::{Chain, Family};
use crate::kernel::hex;
use network_model::policies::Direction;
use network_model::view::Protocol;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

/// Up to this many ranges get a rule each; more share a set. The kernel keeps a table's sets in a list, so many small
/// sets would load in quadratic time.
const INLINE_RANGES_MAX: usize = 8;
/// Up to this many groups or named ports of a rule keep their own sets; more may be united in one, for the same reason.
const SEPARATE_SETS_MAX: usize = 16;
/// Up to this many different lists of ports are tried in turn; with more, single ports are looked up in a verdict map.
const SEQUENTIAL_LISTS_MAX: usize = 8;

/// The keys whose union is a set's content, by the set's name without the family.
pub(super) type Sources = BTreeMap<String, Vec<String>>;

/// The verdicts to try for each protocol and port.
type PortRules = BTreeMap<Protocol, BTreeMap<u16, Vec<String>>>;

/// One direction of one or several policies.
#[derive(Debug, Default)]
pub(super) struct Compiled {
    /// The name of the chain to jump to.
    pub entry: String,
    pub chains: BTreeMap<String, Chain>,
    pub groups: Sources,
    pub named_ports: Sources,
}

/// Whether many groups or named ports of one rule share a set, which takes a copy of their members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sets {
    United,
    Separate,
}

/// A name for a chain or set. Users' text reaches nftables only as this hash.
pub(super) fn hashed_name(prefix: &str, parts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(format!("{}:{}", part.as_ref().len(), part.as_ref()));
    }
    format!("{prefix}-{}", hex(&hash.finalize()[..12]))
}

/// Compiles the rules of the policies `keys` for a node with these families.
pub(super) fn compile(
    keys: &[String],
    direction: Direction,
    rules: &[&Rule],
    families: &[Family],
    sets: Sets,
) -> Compiled {
    // Rules with the same ports are combined. `None` stands for all peers.
    let mut by_ports: BTreeMap<Option<&[Ports]>, Option<Vec<&Peer>>> = BTreeMap::new();
    for rule in rules {
        let combined = by_ports.entry(rule.ports.as_deref()).or_insert_with(|| Some(Vec::new()));
        match (combined.as_mut(), &rule.peers) {
            (Some(all), Some(peers)) => all.extend(peers),
            _ => *combined = None,
        }
    }
    let entry = hashed_name(&format!("{}-policy", direction.as_str()), keys);
    let mut compiled = Compiled { entry, ..Compiled::default() };
    let uses_map = by_ports.len() > SEQUENTIAL_LISTS_MAX;
    let (mut lines, mut by_port) = (Vec::new(), PortRules::new());
    for (ports, peers) in by_ports {
        let peers = peers.map(|peers| peer_matches(&peers, direction, families, sets, &mut compiled.groups));
        let with_verdict = |peers: Vec<String>, verdict: &str| -> Vec<String> {
            peers.iter().map(|peer| format!("{peer} {verdict}")).collect()
        };
        if let Some(singles) = ports.filter(|_| uses_map).and_then(single_ports) {
            let verdict = peers.map(|peers| compiled.jump("allow", with_verdict(peers, "accept")));
            for (protocol, port) in singles {
                let rules = by_port.entry(protocol).or_default().entry(port).or_default();
                rules.push(verdict.as_deref().unwrap_or("accept").to_owned());
            }
            continue;
        }
        let ports = ports.map(|ports| port_rules(ports, families, sets, &mut compiled.named_ports));
        lines.extend(match (peers, ports) {
            (None, None) => vec!["accept".to_owned()],
            (None, Some(ports)) => ports,
            (Some(peers), None) => with_verdict(peers, "accept"),
            (Some(peers), Some(ports)) => with_verdict(peers, &compiled.jump("ports", ports)),
        });
    }
    for (protocol, ports) in by_port {
        let element = |(port, mut rules): (u16, Vec<String>)| {
            let verdict = if rules.len() == 1 { rules.remove(0) } else { compiled.jump("port", rules) };
            format!("{port} : {verdict}")
        };
        let elements = Vec::from_iter(ports.into_iter().map(element)).join(", ");
        lines.push(format!("meta l4proto {protocol} th dport vmap {{ {elements} }}"));
    }
    compiled.chains.insert(compiled.entry.clone(), Chain::new(lines));
    compiled
}

impl Compiled {
    /// Adds a chain and returns the verdict that leads to it. It is named by its content, so policies share it.
    fn jump(&mut self, prefix: &str, rules: Vec<String>) -> String {
        let name = hashed_name(prefix, &rules);
        let verdict = format!("jump {name}");
        self.chains.insert(name, Chain::new(rules));
        verdict
    }
}

/// The ports of a list without ranges and names.
fn single_ports(ports: &[Ports]) -> Option<BTreeSet<(Protocol, u16)>> {
    let single = |ports: &Ports| match ports {
        Ports::Range { protocol, first, last } if first == last => Some((*protocol, *first)),
        _ => None,
    };
    ports.iter().map(single).collect()
}

fn peer_matches(
    peers: &[&Peer],
    direction: Direction,
    families: &[Family],
    sets: Sets,
    sources: &mut Sources,
) -> Vec<String> {
    let field = match direction {
        Direction::Ingress => "saddr",
        Direction::Egress => "daddr",
    };
    let (mut groups, mut ipv4, mut ipv6) = (BTreeSet::new(), Vec::new(), Vec::new());
    for peer in peers {
        match peer {
            Peer::Group(key) => groups.extend([key]),
            Peer::Block { cidr, except } if cidr.addr().is_ipv6() => ipv6.extend(ranges::block(cidr, except)),
            Peer::Block { cidr, except } => ipv4.extend(ranges::block(cidr, except)),
        }
    }
    let sets = register("peers", groups, sets, sources);
    let mut matches = Vec::new();
    for family in families {
        let ip = family.keyword();
        let blocks = match family {
            // The ranges of IPv4 blocks fit into 32 bits.
            Family::Ipv4 => operands(std::mem::take(&mut ipv4), |bits| Ipv4Addr::from_bits(bits as u32).to_string()),
            Family::Ipv6 => operands(std::mem::take(&mut ipv6), ipv6_text),
        };
        let all = sets.iter().map(|set| format!("@{set}-{ip}")).chain(blocks);
        matches.extend(all.map(|operand| format!("{ip} {field} {operand}")));
    }
    matches
}

fn port_rules(ports: &[Ports], families: &[Family], sets: Sets, sources: &mut Sources) -> Vec<String> {
    let (mut names, mut numbers) = (BTreeSet::new(), BTreeMap::<Protocol, Vec<Range>>::new());
    for port in ports {
        match port {
            Ports::Named(key) => names.extend([key]),
            Ports::Range { protocol, first, last } => {
                numbers.entry(*protocol).or_default().push((u128::from(*first), u128::from(*last)));
            }
        }
    }
    let mut rules = Vec::new();
    for (protocol, ranges) in numbers {
        let all = operands(ranges, |port| port.to_string());
        rules.extend(all.iter().map(|ports| format!("meta l4proto {protocol} th dport {ports} accept")));
    }
    for set in register("named", names, sets, sources) {
        let keywords = families.iter().map(|family| family.keyword());
        rules.extend(keywords.map(|ip| format!("{ip} daddr . meta l4proto . th dport @{set}-{ip} accept")));
    }
    rules
}

/// Adds the sets for some groups or named ports to `sources`, and returns their names.
fn register(prefix: &str, keys: BTreeSet<&String>, sets: Sets, sources: &mut Sources) -> Vec<String> {
    let keys: Vec<String> = keys.into_iter().cloned().collect();
    let per_set = if sets == Sets::United && keys.len() > SEPARATE_SETS_MAX { keys.len() } else { 1 };
    let mut names = Vec::new();
    for keys in keys.chunks(per_set) {
        let name = hashed_name(prefix, keys);
        sources.insert(name.clone(), keys.to_vec());
        names.push(name);
    }
    names
}

/// The right-hand sides of the matches that together cover some ranges.
fn operands(ranges: Vec<Range>, show: impl Fn(u128) -> String) -> Vec<String> {
    let text =
        |(first, last): Range| if first == last { show(first) } else { format!("{}-{}", show(first), show(last)) };
    let all: Vec<String> = ranges::merge(ranges).into_iter().map(text).collect();
    if all.len() > INLINE_RANGES_MAX { vec![format!("{{ {} }}", all.join(", "))] } else { all }
}

/// All eight groups in hexadecimal: not every release of `nft` reads the dotted form of IPv4-mapped addresses.
fn ipv6_text(bits: u128) -> String {
    Ipv6Addr::from_bits(bits).segments().map(|group| format!("{group:x}")).join(":")
}
