//! Decides the content of the policy table. A policy is compiled again only when it has changed.

use network_model::policies::Direction;

use super::compile::{Compiled, Sets, Sources, compile, hashed_name};
use super::frame::{DENIED, HAIRPINS, LocalNode, frame, pod_sets};
use super::model::{Enforcement, Isolation, Peer, Policy, Rule};
use super::table::{Chain, Family, Set, Table};
use crate::rules::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Up to this many policies of a pod are tried in turn. More are compiled as one, so that their rules share lookups.
const SEQUENTIAL_POLICIES_MAX: usize = 8;
/// A policy with more rules, peers and ports keeps its own chain even then: each set of policies would get a copy.
const COMBINED_SIZE_MAX: usize = 64;
/// The most members that one plan copies into united sets. Further policies look up each of their groups in turn.
const COPIED_MEMBERS_MAX: usize = 100_000;

/// A direction and the keys of policies that are compiled as one.
type UnitId = (Direction, Vec<String>);
type Cache = BTreeMap<UnitId, Unit>;

/// Compiled policies. Both forms have the same entry chain.
struct Unit {
    policies: Vec<Arc<Policy>>,
    united: Compiled,
    /// Compiled once the united sets exceed [`COPIED_MEMBERS_MAX`].
    separate: Option<Compiled>,
}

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
        let all = keys.iter().filter_map(|key| Some((key.clone(), enforcement.policies.get(key)?.clone())));
        let combines = keys.len() > SEQUENTIAL_POLICIES_MAX;
        let (combined, separate): (Vec<_>, Vec<_>) =
            all.partition(|(_, policy)| combines && size(policy.rules(direction)) <= COMBINED_SIZE_MAX);
        let units = separate.into_iter().map(|one| vec![one]).chain([combined]).filter(|unit| !unit.is_empty());
        let (mut rules, families) = (Vec::new(), self.families);
        for unit in units {
            let (keys, policies): (Vec<String>, Vec<Arc<Policy>>) = unit.into_iter().unzip();
            let unit = self.compiled.entry((direction, keys)).or_insert_with_key(|id| {
                let (united, separate) = match previous.remove(id).filter(|old| old.policies == policies) {
                    Some(old) => (old.united, old.separate),
                    None => (compile_unit(id, &policies, families, Sets::United), None),
                };
                Unit { policies, united, separate }
            });
            rules.push(format!("jump {}", unit.united.entry));
        }
        rules.push(format!("goto drop-{}", direction.as_str()));
        Chain::new(rules)
    }

    /// Adds the chains of the compiled policies, and the sets that they refer to.
    fn add_policies(&mut self, enforcement: &Enforcement, table: &mut Table) {
        let mut groups: BTreeMap<&String, &Vec<String>> = BTreeMap::new();
        let mut named_ports = groups.clone();
        let (mut budget, families) = (COPIED_MEMBERS_MAX, self.families);
        for (id, Unit { policies, united, separate }) in &mut self.compiled {
            let copied = copied_members(&enforcement.groups, &united.groups, &groups)
                + copied_members(&enforcement.named_ports, &united.named_ports, &named_ports);
            let compiled: &Compiled = if copied <= budget {
                budget -= copied;
                united
            } else {
                separate.get_or_insert_with(|| compile_unit(id, policies, families, Sets::Separate))
            };
            table.chains.extend(compiled.chains.clone());
            groups.extend(&compiled.groups);
            named_ports.extend(&compiled.named_ports);
        }
        let mut add = |name: &str, set: &dyn Fn(Family) -> Set| {
            table.sets.extend(families.iter().map(|family| (format!("{name}-{}", family.keyword()), set(*family))));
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

fn compile_unit((direction, keys): &UnitId, policies: &[Arc<Policy>], families: &[Family], sets: Sets) -> Compiled {
    let rules = Vec::from_iter(policies.iter().flat_map(|policy| policy.rules(*direction)));
    compile(keys, *direction, &rules, families, sets)
}

/// How many members the united sets among `sources` would copy, apart from the sets that are `planned` already.
fn copied_members<T>(
    members: &BTreeMap<String, Arc<BTreeSet<T>>>,
    sources: &Sources,
    planned: &BTreeMap<&String, &Vec<String>>,
) -> usize {
    let united = sources.iter().filter(|(name, keys)| keys.len() > 1 && !planned.contains_key(name));
    united.flat_map(|(_, keys)| keys).filter_map(|key| members.get(key)).map(|set| set.len()).sum()
}

/// The number of rules, peers, exceptions and ports.
fn size(rules: &[Rule]) -> usize {
    let of_peer = |peer: &Peer| match peer {
        Peer::Group(_) => 1,
        Peer::Block { except, .. } => 1 + except.len(),
    };
    let of_rule = |rule: &Rule| {
        1 + rule.peers.iter().flatten().map(of_peer).sum::<usize>() + rule.ports.as_ref().map_or(0, Vec::len)
    };
    rules.iter().map(of_rule).sum()
}

/// The members of some sets. A single set is shared, not copied.
fn union<T: Ord + Copy>(sets: &BTreeMap<String, Arc<BTreeSet<T>>>, keys: &[String]) -> Arc<BTreeSet<T>> {
    match keys {
        [key] => sets.get(key).cloned().unwrap_or_default(),
        _ => Arc::new(keys.iter().filter_map(|key| sets.get(key)).flat_map(|set| set.iter().copied()).collect()),
    }
}
