//! Recent drops: sets that the kernel fills, bounded in size and time.

use super::table::{Chain, Family, Set, Table};
use network_model::findings::Dropped;
use network_model::policies::Direction;
use network_model::view::Protocol;
use serde_json::Value;

/// The most entries of one set. A full set records no new flow until an entry expires; packets are still dropped.
const ENTRIES_MAX: usize = 1024;
/// How long an entry stays after its last packet.
const RETENTION_SECONDS: u64 = 300;

/// The names of all sets, with their directions.
pub(crate) fn drop_sets() -> impl Iterator<Item = (Direction, String)> {
    Direction::ALL.into_iter().flat_map(|direction| Family::ALL.map(|family| (direction, set_name(direction, family))))
}

fn set_name(direction: Direction, family: Family) -> String {
    format!("{}-drops-{}", direction.as_str(), family.keyword())
}

/// Adds the chain `drop-DIRECTION`, which records a packet and drops it.
pub(super) fn add_chain(table: &mut Table, direction: Direction) {
    // Late packets of closed connections are not worth an entry.
    let mut rules = vec!["ct state invalid drop".to_owned()];
    for family in Family::ALL {
        let (set, ip, address) = (set_name(direction, family), family.keyword(), family.address_type());
        let record = |port| format!("update @{set} {{ {ip} saddr . {ip} daddr . meta l4proto . {port} counter }}");
        rules.push(format!("meta l4proto {{ tcp, udp, sctp }} {}", record("th dport")));
        // A concatenation cannot contain a constant.
        rules.push(format!("meta l4proto != {{ tcp, udp, sctp }} {}", record("th dport & 0")));
        let declaration = format!(
            "type {address} . {address} . inet_proto . inet_service; flags dynamic,timeout; \
             timeout {RETENTION_SECONDS}s; size {ENTRIES_MAX};"
        );
        table.sets.insert(set, Set::Dynamic(declaration));
    }
    rules.push("drop".to_owned());
    table.chains.insert(format!("drop-{}", direction.as_str()), Chain::new(rules));
}

/// Reads the output of `nft --json --numeric-protocol list set`.
pub(crate) fn parse_drops(direction: Direction, listing: &[u8]) -> serde_json::Result<Vec<Dropped>> {
    let listing: Value = serde_json::from_slice(listing)?;
    let objects = listing["nftables"].as_array().into_iter().flatten();
    let entries = objects.filter_map(|object| object["set"]["elem"].as_array()).flatten();
    Ok(entries.filter_map(|entry| parse_entry(direction, &entry["elem"])).collect())
}

fn parse_entry(direction: Direction, entry: &Value) -> Option<Dropped> {
    let [source, destination, protocol, port] = entry["val"]["concat"].as_array()?.as_slice() else { return None };
    let protocol = match protocol.as_u64() {
        Some(6) => Some(Protocol::Tcp),
        Some(17) => Some(Protocol::Udp),
        Some(132) => Some(Protocol::Sctp),
        _ => None,
    };
    Some(Dropped {
        direction,
        source: source.as_str()?.parse().ok()?,
        destination: destination.as_str()?.parse().ok()?,
        port: protocol.zip(port.as_u64().and_then(|port| u16::try_from(port).ok())),
        packets: entry["counter"]["packets"].as_u64().unwrap_or(1),
        age_seconds: RETENTION_SECONDS.saturating_sub(entry["expires"].as_u64().unwrap_or(0) + 1),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_parsed_from_an_nft_listing() {
        let listing = br#"{"nftables": [{"metainfo": {"version": "1.0.6"}}, {"set": {"name": "d", "elem": [
            {"elem": {"val": {"concat": ["fd00::1", "fd00::2", 58, 0]}, "expires": 299, "counter": {"packets": 2}}},
            {"elem": {"val": {"concat": ["10.0.0.1", "10.0.0.2", 17, 53]}, "expires": 9, "counter": {"packets": 1}}}
        ]}}]}"#;
        let drops = parse_drops(Direction::Egress, listing).unwrap();
        let found = Vec::from_iter(drops.iter().map(|it| (it.source.to_string(), it.port, it.packets, it.age_seconds)));
        assert_eq!(found, [("fd00::1".into(), None, 2, 0), ("10.0.0.1".into(), Some((Protocol::Udp, 53)), 1, 290)]);
        assert_eq!(parse_drops(Direction::Egress, br#"{"nftables": [{"set": {"name": "d"}}]}"#).unwrap(), []);
        assert!(parse_drops(Direction::Egress, b"Error").is_err());
    }
}
