//! What one node has to know to enforce NetworkPolicies, derived from the state and kept up to date. The messages are
//! those of [`network_model::policies::feed`].
//!
//! The node's own pods and their policies are recomputed from one state whenever one of them changes, so a pod always
//! comes with policies that are at least as new as the pod. Peers follow events: each group has filtered watches, and a
//! change of a pod reaches only the nodes whose policies can name it.
//!
//! A stream begins with a linearizable read and everything in it, so it needs neither resumption nor a revision floor.
//! With a reflector for each selector instead, a node would hold hundreds of watches, learn other pods' names and
//! labels, and not know whether its policies are as new as a pod.

mod compile;
mod group;
mod limits;
mod pods;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use network_model::policies::feed::{Change, Group, GroupId, Members, OwnPod, Summary};
use objects::{Key, Resource};
use state::{Event, EventKind, State, Stored, Term};
use store::{Filter, Property, Store};

pub use limits::Limits;

use compile::{Compiled, Definition};
use group::Selection;
use limits::{UNFILTERED_MAX, groups_in_turn, limit_entries};
use pods::{Endpoint, NODE_NAME, PODS, counts};
use watches::{Delivery, Subscription, Topic, Watches};

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const NAMESPACES: &str = "namespaces";

/// Most deliveries of watches in one update.
const DELIVERIES_MAX: usize = 256;

/// The feed of one node.
pub struct Feed {
    store: Store,
    node: String,
    limits: Limits,
    watches: Watches,
    _subscriptions: [Subscription; 4],
    /// By uid, with what the node was told.
    pods: BTreeMap<String, (Arc<Stored>, OwnPod)>,
    policies: BTreeMap<String, Arc<Compiled>>,
    groups: BTreeMap<GroupId, Followed>,
    /// The groups that are empty because of the limits.
    refused: BTreeSet<GroupId>,
    /// The cost of all groups: see [`Limits::members`].
    cost: usize,
    summary: Option<Summary>,
}

/// A group whose members the node has.
struct Followed {
    selection: Selection,
    /// The namespace that it counts against.
    owner: String,
    cost: usize,
    /// Whether every change of a pod in the cluster is examined for it.
    is_unfiltered: bool,
    _subscriptions: Vec<Subscription>,
}

/// An update that is being put together.
#[derive(Default)]
struct Pending {
    changes: Vec<Change>,
    /// Whether the node's pods, policies or groups have to be recomputed.
    is_outdated: bool,
    /// The namespaces that have changed.
    namespaces: BTreeSet<Key>,
}

impl Feed {
    /// Starts to follow the store after `state`. Also returns the first update, which has everything.
    pub fn open(store: Store, node: &str, state: &State, limits: Limits) -> (Self, Vec<Change>) {
        let (mut watches, from) = (Watches::default(), state.revision());
        let own = Filter { property: Property::Field(NODE_NAME, node.to_owned()), ..Filter::default() };
        let subscriptions = [
            watches.add(Topic::OwnPods, store.watch_filtered(PODS, own, from)),
            watches.add(Topic::Policies, store.watch(POLICIES, from)),
            watches.add(Topic::Namespaces, store.watch(NAMESPACES, from)),
            watches.add(Topic::Level, store.watch(objects::records::level::LEVELS, from)),
        ];
        let mut feed = Self {
            store,
            node: node.to_owned(),
            limits,
            watches,
            _subscriptions: subscriptions,
            pods: BTreeMap::new(),
            policies: BTreeMap::new(),
            groups: BTreeMap::new(),
            refused: BTreeSet::new(),
            cost: 0,
            summary: None,
        };
        let mut changes = Vec::new();
        feed.recompute(state, &mut changes);
        (feed, changes)
    }

    /// Waits for the next update, which is not empty. Safe to drop and call again.
    ///
    /// # Errors
    /// When events were compacted before they were read. The node has to open a new feed.
    pub async fn next(&mut self) -> Result<Vec<Change>, store::Error> {
        loop {
            let mut pending = Pending::default();
            let first = self.watches.next().await;
            self.receive(first, &mut pending)?;
            for _ in 1..DELIVERIES_MAX {
                let Some(delivery) = self.watches.next().now_or_never() else { break };
                self.receive(delivery, &mut pending)?;
            }
            let state = self.store.shared();
            let is_outdated =
                |one: &Followed| pending.namespaces.iter().any(|key| one.selection.is_outdated_by(key, &state));
            if !pending.namespaces.is_empty() {
                let outdated = self.groups.iter().filter(|(_, followed)| is_outdated(followed));
                let outdated: Vec<GroupId> = outdated.map(|(id, _)| *id).collect();
                pending.is_outdated |= !outdated.is_empty();
                outdated.into_iter().for_each(|id| self.unfollow(id));
            }
            if pending.is_outdated {
                self.recompute(&state, &mut pending.changes);
            }
            if !pending.changes.is_empty() {
                return Ok(pending.changes);
            }
        }
    }

    fn receive(&mut self, (topic, events): Delivery, pending: &mut Pending) -> Result<(), store::Error> {
        for event in events? {
            match topic {
                Topic::OwnPods => pending.is_outdated |= self.changes_own_pod(&event),
                Topic::Policies => pending.is_outdated = pending.is_outdated || self.changes_own_policy(&event),
                Topic::Level => pending.is_outdated = true,
                Topic::Namespaces => {
                    pending.namespaces.insert(event.key().clone());
                }
                Topic::Group(id) => self.follow_member(id, &event, pending),
            }
        }
        Ok(())
    }

    /// Whether an event of a pod differs from what the node was told. A new status usually does not.
    fn changes_own_pod(&self, event: &Event) -> bool {
        let pod = &event.current;
        let labels = (event.kind != EventKind::Deleted && counts(pod)).then(|| &pod.meta().labels);
        labels != self.pods.get(&*pod.meta().uid).map(|(known, _)| &known.meta().labels)
    }

    /// Whether a policy selects one of the node's pods, or did so.
    fn changes_own_policy(&self, event: &Event) -> bool {
        let namespace = &event.key().namespace;
        let mut pods = self.pods.values().map(|(pod, _)| pod).filter(|pod| pod.key.namespace == *namespace).peekable();
        if pods.peek().is_none() {
            return false;
        }
        let policy = Compiled::of(&event.current);
        self.policies.contains_key(&policy.name) || pods.any(|pod| policy.pods.matches(&pod.meta().labels))
    }

    fn follow_member(&mut self, id: GroupId, event: &Event, pending: &mut Pending) {
        let Some(followed) = self.groups.get_mut(&id) else { return };
        let Some((left, joined)) = followed.selection.difference(event, &self.node) else { return };
        let cost = (followed.cost + joined.len()).saturating_sub(left.len());
        self.cost = self.cost - std::mem::replace(&mut followed.cost, cost) + cost;
        if !left.is_empty() {
            pending.changes.push(Change::Left(id, Members(left)));
        }
        if !joined.is_empty() {
            pending.changes.push(Change::Joined(id, Members(joined)));
        }
        pending.is_outdated |= !self.evict(&mut pending.changes).is_empty();
    }

    fn unfollow(&mut self, id: GroupId) {
        if let Some(followed) = self.groups.remove(&id) {
            self.cost -= followed.cost;
        }
    }

    /// Refuses the largest groups of the most expensive namespaces until the rest is within the limit. Returns those
    /// namespaces.
    fn evict(&mut self, changes: &mut Vec<Change>) -> Vec<String> {
        let mut owners = Vec::new();
        while self.cost > self.limits.members {
            let mut costs: BTreeMap<&str, usize> = BTreeMap::new();
            for followed in self.groups.values() {
                *costs.entry(&followed.owner).or_default() += followed.cost;
            }
            let largest = self.groups.iter().max_by_key(|(_, one)| (costs.get(one.owner.as_str()).copied(), one.cost));
            let Some((&id, followed)) = largest else { break };
            let group = followed.selection.group.clone();
            owners.push(followed.owner.clone());
            self.unfollow(id);
            changes.retain(|change| !matches!(change, Change::Group(sent, ..) if *sent == id));
            self.refuse(id, group, changes);
        }
        owners
    }

    /// Empties a group. It keeps its port names, by which the node finds its former members.
    fn refuse(&mut self, id: GroupId, group: Group, changes: &mut Vec<Change>) {
        if self.refused.insert(id) {
            changes.push(Change::Group(id, Group { dns: false, ..group }, Members::default()));
        }
    }

    /// Computes the node's pods, policies and groups from one state, and adds what differs to `changes`.
    fn recompute(&mut self, state: &State, changes: &mut Vec<Change>) {
        let resource = Resource::from(POLICIES);
        let in_use = state.level() >= state::level::NETWORK_POLICIES && state.count(&resource) > 0;
        let mut by_namespace: BTreeMap<&str, Vec<Arc<Compiled>>> = BTreeMap::new();
        let (mut pods, mut policies) = (BTreeMap::new(), BTreeMap::new());
        for pod in state.find(&Resource::from(PODS), "", Term::node(&self.node)).filter(|pod| counts(pod)) {
            let mut own = OwnPod::default();
            if in_use {
                let namespace = &*pod.key.namespace;
                let listed = || state.list_in(&resource, namespace).map(|stored| Compiled::of(stored)).collect();
                let candidates = by_namespace.entry(namespace).or_insert_with(listed);
                for policy in candidates.iter().filter(|policy| policy.pods.matches(&pod.meta().labels)) {
                    own.policies.push(policy.name.clone());
                    policies.insert(policy.name.clone(), Arc::clone(policy));
                }
            }
            pods.insert(pod.meta().uid.to_string(), (Arc::clone(pod), own));
        }
        let too_large = limit_entries(&mut policies, self.limits.entries);
        let mut has_changed = policies.len() != self.policies.len();
        for (name, compiled) in &policies {
            if self.policies.get(name).is_none_or(|known| known.policy != compiled.policy) {
                changes.push(Change::Policy(name.clone(), Arc::clone(&compiled.policy)));
                has_changed = true;
            }
        }
        self.policies = policies;
        self.update_groups(state, has_changed, changes);
        for (uid, (pod, own)) in &mut pods {
            let groups = self.groups.iter().filter(|(_, followed)| followed.selection.contains(pod));
            own.groups = groups.map(|(id, _)| *id).collect();
            if !own.policies.is_empty() || !own.groups.is_empty() {
                own.ports = Endpoint::of(pod).ports.to_vec();
            }
            if self.pods.remove(uid).is_none_or(|(_, known)| known != *own) {
                changes.push(Change::Pod(uid.clone(), own.clone()));
            }
        }
        changes.extend(std::mem::replace(&mut self.pods, pods).into_keys().map(Change::PodEnded));
        let summary = Summary { in_use, problem: too_large.or_else(|| self.problem()) };
        if self.summary.as_ref() != Some(&summary) {
            self.summary = Some(summary.clone());
            changes.push(Change::Summary(summary));
        }
    }

    /// Follows exactly the groups of the node's policies. Refused ones are tried again only if `retries`.
    fn update_groups(&mut self, state: &State, retries: bool, changes: &mut Vec<Change>) {
        let policies: Vec<Arc<Compiled>> = self.policies.values().cloned().collect();
        let wanted = groups_in_turn(&policies);
        let owners: BTreeMap<GroupId, &str> = wanted.iter().map(|(id, owner, _)| (*id, *owner)).collect();
        let allowed: BTreeSet<GroupId> = wanted.iter().take(self.limits.groups).map(|(id, ..)| *id).collect();
        let unwanted: Vec<GroupId> = self.groups.keys().filter(|id| !allowed.contains(id)).copied().collect();
        unwanted.into_iter().for_each(|id| self.unfollow(id));
        self.refused.retain(|id| owners.contains_key(id));
        let mut unfiltered: BTreeMap<&str, usize> = BTreeMap::new();
        for (id, followed) in &mut self.groups {
            let owner = owners.get(id).copied().unwrap_or_default();
            owner.clone_into(&mut followed.owner);
            *unfiltered.entry(owner).or_default() += usize::from(followed.is_unfiltered);
        }
        // Namespaces that have met a limit. Their other new groups are not even examined, which bounds this loop's work.
        let mut exhausted: BTreeSet<String> = BTreeSet::new();
        for (id, owner, definition) in wanted {
            if self.groups.contains_key(&id) || (!retries && self.refused.contains(&id)) {
                continue;
            }
            let is_possible = allowed.contains(&id) && !exhausted.contains(owner);
            let unfiltered = unfiltered.entry(owner).or_default();
            match is_possible.then(|| self.follow(id, owner, definition, state, unfiltered)).flatten() {
                Some(change) => {
                    self.refused.remove(&id);
                    changes.push(change);
                    exhausted.extend(self.evict(changes));
                }
                None => {
                    exhausted.insert(owner.to_owned());
                    self.refuse(id, Group { ports: Arc::clone(&definition.ports), dns: false }, changes);
                }
            }
        }
    }

    /// Starts to follow a group after `state`; `None` if it is too expensive by itself, or one too many of its owner's
    /// `unfiltered` groups.
    fn follow(
        &mut self,
        id: GroupId,
        owner: &str,
        definition: &Arc<Definition>,
        state: &State,
        unfiltered: &mut usize,
    ) -> Option<Change> {
        let selection = Selection::new(Arc::clone(definition), state);
        let filters = selection.filters();
        let is_unfiltered = filters.contains(&Filter::default());
        if is_unfiltered && *unfiltered >= UNFILTERED_MAX {
            return None;
        }
        let (members, cost) = selection.members(state, &self.node, self.limits.members)?;
        *unfiltered += usize::from(is_unfiltered);
        let watch =
            |filter| self.watches.add(Topic::Group(id), self.store.watch_filtered(PODS, filter, state.revision()));
        let _subscriptions = filters.into_iter().map(watch).collect();
        let group = selection.group.clone();
        self.cost += cost;
        self.groups.insert(id, Followed { selection, owner: owner.to_owned(), cost, is_unfiltered, _subscriptions });
        Some(Change::Group(id, group, Members(members)))
    }

    fn problem(&self) -> Option<String> {
        let first = self.refused.first()?;
        let policy = self.policies.values().find(|policy| policy.groups.contains_key(first))?;
        let Limits { groups, members, .. } = self.limits;
        Some(format!(
            "some peers of NetworkPolicy {} are not allowed, because the policies of this node's pods have more than \
             {groups} different selectors, more than {UNFILTERED_MAX} in one namespace that can match any pod of the \
             cluster, or cover more than {members} pod addresses: use fewer selectors, matchLabels, or ipBlock",
            policy.name
        ))
    }
}
