//! Addresses and ports with their endpoints, in two steps: one map says how many endpoints there are, and then there is
//! a map for each endpoint's position that says where it is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use network_model::view::{Port, Service};

use super::elements::{Key, Value};
use super::side::Side;
use super::sticky;
use super::table::{Kind, Rules};

/// Chains and maps for this many endpoints of a Service are always there, so that few changes need new ones.
const SPARE: usize = 16;

/// What an address and port lead to.
#[derive(Default)]
pub(super) struct Target {
    /// The endpoints; if there is none, connections are refused.
    pub endpoints: Vec<SocketAddr>,
    /// Whether there are endpoints that the traffic policy excludes. Without others, connections are then dropped, so
    /// that the client's next attempt can reach another node.
    pub elsewhere: bool,
    /// The chain that keeps clients at their endpoint.
    pub sticky: Option<Arc<str>>,
}

/// Addresses and ports with what they lead to.
pub(super) struct Destinations {
    /// The start of the names of its chains and maps.
    prefix: &'static str,
    services: BTreeMap<Key, Value>,
    slots: Vec<BTreeMap<Key, Value>>,
    /// The chains that draw one of so many endpoints.
    picks: BTreeMap<usize, Arc<str>>,
    unserved: BTreeSet<Key>,
}

impl Target {
    /// The endpoints of a port of a Service. Adds the chains of session affinity.
    pub fn new(rules: &mut Rules, prefix: &str, service: &Service, port: &Port, endpoints: Vec<SocketAddr>) -> Self {
        let timeout = service.affinity.filter(|_| !endpoints.is_empty());
        let sticky = timeout.map(|timeout| sticky::add(rules, prefix, service, port, timeout, &endpoints));
        Self { endpoints, elsewhere: false, sticky }
    }
}

impl Destinations {
    pub fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            services: BTreeMap::new(),
            slots: vec![BTreeMap::new(); SPARE],
            picks: (1..=SPARE).map(|count| (count, pick(prefix, count))).collect(),
            unserved: BTreeSet::new(),
        }
    }

    /// Leads an address and port to a target. The first target of an address and port counts; returns whether this is
    /// the first.
    pub fn lead(&mut self, key: Key, target: &Target) -> bool {
        if self.services.contains_key(&key) || self.unserved.contains(&key) {
            return false;
        }
        let count = target.endpoints.len();
        let value = match &target.sticky {
            Some(chain) => Value::Goto(chain.clone()),
            None if count > 0 => {
                Value::Goto(self.picks.entry(count).or_insert_with(|| pick(self.prefix, count)).clone())
            }
            None if target.elsewhere => Value::Drop,
            None => {
                return self.unserved.insert(key);
            }
        };
        self.services.insert(key, value);
        // With session affinity no packet reads these elements; they tell which connections end with an endpoint.
        self.slots.resize_with(self.slots.len().max(count), BTreeMap::new);
        for (slot, endpoint) in self.slots.iter_mut().zip(&target.endpoints) {
            slot.insert(key, Value::To(endpoint.ip(), endpoint.port()));
        }
        true
    }

    /// All addresses and ports that were led somewhere, or nowhere.
    pub fn keys(&self) -> impl Iterator<Item = Key> {
        self.services.keys().chain(&self.unserved).copied()
    }

    /// Addresses and ports without any endpoint. Cluster IPs are left out: whatever has no endpoint there is refused.
    pub fn refused(&self, own: &Side) -> BTreeMap<Key, Value> {
        let outside = self.unserved.iter().filter(|key| match key {
            Key::Port(address, ..) => !own.services.contains(address),
            Key::Pair(..) | Key::Address(_) => false,
        });
        outside.map(|key| (*key, Value::Member)).collect()
    }

    /// The node's own pods that are endpoints, each paired with itself.
    pub fn own_pods(&self, own: &Side) -> BTreeMap<Key, Value> {
        let targets = self.slots.iter().flat_map(BTreeMap::values).filter_map(|value| match value {
            Value::To(address, _) if own.pods.contains(address) => Some(*address),
            _ => None,
        });
        targets.map(|pod| (Key::Pair(pod), Value::Member)).collect()
    }

    /// Adds the maps and the chains that read them.
    pub fn finish(self, rules: &mut Rules) {
        let (prefix, ip) = (self.prefix, rules.family.word());
        rules.set(format!("{prefix}services"), Kind::Verdicts, self.services);
        for (count, chain) in self.picks {
            let slots: Vec<String> = (0..count).map(|slot| format!("{slot} : goto {prefix}slot-{slot}")).collect();
            let draw = format!("numgen random mod {count} vmap {{ {} }}", slots.join(", "));
            rules.chain(&*chain, "", vec![draw]);
        }
        for (number, elements) in self.slots.into_iter().enumerate() {
            let slot = format!("{prefix}slot-{number}");
            let lead = format!(
                "meta l4proto {{ tcp, udp, sctp }} dnat {ip} to {ip} daddr . meta l4proto . th dport map @{slot}"
            );
            rules.chain(slot.clone(), "", vec![lead]);
            rules.set(slot, Kind::Targets, elements);
        }
    }
}

fn pick(prefix: &str, count: usize) -> Arc<str> {
    format!("{prefix}pick-{count}").into()
}
