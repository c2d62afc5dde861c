//! The rules that count other pods, and which pods each of them counts (`framework/plugins/interpodaffinity`,
//! `podtopologyspread`).

use std::collections::BTreeSet;

use crate::default_spread;
use crate::pod::Template;
use crate::pod_index::{Group, PodIndex};
use crate::pod_terms::{Spread, Term};
use crate::selectors::{HOST, Namespaces, ZONE};
use crate::snapshot::Snapshot;

/// The weight with which the required affinity of a running pod attracts the pods that it selects.
const REQUIRED_AFFINITY_WEIGHT: i64 = 1;

/// A rule for the pods of one template. Numbers are indexes into the template's terms.
#[derive(Debug, Clone)]
pub(super) enum Rule {
    /// A spread constraint with `DoNotSchedule`.
    Spread(usize),
    /// A term of required affinity.
    Affinity(usize),
    /// A term of required anti-affinity.
    AntiAffinity(usize),
    /// The required anti-affinity of other pods, in terms with this topology key.
    Repelled(String),
    /// A term of preferred affinity or anti-affinity.
    PreferredAffinity(usize),
    /// The preferred terms and the required affinity of other pods, in terms with this topology key.
    PreferredByOthers(String),
    /// A spread constraint with `ScheduleAnyway`, or a default one.
    PreferredSpread(Spread),
    /// Pods of the same owner, or without an owner those with equal labels. Upstream has no such rule.
    Siblings { by_zone: bool },
}

impl Rule {
    /// The rules that exclude nodes, in the order in which upstream reports them.
    pub fn filters(own: &Template, snapshot: &Snapshot) -> Vec<Self> {
        let terms = &own.terms;
        let spread = (0..terms.spread.len()).filter(|index| terms.spread[*index].required);
        // The template itself is included because its pods are about to be placed.
        let others = snapshot.pods.selecting(own).into_iter().map(|group| &*group.template).chain([own]);
        let keys: BTreeSet<&str> = others.flat_map(|other| repelling_keys(other, own, &snapshot.namespaces)).collect();
        spread
            .map(Self::Spread)
            .chain((0..terms.affinity.len()).map(Self::Affinity))
            .chain((0..terms.anti_affinity.len()).map(Self::AntiAffinity))
            .chain(keys.into_iter().map(|key| Self::Repelled(key.to_owned())))
            .collect()
    }

    /// The rules that score nodes.
    pub fn scores(own: &Template, snapshot: &Snapshot) -> Vec<Self> {
        let spread = own.terms.spread.iter().filter(|constraint| !constraint.required);
        let mut rules: Vec<Self> = spread.cloned().map(Self::PreferredSpread).collect();
        if rules.is_empty() {
            rules.extend([Self::Siblings { by_zone: false }, Self::Siblings { by_zone: true }]);
        }
        rules.extend(
            snapshot.default_selector(own).iter().flat_map(default_spread::constraints).map(Self::PreferredSpread),
        );
        rules.extend((0..own.terms.preferred.len()).map(Self::PreferredAffinity));
        let others = snapshot.pods.selecting(own).into_iter().map(|group| &*group.template).chain([own]);
        let preferences = others.flat_map(|other| preferences(other, own, &snapshot.namespaces));
        let keys: BTreeSet<&str> = preferences.map(|(key, _)| key).collect();
        rules.extend(keys.into_iter().map(|key| Self::PreferredByOthers(key.to_owned())));
        rules
    }

    /// Its spread constraint, if it is one.
    pub fn constraint<'a>(&'a self, own: &'a Template) -> Option<&'a Spread> {
        match self {
            Self::Spread(index) => Some(&own.terms.spread[*index]),
            Self::PreferredSpread(constraint) => Some(constraint),
            _ => None,
        }
    }

    /// Whether nodes are separate domains even if their labels are equal.
    pub fn is_per_node(&self) -> bool {
        matches!(self, Self::PreferredSpread(constraint) if constraint.topology_key == HOST)
    }

    /// The node label whose value is the domain; `None` for the node itself.
    pub fn topology_key<'a>(&'a self, own: &'a Template) -> Option<&'a str> {
        let terms = &own.terms;
        match self {
            Self::Spread(index) => Some(&terms.spread[*index].topology_key),
            Self::PreferredSpread(constraint) => Some(&constraint.topology_key),
            Self::Affinity(index) => Some(&terms.affinity[*index].topology_key),
            Self::AntiAffinity(index) => Some(&terms.anti_affinity[*index].topology_key),
            Self::PreferredAffinity(index) => Some(&terms.preferred[*index].topology_key),
            Self::Repelled(key) | Self::PreferredByOthers(key) => Some(key),
            Self::Siblings { by_zone } => by_zone.then_some(ZONE),
        }
    }

    /// What one pod of `other` adds to the count of its domain.
    pub fn weight(&self, own: &Template, other: &Template, namespaces: &Namespaces) -> i64 {
        match self {
            Self::PreferredByOthers(key) => {
                preferences(other, own, namespaces).filter(|(known, _)| known == key).map(|(_, weight)| weight).sum()
            }
            _ if !self.selects(own, other, namespaces) => 0,
            Self::PreferredAffinity(index) => own.terms.preferred[*index].weight,
            _ => 1,
        }
    }

    /// Whether pods that are being deleted count. For affinity they do until they are gone.
    pub fn counts_deleting(&self) -> bool {
        !matches!(self, Self::Spread(_) | Self::PreferredSpread(_) | Self::Siblings { .. })
    }

    /// Whether the pods of `other` count.
    pub fn selects(&self, own: &Template, other: &Template, namespaces: &Namespaces) -> bool {
        let (terms, namespace, labels) = (&own.terms, &other.namespace, &other.labels);
        match self {
            Self::Spread(index) => own.namespace == *namespace && terms.spread[*index].selector.matches(labels),
            Self::PreferredSpread(constraint) => own.namespace == *namespace && constraint.selector.matches(labels),
            // One pod must match all the terms: two that match half of them each do not satisfy the affinity.
            // A nominated pod may never arrive, so its reservation satisfies none.
            Self::Affinity(_) => {
                !other.is_reservation && terms.affinity.iter().all(|term| term.matches(namespace, labels, namespaces))
            }
            Self::AntiAffinity(index) => terms.anti_affinity[*index].matches(namespace, labels, namespaces),
            Self::PreferredAffinity(index) => terms.preferred[*index].matches(namespace, labels, namespaces),
            Self::PreferredByOthers(key) => preferences(other, own, namespaces).any(|(known, _)| known == key),
            Self::Repelled(key) => repelling_keys(other, own, namespaces).any(|repelling| repelling == key),
            Self::Siblings { .. } => {
                own.owner == other.owner
                    && own.namespace == *namespace
                    && (own.owner.is_some() || !labels.is_empty() && own.labels == *labels)
            }
        }
    }

    /// A superset of the groups that the rule selects.
    pub fn candidates<'a>(&self, own: &Template, pods: &'a PodIndex) -> Vec<&'a Group> {
        let terms = &own.terms;
        let of_spread = |constraint: &Spread| pods.selected_by(&constraint.selector, Some(own.namespace.as_str()));
        let of_term = |term: &Term| pods.selected_by(&term.selector, term.only_namespace());
        match self {
            Self::Spread(index) => of_spread(&terms.spread[*index]),
            Self::PreferredSpread(constraint) => of_spread(constraint),
            Self::Affinity(index) => of_term(&terms.affinity[*index]),
            Self::AntiAffinity(index) => of_term(&terms.anti_affinity[*index]),
            Self::PreferredAffinity(index) => of_term(&terms.preferred[*index]),
            Self::Repelled(_) | Self::PreferredByOthers(_) => pods.selecting(own),
            Self::Siblings { .. } => pods.siblings_of(own),
        }
    }
}

/// The topology keys of the terms by which the required anti-affinity of `other` selects `own`.
///
/// A reservation also repels the pods of lower priority that its required spread counts. Otherwise the replacements of its
/// victims could return to its domain, and would have to be evicted again.
pub(super) fn repelling_keys<'a>(
    other: &'a Template,
    own: &'a Template,
    namespaces: &'a Namespaces,
) -> impl Iterator<Item = &'a str> {
    let terms = other.terms.anti_affinity.iter().filter(|term| term.matches(&own.namespace, &own.labels, namespaces));
    let guards_spread = other.is_reservation && own.priority < other.priority && own.namespace == other.namespace;
    let spread =
        other.terms.spread.iter().filter(move |one| guards_spread && one.required && one.selector.matches(&own.labels));
    terms.map(|term| term.topology_key.as_str()).chain(spread.map(|one| one.topology_key.as_str()))
}

/// The topology key and the weight of each term by which `other` attracts `own`, or with a negative weight avoids it.
pub(super) fn preferences<'a>(
    other: &'a Template,
    own: &'a Template,
    namespaces: &'a Namespaces,
) -> impl Iterator<Item = (&'a str, i64)> {
    let required = other.terms.affinity.iter().map(|term| (term, REQUIRED_AFFINITY_WEIGHT));
    required
        .chain(other.terms.preferred.iter().map(|term| (term, term.weight)))
        .filter(|(term, _)| term.matches(&own.namespace, &own.labels, namespaces))
        .map(|(term, weight)| (term.topology_key.as_str(), weight))
}
