//! The limits of one node's feed. Namespaces share them: the one that uses most is refused first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use network_model::policies::feed::GroupId;

use crate::compile::{Compiled, Definition};

/// Most groups of one namespace for which every change of a pod in the cluster has to be examined.
pub(crate) const UNFILTERED_MAX: usize = 64;

/// Bounds what one node costs a master, and its agent. What is beyond them allows nothing.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Most rules, peers, exceptions and ports of all policies together.
    pub entries: usize,
    /// Most groups.
    pub groups: usize,
    /// Most members of all groups together. A selector that no index serves counts all pods that it is tried on.
    pub members: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { entries: 200_000, groups: 10_000, members: 500_000 }
    }
}

/// The groups of policies, each with the namespace that it counts against, in the order in which they are granted:
/// namespaces take turns, and within each the smaller policies come first.
pub(crate) fn groups_in_turn(policies: &[Arc<Compiled>]) -> Vec<(GroupId, &str, &Arc<Definition>)> {
    let mut policies: Vec<&Arc<Compiled>> = policies.iter().collect();
    policies.sort_by_key(|policy| policy.groups.len());
    let mut by_namespace: BTreeMap<&str, BTreeSet<GroupId>> = BTreeMap::new();
    let mut turns = Vec::new();
    for policy in policies {
        let known = by_namespace.entry(policy.namespace()).or_default();
        for (id, definition) in &policy.groups {
            if known.insert(*id) {
                turns.push((known.len(), (*id, policy.namespace(), definition)));
            }
        }
    }
    turns.sort_by_key(|(turn, _)| *turn);
    let mut seen = BTreeSet::new();
    turns.into_iter().map(|(_, group)| group).filter(|(id, ..)| seen.insert(*id)).collect()
}

/// Removes the rules of the largest policies of the largest namespaces until the rest has at most `limit` entries, and
/// says so.
pub(crate) fn limit_entries(policies: &mut BTreeMap<String, Arc<Compiled>>, limit: usize) -> Option<String> {
    let mut by_size: Vec<&mut Arc<Compiled>> = policies.values_mut().collect();
    by_size.sort_by_key(|policy| policy.entries);
    let mut by_namespace: BTreeMap<String, usize> = BTreeMap::new();
    let mut turns = Vec::new();
    for policy in by_size {
        let used = by_namespace.entry(policy.namespace().to_owned()).or_default();
        *used += policy.entries;
        turns.push((*used, policy));
    }
    turns.sort_by_key(|(used, _)| *used);
    let (mut total, mut largest) = (0, None);
    for (_, policy) in turns {
        if total + policy.entries > limit {
            largest = Some(policy.name.clone());
            *policy = Arc::new(policy.without_rules());
        }
        total += policy.entries;
    }
    largest.map(|name| {
        format!(
            "NetworkPolicy {name} allows nothing, because the policies of this node's pods have more than {limit} \
             rules, peers and ports: merge their ranges, or spread their pods over more nodes"
        )
    })
}
