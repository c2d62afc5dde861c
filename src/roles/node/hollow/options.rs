//! The options of a set of hollow nodes, and the name, labels and addresses of each. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use identity::node_labels::{self, HOLLOW};
use objects::validation::names;
use serde_json::{Value, json};

use crate::hollow::Error;

const ZONE: &str = "topology.kubernetes.io/zone";
/// Addresses come from 240.0.0.0/5, which is reserved: they are no pod's and no machine's, and real nodes send no
/// traffic to endpoints outside of the cluster's pod range.
const FIRST_ADDRESS: u32 = Ipv4Addr::new(240, 0, 0, 0).to_bits();
/// The simulated runtime takes 1,024 addresses for each node.
const BLOCK_BITS: u32 = 10;
const BLOCKS: u32 = 1 << (32 - 5 - BLOCK_BITS);

/// The options of a set of hollow nodes.
#[derive(Debug, Clone)]
pub struct Options {
    /// The number of nodes.
    pub nodes: u32,
    /// Nodes are named `PREFIX-0`, `PREFIX-1` and so on.
    pub prefix: String,
    /// The number of zones that they are spread over; 0 for none.
    pub zones: u32,
    /// The CPU capacity of each, in thousandths of a core.
    pub cpu_millis: u64,
    /// The memory capacity of each.
    pub memory_bytes: u64,
    /// The maximum number of pods on each.
    pub pods_max: u32,
    /// Additional labels.
    pub labels: BTreeMap<String, String>,
    /// Whether only pods that tolerate hollow nodes are scheduled on them.
    pub tainted: bool,
}

impl Options {
    /// Checks that the cluster will accept the names and labels.
    ///
    /// # Errors
    /// [`Error::Options`].
    pub fn check(&self) -> Result<(), Error> {
        // The name is also the value of the hostname label.
        let longest = self.name(self.nodes.saturating_sub(1));
        if [&self.prefix, &longest].iter().any(|name| !names::dns_label(name).is_empty()) {
            return Err(Error::Options(format!(
                "--prefix {:?} is invalid: use lower-case letters, digits and '-', for names of at most 63 characters",
                self.prefix
            )));
        }
        for (key, value) in &self.labels {
            if let Some(problem) = names::label_key(key).into_iter().chain(names::label_value(value)).next() {
                return Err(Error::Options(format!("--label {key}={value} is invalid: {problem}")));
            }
            if key == HOLLOW || !node_labels::agent_may_set(key) {
                return Err(Error::Options(format!("--label {key} is reserved: use a key in your own domain")));
            }
        }
        Ok(())
    }

    /// The label selector of these nodes.
    pub fn selector(&self) -> String {
        format!("{HOLLOW}={}", self.prefix)
    }

    pub(crate) fn name(&self, index: u32) -> String {
        format!("{}-{index}", self.prefix)
    }

    /// Whether one of these nodes has this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        let index = name.rsplit('-').next().and_then(|index| index.parse::<u32>().ok());
        index.is_some_and(|index| index < self.nodes && self.name(index) == name)
    }

    pub(crate) fn labels_of(&self, index: u32) -> BTreeMap<String, String> {
        let zone = index.checked_rem(self.zones).map(|zone| (ZONE.to_owned(), format!("zone-{zone}")));
        zone.into_iter().chain(self.labels.clone()).chain([(HOLLOW.to_owned(), self.prefix.clone())]).collect()
    }

    pub(crate) fn taints(&self) -> Vec<Value> {
        self.tainted.then(|| json!({"key": HOLLOW, "effect": "NoSchedule"})).into_iter().collect()
    }

    /// The first address of a node's block. The blocks of different prefixes rarely overlap.
    pub(crate) fn first_address(&self, index: u32) -> Ipv4Addr {
        let block = crc32fast::hash(self.prefix.as_bytes()).wrapping_add(index) % BLOCKS;
        Ipv4Addr::from_bits(FIRST_ADDRESS + (block << BLOCK_BITS))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn options(nodes: u32) -> Options {
        Options {
            nodes,
            prefix: "hollow".to_owned(),
            zones: 3,
            cpu_millis: 1000,
            memory_bytes: 1 << 30,
            pods_max: 110,
            labels: BTreeMap::new(),
            tainted: true,
        }
    }

    #[test]
    fn invalid_prefixes_and_labels_are_rejected() {
        assert!(options(1).check().is_ok());
        for prefix in ["", "Big", "a-", "a.b", &"a".repeat(60)] {
            assert!(Options { prefix: prefix.to_owned(), ..options(1000) }.check().is_err(), "{prefix}");
        }
        for (key, value) in [("a b", "c"), ("a", "b c"), (HOLLOW, "other"), ("node-role.kubernetes.io/gpu", "")] {
            let labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            assert!(Options { labels, ..options(1) }.check().is_err(), "{key}={value}");
        }
    }

    #[test]
    fn only_exact_generated_names_count_as_own_hollow_nodes() {
        let names = ["hollow-0", "hollow-9", "hollow-10", "hollow-01", "hollow-a-1", "hollow"];
        assert_eq!(names.map(|name| options(10).has_name(name)), [true, true, false, false, false, false]);
    }

    #[test]
    fn nodes_are_spread_over_zones() {
        assert_eq!([0, 2, 4].map(|index| options(5).labels_of(index)[ZONE].clone()), ["zone-0", "zone-2", "zone-1"]);
        assert!(!Options { zones: 0, ..options(5) }.labels_of(1).contains_key(ZONE));
    }

    #[test]
    fn hollow_nodes_get_distinct_address_blocks_in_the_reserved_ipv4_range() {
        let options = options(1 << 16);
        let blocks: std::collections::BTreeSet<_> = (0..options.nodes).map(|it| options.first_address(it)).collect();
        assert_eq!(blocks.len(), 1 << 16);
        assert!(blocks.iter().all(|first| (240..248).contains(&first.octets()[0])));
    }
}
