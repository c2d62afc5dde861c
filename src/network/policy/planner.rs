//! Decides the content of the policy table. A policy is compiled again only when it has changed.

use super::compile::{Compiled, compile, hashed_name};
use super::frame::{DENIED, HAIRPINS, LocalNode, frame, pod_sets};
use super::model::{Direction, Enforcement, Isolation, Policy};
use super::table::{Chain, Family, Set, Table};
use crate::rules::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Compiled policies by direction and key, each with its source.
type Cache = BTreeMap<(Direction, String), (Arc<Policy>, Compiled)>;

/// Turns [`Enforcement`]s into tables.
#[derive(Default)]
pub(crate) struct Planner {
    /// The policies of the last plan.
    compiled: Cache,
    /// The families that they were compiled for.
    families: &'static [Family],
}

impl Planner {
    /// The table for a node; `None` if no pod is isolated.
    pub fn plan(&mut self, enforcement: &Enforcement, node: &LocalNode) -> Option<Table> {
        let mut previous = std::mem::take(&mut self.compiled);
        if enforcement.is_empty() {
            return None;
        }
        if std::mem::replace(&mut self.families, node.families()) != node.families() {
            previous.clear();
        }
        let mut table = frame(node);
        let mut all_isolated = BTreeSet::new();
        for direction in Direction::ALL {
            // Pods with the same policies share a chain.
            let (mut shared, mut verdicts) = (BTreeMap::new(), BTreeMap::new());
            for (address, pod) in enforcement.pods.iter() {
                let keys = pod.policies(direction);
                if keys.is_empty() {
                    continue;
                }
                let verdict = shared.entry(keys).or_insert_with(|| {
                    let name = hashed_name(&format!("{}-pods", direction.as_str()), keys);
                    table.chains.insert(name.clone(), self.pod_chain(enforcement, direction, keys, &mut previous));
                    Value::Goto(name.into())
                });
                verdicts.insert(*address, verdict.clone());
                all_isolated.insert(*address);
            }
            let [isolated, pods] = pod_sets(direction);
            table.sets.insert(isolated, Set::Links(verdicts.keys().copied().collect()));
            table.sets.insert(pods, Set::Verdicts(verdicts));
        }
        table.sets.insert(HAIRPINS.to_owned(), Set::Hairpins(all_isolated));
        for (builtin, name) in DENIED {
            let allows = |key: &String| enforcement.policies.get(key).is_some_and(|it| it.builtins.contains(&builtin));
            let denied =
                enforcement.pods.iter().filter(|(_, pod)| !pod.egress.is_empty() && !pod.egress.iter().any(allows));
            table.sets.insert(name.to_owned(), Set::Links(denied.map(|(address, _)| *address).collect()));
        }
        self.add_policies(enforcement, &mut table);
        Some(table)
    }

    /// The chain that tries each of some policies, and drops what none accepts.
    fn pod_chain(
        &mut self,
        enforcement: &Enforcement,
        direction: Direction,
        keys: &BTreeSet<String>,
        previous: &mut Cache,
    ) -> Chain {
        let (mut rules, families) = (Vec::new(), self.families);
        for (key, policy) in keys.iter().filter_map(|key| enforcement.policies.get_key_value(key)) {
            let (_, compiled) = self.compiled.entry((direction, key.clone())).or_insert_with_key(|id| {
                let unchanged = previous.remove(id).filter(|(old, _)| old == policy).map(|(_, compiled)| compiled);
                (
                    policy.clone(),
                    unchanged.unwrap_or_else(|| compile(key, direction, policy.rules(direction), families)),
                )
            });
            rules.push(format!("jump {}", compiled.entry));
        }
        rules.push(format!("goto drop-{}", direction.as_str()));
        Chain::new(rules)
    }

    /// Adds the chains of the compiled policies, and the sets that they refer to.
    fn add_policies(&self, enforcement: &Enforcement, table: &mut Table) {
        let mut groups: BTreeMap<&String, &Vec<String>> = BTreeMap::new();
        let mut named_ports = groups.clone();
        for (_, compiled) in self.compiled.values() {
            table.chains.extend(compiled.chains.clone());
            groups.extend(&compiled.groups);
            named_ports.extend(&compiled.named_ports);
        }
        let mut add = |name: &str, set: &dyn Fn(Family) -> Set| {
            table
                .sets
                .extend(self.families.iter().map(|family| (format!("{name}-{}", family.keyword()), set(*family))));
        };
        for (name, keys) in groups {
            let members = union(&enforcement.groups, keys);
            add(name, &|family| Set::Addresses(family, members.clone()));
        }
        for (name, keys) in named_ports {
            let members = union(&enforcement.named_ports, keys);
            add(name, &|family| Set::Ports(family, members.clone()));
        }
    }
}

/// A table that uses the kernel features which policies need.
pub(crate) fn sample() -> Table {
    let isolation = Isolation { ingress: [String::new()].into(), ..Isolation::default() };
    let enforcement = Enforcement { pods: Arc::new([(Ipv4Addr::UNSPECIFIED, isolation)].into()), ..Default::default() };
    Planner::default().plan(&enforcement, &LocalNode::sample()).unwrap_or_default()
}

/// The members of some sets. A single set is shared, not copied.
fn union<T: Ord + Copy>(sets: &BTreeMap<String, Arc<BTreeSet<T>>>, keys: &[String]) -> Arc<BTreeSet<T>> {
    match keys {
        [key] => sets.get(key).cloned().unwrap_or_default(),
        _ => Arc::new(keys.iter().filter_map(|key| sets.get(key)).flat_map(|set| set.iter().copied()).collect()),
    }
}
