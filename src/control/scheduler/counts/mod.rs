//! Filters and scores InterPodAffinity and PodTopologySpread: for one template, the number of matching pods in each
//! topology domain. They are counted once from the pod index, and then follow the changes of the snapshot.

mod rules;
mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;

use placement::verdict::{Obstacle, TopologyRule};

use rules::{Rule, repelling_keys};

pub(crate) use topology::Topologies;
use topology::Topology;

use crate::filters::{matches_node_affinity, tolerates_taints};
use crate::pod::{PodInfo, Template};
use crate::selectors::Namespaces;
use crate::snapshot::{PodChange, Snapshot};

/// The counts of all rules of a template.
#[derive(Debug)]
pub(crate) struct Counts {
    template: Arc<Template>,
    counters: Vec<Counter>,
}

/// The counts of one rule.
#[derive(Debug)]
struct Counter {
    rule: Rule,
    topology: Arc<Topology>,
    by_domain: Vec<i32>,
    total: i64,
    /// Whether the rule selects the template's own pods.
    selects_own: bool,
    /// See [`Rule::weights`].
    weights: (i64, i64),
    /// Only for [`Rule::Spread`].
    skew: Option<Skew>,
}

/// What a required spread constraint needs to find its emptiest domain.
#[derive(Debug)]
struct Skew {
    /// For each node, whether the constraint includes it.
    included: Vec<bool>,
    /// The number of domains with an included node.
    domains: i64,
    /// The number of these domains by their count.
    histogram: BTreeMap<i32, i64>,
}

impl Counts {
    /// Counts for filters and scores.
    pub fn of(pod: &PodInfo, snapshot: &Snapshot, topologies: &mut Topologies) -> Self {
        let mut rules = Rule::filters(&pod.template, snapshot);
        rules.extend(Rule::scores(&pod.template));
        Self::count(pod, rules, snapshot, topologies)
    }

    /// Counts for filters only.
    pub fn for_filters(pod: &PodInfo, snapshot: &Snapshot, topologies: &mut Topologies) -> Self {
        Self::count(pod, Rule::filters(&pod.template, snapshot), snapshot, topologies)
    }

    fn count(pod: &PodInfo, rules: Vec<Rule>, snapshot: &Snapshot, topologies: &mut Topologies) -> Self {
        let own = &*pod.template;
        let required = own.terms.spread.iter().filter(|constraint| constraint.required);
        let required: Vec<_> = required.map(|one| topologies.get(Some(&one.topology_key), &snapshot.nodes)).collect();
        let counters = rules.into_iter().map(|rule| {
            let topology = topologies.get(rule.topology_key(own), &snapshot.nodes);
            let mut counter = Counter {
                skew: match rule {
                    Rule::Spread(index) => Some(Skew::new(pod, index, &topology, &required, snapshot)),
                    _ => None,
                },
                by_domain: vec![0; topology.size()],
                total: 0,
                selects_own: rule.selects(own, own, &snapshot.namespaces),
                weights: rule.weights(own),
                topology,
                rule,
            };
            for group in counter.rule.candidates(own, &snapshot.pods) {
                if counter.rule.selects(own, &group.template, &snapshot.namespaces) {
                    group.pods.iter().for_each(|(&(node, deleting), &number)| counter.add(node, deleting, number));
                }
            }
            counter
        });
        Self { template: Arc::clone(&pod.template), counters: counters.collect() }
    }

    /// Follows a change. Returns `false` if it needs a rule that is not counted, so that the counts are no longer valid.
    pub fn apply(&mut self, change: &PodChange, namespaces: &Namespaces) -> bool {
        let own = &*self.template;
        for counter in &mut self.counters {
            if counter.rule.selects(own, &change.template, namespaces) {
                counter.add(change.node, change.deleting, change.delta);
            }
        }
        let is_counted =
            |key: &str| self.counters.iter().any(|one| matches!(&one.rule, Rule::Repelled(known) if known == key));
        repelling_keys(&change.template, own, namespaces).all(is_counted)
    }

    /// Why a node is excluded, if it is.
    pub fn check(&self, node: usize) -> Option<&'static str> {
        Some(match self.violation(node)?.0 {
            TopologyRule::MissingLabel => {
                "node(s) didn't match pod topology spread constraints (missing required label)"
            }
            TopologyRule::Spread => "node(s) didn't match pod topology spread constraints",
            TopologyRule::Affinity => "node(s) didn't match pod affinity rules",
            TopologyRule::AntiAffinity => "node(s) didn't match pod anti-affinity rules",
            TopologyRule::Repelled => "node(s) didn't satisfy existing pods anti-affinity rules",
        })
    }

    /// As [`Counts::check`], with a pod that the rule counts in the node's domain. It scans the domain's pods.
    pub fn obstacle(&self, node: usize, snapshot: &Snapshot) -> Option<Obstacle> {
        let (violated, Counter { rule, topology, .. }) = self.violation(node)?;
        let domain = topology.domain_of(node).filter(|_| violated != TopologyRule::Affinity);
        let mut nodes =
            snapshot.indexes_by_name().filter(|index| domain.is_some() && topology.domain_of(*index) == domain);
        // The first by name, so that all masters name the same pod.
        let pod = nodes.find_map(|index| {
            let pods = snapshot.nodes[index].pods.iter();
            let counted = pods.filter(|other| rule.selects(&self.template, &other.template, &snapshot.namespaces));
            counted.min_by_key(|other| (&other.template.namespace, &other.name))
        });
        let key = rule.topology_key(&self.template).unwrap_or_default().to_owned();
        Some(Obstacle::Topology(violated, key, pod.map(|pod| (pod.template.namespace.clone(), pod.name.clone()))))
    }

    /// The first rule that excludes a node.
    fn violation(&self, node: usize) -> Option<(TopologyRule, &Counter)> {
        self.counters.iter().find_map(|counter| {
            let violated = match (&counter.rule, counter.at(node)) {
                (Rule::Spread(_), None) => Some(TopologyRule::MissingLabel),
                (Rule::Spread(index), Some(count)) => {
                    let constraint = &self.template.terms.spread[*index];
                    let least = counter.skew.as_ref().map_or(0, |skew| skew.least(constraint.domains_min));
                    (count + i64::from(counter.selects_own) - least > constraint.skew_max)
                        .then_some(TopologyRule::Spread)
                }
                (Rule::Affinity(_), Some(0)) if counter.selects_own && self.has_no_companion() => None,
                (Rule::Affinity(_), None | Some(0)) => Some(TopologyRule::Affinity),
                (Rule::AntiAffinity(_), Some(1..)) => Some(TopologyRule::AntiAffinity),
                (Rule::Repelled(_), Some(1..)) => Some(TopologyRule::Repelled),
                _ => None,
            };
            Some((violated?, counter))
        })
    }

    /// The raw scores of a node for preferred pod affinity (higher is better) and for spread (lower is better).
    pub fn scores(&self, node: usize) -> (i64, i64) {
        self.counters.iter().fold((0, 0), |(affinity, spread), counter| {
            let count = counter.at(node).unwrap_or(0);
            (affinity + counter.weights.0 * count, spread + counter.weights.1 * count)
        })
    }

    /// Appends the signature of a node. Nodes with equal signatures have equal counts, and a signature changes only with
    /// the node's own pods: it has the number of each shared domain, and the count of each domain of that node alone.
    pub fn sign(&self, node: usize, signature: &mut Vec<i64>) {
        signature.extend(self.counters.iter().map(|counter| match counter.topology.domain_of(node) {
            None => -1,
            Some(domain) if counter.topology.is_shared(domain) => -2 - domain as i64,
            Some(domain) => counter.by_domain[domain].into(),
        }));
    }

    /// Whether no pod satisfies the required affinity yet. Then the first pod of a group may go anywhere.
    fn has_no_companion(&self) -> bool {
        self.counters.iter().all(|counter| !matches!(counter.rule, Rule::Affinity(_)) || counter.total == 0)
    }
}

impl Counter {
    /// The count in the domain of a node; `None` if it is in none.
    fn at(&self, node: usize) -> Option<i64> {
        self.topology.domain_of(node).map(|domain| self.by_domain[domain].into())
    }

    fn add(&mut self, node: usize, deleting: bool, delta: i32) {
        let Some(domain) = self.topology.domain_of(node) else { return };
        if deleting && !self.rule.counts_deleting() {
            return;
        }
        let count = &mut self.by_domain[domain];
        if let Some(skew) = &mut self.skew {
            if !skew.included[node] {
                return;
            }
            skew.shift(*count, *count + delta);
        }
        *count += delta;
        self.total += i64::from(delta);
    }
}

impl Skew {
    /// For the constraint at `index`, with no pods counted. `required` are the topologies of all required constraints.
    fn new(pod: &PodInfo, index: usize, topology: &Topology, required: &[Arc<Topology>], snapshot: &Snapshot) -> Self {
        let constraint = &pod.template.terms.spread[index];
        let included = snapshot.nodes.iter().enumerate().map(|(index, node)| {
            required.iter().all(|topology| topology.domain_of(index).is_some())
                && (!constraint.honors_affinity || matches_node_affinity(pod, node))
                && (!constraint.honors_taints || tolerates_taints(pod, node))
        });
        let included: Vec<bool> = included.collect();
        let mut is_used = vec![false; topology.size()];
        for domain in (0..included.len()).filter(|node| included[*node]).filter_map(|node| topology.domain_of(node)) {
            is_used[domain] = true;
        }
        let domains = is_used.into_iter().map(i64::from).sum();
        Self { included, domains, histogram: BTreeMap::from([(0, domains)]) }
    }

    /// Records that the count of one domain has changed.
    fn shift(&mut self, from: i32, to: i32) {
        *self.histogram.entry(to).or_default() += 1;
        let left = self.histogram.entry(from).or_default();
        *left -= 1;
        if *left == 0 {
            self.histogram.remove(&from);
        }
    }

    /// The count of the emptiest domain; zero while there are fewer than `domains_min`.
    fn least(&self, domains_min: i64) -> i64 {
        let least = self.histogram.keys().next().filter(|_| self.domains >= domains_min);
        least.map_or(0, |count| (*count).into())
    }
}
