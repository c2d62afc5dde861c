//! A group of pods that one node follows. It keeps no members: an event has the pod before and after the change.

use std::collections::BTreeSet;
use std::sync::Arc;

use network_model::policies::Pod;
use network_model::policies::feed::{Group, Member};
use objects::selector::Labels;
use objects::{Key, Resource};
use state::{Event, EventKind, State, Stored};
use store::{Filter, Property};

use crate::NAMESPACES;
use crate::compile::{Definition, Scope};
use crate::pods::{Endpoint, NODE_NAME, PODS, counts};

/// Most namespaces of a group that get a watch each. Beyond that, one watch covers all namespaces.
const WATCHES_MAX: usize = 16;

/// A group with the namespaces that it covers at one moment.
#[derive(Clone)]
pub(crate) struct Selection {
    definition: Arc<Definition>,
    /// `None` for all.
    namespaces: Option<Arc<BTreeSet<Arc<str>>>>,
    pub group: Group,
}

impl Selection {
    pub fn new(definition: Arc<Definition>, state: &State) -> Self {
        let namespaces: Option<BTreeSet<Arc<str>>> = match &definition.scope {
            Scope::One(name) => Some(BTreeSet::from([name.as_str().into()])),
            Scope::Selected(selector) if selector.is_everything() => None,
            Scope::Selected(selector) => {
                let selected = state.select(&Resource::from(NAMESPACES), "", selector);
                Some(selected.map(|namespace| Arc::from(&*namespace.key.name)).collect())
            }
        };
        let dns = namespaces.as_ref().is_none_or(|names| names.contains(Pod::DNS_NAMESPACE))
            && definition.pods.matches(&Pod::dns(Vec::new()).labels);
        let group = Group { ports: Arc::clone(&definition.ports), dns };
        Self { definition, namespaces: namespaces.map(Arc::new), group }
    }

    /// Whether a namespace has entered or left the group by `state`.
    pub fn is_outdated_by(&self, namespace: &Key, state: &State) -> bool {
        let (Scope::Selected(selector), Some(names)) = (&self.definition.scope, &self.namespaces) else { return false };
        let is_selected = state.get(namespace).is_some_and(|stored| selector.matches(&stored.meta().labels));
        is_selected != names.contains(&*namespace.name)
    }

    /// Whether a pod belongs to the group.
    pub fn contains(&self, pod: &Stored) -> bool {
        self.namespaces.as_ref().is_none_or(|names| names.contains(&*pod.key.namespace))
            && self.definition.pods.matches(&pod.meta().labels)
            && counts(pod)
    }

    /// All members on other nodes than `node`, and their cost: their number, or that of the objects that were examined
    /// if it is higher. `None` if the cost exceeds `limit`.
    pub fn members(&self, state: &State, node: &str, limit: usize) -> Option<(Vec<Member>, usize)> {
        let scopes: Vec<&str> = match &self.namespaces {
            Some(names) => names.iter().map(|name| &**name).collect(),
            None => vec![""],
        };
        let mut examined = match (&self.definition.scope, &self.namespaces) {
            (Scope::Selected(selector), Some(_)) if selector.required().next().is_none() => {
                state.count(&Resource::from(NAMESPACES))
            }
            _ => scopes.len().saturating_sub(1),
        };
        let (terms, mut members) = (State::terms_of(&self.definition.pods), Vec::new());
        for scope in scopes {
            let candidates = state.candidates(Key::new(PODS, scope, ""), &terms);
            for pod in candidates.take_while(|pod| scope.is_empty() || *pod.key.namespace == *scope) {
                members.extend(self.members_of(pod, node));
                examined += 1;
                if examined.max(members.len()) > limit {
                    return None;
                }
            }
        }
        let cost = examined.max(members.len());
        Some((members, cost))
    }

    /// The members that an event removes and adds; `None` if it changes nothing.
    pub fn difference(&self, event: &Event, node: &str) -> Option<(Vec<Member>, Vec<Member>)> {
        let before = event.previous.as_ref().map(|pod| self.members_of(pod, node)).unwrap_or_default();
        let after = if event.kind == EventKind::Deleted { Vec::new() } else { self.members_of(&event.current, node) };
        (before != after).then_some((before, after))
    }

    fn members_of(&self, pod: &Stored, node: &str) -> Vec<Member> {
        if pod.meta().field(NODE_NAME) == node || !self.contains(pod) {
            return Vec::new();
        }
        let endpoint = Endpoint::of(pod);
        self.group.members(&endpoint.addresses, &endpoint.ports)
    }

    /// Filters that together pass every change of a member, and none twice.
    pub fn filters(&self) -> Vec<Filter> {
        let filter = |namespace: Arc<str>| Filter { namespace, property: property(&self.definition.pods) };
        match self.namespaces.as_ref().filter(|names| names.len() <= WATCHES_MAX) {
            Some(names) => names.iter().cloned().map(filter).collect(),
            None => vec![filter("".into())],
        }
    }
}

/// A label that all selected pods have.
fn property(selector: &Labels) -> Property {
    let narrowest = selector.required().min_by_key(|(_, values)| values.len());
    let indexed = narrowest.filter(|(_, values)| values.len() <= WATCHES_MAX);
    indexed.map_or(Property::Any, |(key, values)| Property::Label(key.to_owned(), values.to_vec()))
}
