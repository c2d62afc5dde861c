//! AddressPools, and whether their addresses can be used.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

use crate::floating::Problem;
use crate::floating::range::Range;

/// Most networks that a message lists.
const LISTED_MAX: usize = 5;

/// The spec of an AddressPool.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PoolSpec {
    /// Addresses, CIDRs and ranges `first-last`.
    pub addresses: Vec<String>,
    /// Whether Services get its addresses without asking; true if absent.
    pub auto_assign: Option<bool>,
}

impl PoolSpec {
    /// Whether one of its well-formed ranges contains an address.
    pub fn lists(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|text| text.parse::<Range>().is_ok_and(|range| range.contains(address)))
    }
}

/// A validated pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// Whether Services get its addresses without asking.
    pub auto_assign: bool,
    /// Its usable addresses; none if it is not Ready.
    pub ranges: Vec<Range>,
}

impl Pool {
    /// Whether an address is one of its usable ones.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}

/// Addresses that no pool may contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reserved {
    /// The addresses.
    pub range: Range,
    /// What has them, as in "the node n1".
    pub owner: String,
}

/// The usable ranges of each pool, or why it has none. `pools` are named and sorted oldest first: of two that overlap,
/// the older is used. `networks` are those on which nodes can announce addresses.
pub fn validate_pools(
    pools: &[(&str, &PoolSpec)],
    mut reserved: Vec<Reserved>,
    networks: &[IpNet],
) -> Vec<Result<Vec<Range>, Problem>> {
    let mut networks: Vec<IpNet> = networks.iter().map(IpNet::trunc).collect();
    networks.sort();
    networks.dedup();
    let validate = |(name, spec): &(&str, &PoolSpec)| {
        let usable = usable_ranges(spec, &reserved, &networks)?;
        reserved.extend(usable.iter().map(|&range| Reserved { range, owner: format!("the pool {name}") }));
        Ok(usable)
    };
    pools.iter().map(validate).collect()
}

fn usable_ranges(spec: &PoolSpec, reserved: &[Reserved], networks: &[IpNet]) -> Result<Vec<Range>, Problem> {
    let mut usable: Vec<Range> = Vec::new();
    for text in &spec.addresses {
        let range = text.parse::<Range>().map_err(|message| Problem::new("InvalidRange", message))?;
        if let Some(Reserved { range: other, owner }) = reserved.iter().find(|other| other.range.overlaps(&range)) {
            let message = format!("{text} overlaps {owner} ({other}): list only addresses that nothing else uses");
            return Err(Problem::new("Overlap", message));
        }
        if let Some(other) = usable.iter().find(|other| other.overlaps(&range)) {
            return Err(Problem::new(
                "Overlap",
                format!("{text} overlaps {other} of this pool: list each address once"),
            ));
        }
        let containing = networks.iter().filter(|network| range.is_within(network));
        let network = containing.max_by_key(|network| network.prefix_len()).ok_or_else(|| off_link(text, networks))?;
        usable.push(range.hosts_of(network).ok_or_else(|| {
            let message = format!("{text} is the network or broadcast address of {network}: list another address");
            Problem::new("InvalidRange", message)
        })?);
    }
    Ok(usable)
}

fn off_link(text: &str, networks: &[IpNet]) -> Problem {
    let listed: Vec<String> = networks.iter().take(LISTED_MAX).map(IpNet::to_string).collect();
    let message = if listed.is_empty() {
        "No node can announce addresses: that needs an upgraded agent with a router, on an Ethernet link. See `barque \
         net check`"
            .to_owned()
    } else {
        format!("No node's network contains {text}: list unused addresses of {}", listed.join(", "))
    };
    Problem::new("NoNodeOnNetwork", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(addresses: &str) -> PoolSpec {
        PoolSpec { addresses: addresses.split(' ').map(str::to_owned).collect(), auto_assign: None }
    }

    #[test]
    fn a_pool_is_usable_only_on_a_nodes_network_and_without_overlaps() {
        let networks = crate::floating::parse_networks("10.0.0.11/24,10.0.0.12/24,10.0.1.11/24,fd00::11/64");
        let reserved = [("10.0.0.11", "the node n1"), ("fd00::11", "the node n1"), ("10.244.0.0/15", "pods")]
            .map(|(range, owner)| Reserved { range: range.parse().unwrap(), owner: owner.to_owned() });
        let (older, broken) = (spec("10.0.0.100-10.0.0.109"), spec("10.0.0.200 10.0.0.11"));
        for (addresses, expected) in [
            ("10.0.0.240/28 10.0.1.0/30", "10.0.0.240-10.0.0.254 10.0.1.1-10.0.1.3"),
            ("fd00::8000:0:0:0/65", "fd00::8000:0:0:0-fd00::ffff:ffff:ffff:ffff"),
            ("10.0.0.200", "10.0.0.200"),
            ("10.0.0.0/28", "Overlap: 10.0.0.0/28 overlaps the node n1 (10.0.0.11)"),
            ("::/0", "Overlap: ::/0 overlaps the node n1 (fd00::11)"),
            ("10.245.0.1", "Overlap: 10.245.0.1 overlaps pods"),
            ("10.0.0.109-10.0.0.120", "Overlap: 10.0.0.109-10.0.0.120 overlaps the pool older"),
            ("10.0.0.50-10.0.0.60 10.0.0.60", "Overlap: 10.0.0.60 overlaps 10.0.0.50-10.0.0.60 of this pool"),
            (
                "10.0.2.5",
                "NoNodeOnNetwork: No node's network contains 10.0.2.5: list unused addresses of 10.0.0.0/24, 10.0.1",
            ),
            ("10.0.0.250-10.0.1.5", "NoNodeOnNetwork"),
            ("10.0.0.255", "InvalidRange"),
            ("10.0.0.50 10.0.0", "InvalidRange"),
        ] {
            let pools = [("older", &older), ("broken", &broken), ("new", &spec(addresses))];
            let results = validate_pools(&pools, reserved.to_vec(), &networks);
            assert!(results[0].is_ok() && results[1].is_err());
            match &results[2] {
                Ok(ranges) => assert_eq!(ranges.iter().map(Range::to_string).collect::<Vec<_>>().join(" "), expected),
                Err(Problem { reason, message }) => {
                    assert!(format!("{reason}: {message}").starts_with(expected), "{reason}: {message}");
                }
            }
        }
        let without_nodes = validate_pools(&[("older", &older)], Vec::new(), &[]).remove(0);
        assert!(without_nodes.unwrap_err().message.starts_with("No node can announce"));
    }
}
