//! Affinity, anti-affinity and topology spread constraints of a pod, parsed.

use k8s_openapi::api::core::v1::{Pod, PodAffinityTerm, TopologySpreadConstraint};
use objects::selector::Labels;

use crate::selectors::{LabelPairs, Namespaces, read_selector};

/// An affinity or anti-affinity term: the pods that it selects, and the topology domain in which they count.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    /// Selects the pods.
    pub selector: Labels,
    /// Namespaces by name.
    namespaces: Vec<String>,
    /// Namespaces by label.
    namespace_selector: Option<Labels>,
    /// Node label whose value is the topology domain.
    pub topology_key: String,
    /// Weight of a preferred term; 0 for a required one.
    pub weight: i64,
}

/// A topology spread constraint.
#[derive(Debug, Clone)]
pub(crate) struct Spread {
    pub selector: Labels,
    /// Node label whose value is the topology domain.
    pub topology_key: String,
    /// Most pods by which a domain may exceed the one with the fewest.
    pub skew_max: i64,
    /// With fewer domains than this, the fewest counts as zero.
    pub domains_min: i64,
    /// Whether the constraint filters nodes (or only scores them).
    pub required: bool,
    /// Whether only nodes count that match the node affinity of the pod.
    pub honors_affinity: bool,
    /// Whether only nodes count whose taints the pod tolerates.
    pub honors_taints: bool,
}

/// All these terms of a pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct Terms {
    pub affinity: Vec<Term>,
    pub anti_affinity: Vec<Term>,
    pub preferred: Vec<Term>,
    pub spread: Vec<Spread>,
}

impl Terms {
    pub fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else {
            return Self::default();
        };
        let own = pod.metadata.namespace.as_deref().unwrap_or("");
        let mut terms = Self::default();
        if let Some(affinity) = spec.affinity.as_ref().and_then(|affinity| affinity.pod_affinity.as_ref()) {
            let required = affinity.required_during_scheduling_ignored_during_execution.iter().flatten();
            terms.affinity.extend(required.map(|term| Term::of(term, own, 0)));
            let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
            terms.preferred.extend(preferred.map(|term| Term::of(&term.pod_affinity_term, own, term.weight.into())));
        }
        if let Some(affinity) = spec.affinity.as_ref().and_then(|affinity| affinity.pod_anti_affinity.as_ref()) {
            let required = affinity.required_during_scheduling_ignored_during_execution.iter().flatten();
            terms.anti_affinity.extend(required.map(|term| Term::of(term, own, 0)));
            let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
            terms
                .preferred
                .extend(preferred.map(|term| Term::of(&term.pod_affinity_term, own, -i64::from(term.weight))));
        }
        terms.spread.extend(spec.topology_spread_constraints.iter().flatten().map(Spread::of));
        terms
    }
}

impl Term {
    fn of(term: &PodAffinityTerm, own: &str, weight: i64) -> Self {
        let mut namespaces = term.namespaces.clone().unwrap_or_default();
        let namespace_selector = term.namespace_selector.as_ref().map(|selector| read_selector(Some(selector)));
        if namespaces.is_empty() && namespace_selector.is_none() {
            namespaces.push(own.to_owned());
        }
        Self {
            selector: read_selector(term.label_selector.as_ref()),
            namespaces,
            namespace_selector,
            topology_key: term.topology_key.clone(),
            weight,
        }
    }

    /// The namespace of the selected pods, if there can be only one.
    pub fn only_namespace(&self) -> Option<&str> {
        match (self.namespaces.as_slice(), &self.namespace_selector) {
            ([name], None) => Some(name.as_str()),
            _ => None,
        }
    }

    /// Whether the term selects a pod with these labels in `namespace`.
    pub fn matches(&self, namespace: &str, labels: &LabelPairs, namespaces: &Namespaces) -> bool {
        let by_label = |selector: &Labels| selector.matches(namespaces.get(namespace).map_or(&[][..], Vec::as_slice));
        self.selector.matches(labels)
            && (self.namespaces.iter().any(|name| name == namespace)
                || self.namespace_selector.as_ref().is_some_and(by_label))
    }
}

impl Spread {
    fn of(constraint: &TopologySpreadConstraint) -> Self {
        let selector = read_selector(constraint.label_selector.as_ref());
        Self {
            // Unlike in an affinity term, an empty selector counts no pods.
            selector: if selector.is_everything() { Labels::nothing() } else { selector },
            topology_key: constraint.topology_key.clone(),
            skew_max: constraint.max_skew.into(),
            domains_min: constraint.min_domains.unwrap_or(1).into(),
            required: constraint.when_unsatisfiable == "DoNotSchedule",
            honors_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }
}
