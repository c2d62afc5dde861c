//! Whether this process and the cluster have room for the nodes. Pure.

use identity::node_labels::HOLLOW;
use objects::conditions;
use serde_json::Value;

use crate::hollow::{Error, Options};

/// Open files beside the nodes' connections.
const SPARE_FILES: u64 = 64;

/// Each node keeps one connection to every master that it has used.
pub(crate) fn open_files(nodes: u32, masters: usize, limit: u64) -> Result<(), Error> {
    let needed = u64::from(nodes) * masters as u64 + SPARE_FILES;
    if needed > limit { Err(Error::OpenFiles { nodes, needed, limit }) } else { Ok(()) }
}

/// Fails if a node would take the name of a real one, or of one with another prefix.
pub(crate) fn names(options: &Options, existing: &[Value]) -> Result<(), Error> {
    let is_foreign = |node: &&Value| node["metadata"]["labels"][HOLLOW] != options.prefix;
    match existing.iter().filter(is_foreign).map(name).find(|name| options.has_name(name)) {
        Some(name) => Err(Error::NameTaken(name.to_owned())),
        None => Ok(()),
    }
}

/// The name of a node among these that the cluster considers alive.
pub(crate) fn running<'a>(options: &Options, existing: &'a [Value]) -> Option<&'a str> {
    let alive = existing.iter().filter(|node| conditions::is_true(&node["status"], "Ready"));
    alive.map(name).find(|name| options.has_name(name))
}

/// Fails unless every node gets a pod CIDR. `network` is from the response to a heartbeat.
pub(crate) fn pod_ranges(options: &Options, existing: &[Value], network: &Value) -> Result<(), Error> {
    let others = existing.iter().filter(|node| !options.has_name(name(node))).count() as u64;
    let needed = others + u64::from(options.nodes);
    for (key, range, node_bits) in [("podRange", &network["pods"], 24), ("podRangeIPv6", &network["ipv6"]["pods"], 64)]
    {
        let Some(range) = range.as_str() else { continue };
        let Some(bits) = range.rsplit('/').next().and_then(|bits| bits.parse::<u32>().ok()) else { continue };
        let total = 2_u64.saturating_pow(u32::saturating_sub(node_bits, bits));
        if needed > total {
            let (free, bits) = (total.saturating_sub(others), node_bits - needed.next_power_of_two().ilog2());
            return Err(Error::PodRange { key, range: range.to_owned(), free, nodes: options.nodes, bits });
        }
    }
    Ok(())
}

pub(crate) fn name(node: &Value) -> &str {
    node["metadata"]["name"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::hollow::options::tests::options;

    fn node(name: &str, prefix: Option<&str>, ready: &str) -> Value {
        json!({
            "metadata": {"name": name, "labels": {HOLLOW: prefix}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        })
    }

    #[test]
    fn only_dead_hollow_nodes_are_adopted() {
        let existing = [node("hollow-0", Some("hollow"), "Unknown"), node("hollow-1", Some("hollow"), "True")];
        assert!(names(&options(2), &existing).is_ok());
        assert_eq!((running(&options(1), &existing), running(&options(2), &existing)), (None, Some("hollow-1")));
        let real = [node("hollow-1", None, "Unknown")];
        assert!(names(&options(1), &real).is_ok());
        assert!(matches!(names(&options(2), &real), Err(Error::NameTaken(name)) if name == "hollow-1"));
    }

    #[test]
    fn every_node_needs_a_pod_cidr_of_each_family() {
        let existing = [node("real", None, "True"), node("hollow-0", Some("hollow"), "Unknown")];
        let check = |nodes, network| pod_ranges(&options(nodes), &existing, &network).map_err(|it| it.to_string());
        assert_eq!(check(511, json!({"pods": "10.244.0.0/15"})), Ok(()));
        let refused = check(512, json!({"pods": "10.244.0.0/15"})).unwrap_err();
        assert!(refused.contains("room for 511 more") && refused.contains("podRange of /14"), "{refused}");
        let refused = check(300, json!({"pods": "10.244.0.0/15", "ipv6": {"pods": "fd00::/56"}})).unwrap_err();
        assert!(refused.contains("podRangeIPv6 of /55"), "{refused}");
    }

    #[test]
    fn open_file_limit_must_cover_a_connection_from_every_node_to_every_master() {
        assert!(open_files(5000, 3, 20_000).is_ok());
        assert!(matches!(open_files(5000, 5, 20_000), Err(Error::OpenFiles { needed: 25_064, .. })));
    }
}
