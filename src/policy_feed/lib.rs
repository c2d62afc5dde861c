//! What one node has to know to enforce NetworkPolicies, derived from the state and kept up to date. The messages are
//! those of [`policies::feed`].
//!
//! The node's own pods and their policies are computed anew from one state whenever one of them changes, so a pod always
//! comes with policies that are at least as new as the pod. Peers follow events: each group has filtered watches, and a
//! change of a pod reaches only the nodes whose policies can name it.

mod compile;
mod group;
mod pods;
mod watches;

use futures::FutureExt;
use objects::{Key, Resource};
use policies::feed::{Change, GroupId, Members, OwnPod, Summary};
use state::{Event, EventKind, State, Stored, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use store::{Filter, Property, Store};

use compile::{Compiled, Definition};
use group::Selection;
use pods::{Endpoint, NODE_NAME, PODS, counts};
use watches::{Delivery, Subscription, Topic, Watches};

const POLICIES: &str = "networkpolicies.networking.k8s.io";
const NAMESPACES: &str = "namespaces";

/// Most deliveries of watches in one update.
const DELIVERIES_MAX: usize = 256;

/// Bounds what one node costs a master, and its agent. What is beyond them allows nothing.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Most rules, peers, exceptions and ports of all policies together.
    pub entries: usize,
    /// Most groups.
    pub groups: usize,
    /// Most members of all groups together.
    pub members: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { entries: 200_000, groups: 10_000, members: 500_000 }
    }
}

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
    /// The number of members of all groups.
    members: usize,
    summary: Option<Summary>,
}

/// A group whose members the node has.
struct Followed {
    selection: Selection,
    members: usize,
    _subscriptions: Vec<Subscription>,
}

/// An update that is being put together.
#[derive(Default)]
struct Pending {
    changes: Vec<Change>,
    /// Whether the node's pods, policies or groups have to be computed anew.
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
            watches.add(Topic::Level, store.watch(objects::level::LEVELS, from)),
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
            members: 0,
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
        followed.members = (followed.members + joined.len()).saturating_sub(left.len());
        self.members = (self.members + joined.len()).saturating_sub(left.len());
        if !left.is_empty() {
            pending.changes.push(Change::Left(id, Members(left)));
        }
        if !joined.is_empty() {
            pending.changes.push(Change::Joined(id, Members(joined)));
        }
        if self.members > self.limits.members {
            self.unfollow(id);
            pending.is_outdated = true;
        }
    }

    fn unfollow(&mut self, id: GroupId) {
        if let Some(followed) = self.groups.remove(&id) {
            self.members = self.members.saturating_sub(followed.members);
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
        for (name, compiled) in &policies {
            if self.policies.get(name).is_none_or(|known| known.policy != compiled.policy) {
                changes.push(Change::Policy(name.clone(), Arc::clone(&compiled.policy)));
            }
        }
        self.policies = policies;
        self.update_groups(state, changes);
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

    /// Follows exactly the groups of the node's policies. Those of small policies come first, so that a policy beyond
    /// the limits does not displace them.
    fn update_groups(&mut self, state: &State, changes: &mut Vec<Change>) {
        let mut policies: Vec<Arc<Compiled>> = self.policies.values().cloned().collect();
        policies.sort_by_key(|policy| policy.groups.len());
        let mut seen = BTreeSet::new();
        let wanted: Vec<_> =
            policies.iter().flat_map(|policy| &policy.groups).filter(|(id, _)| seen.insert(**id)).collect();
        let allowed: BTreeSet<GroupId> = wanted.iter().take(self.limits.groups).map(|(id, _)| **id).collect();
        let unwanted: Vec<GroupId> = self.groups.keys().filter(|id| !allowed.contains(id)).copied().collect();
        unwanted.into_iter().for_each(|id| self.unfollow(id));
        self.refused.retain(|id| seen.contains(id));
        for (id, definition) in wanted {
            if self.groups.contains_key(id) {
                continue;
            }
            let followed = allowed.contains(id).then(|| self.follow(*id, definition, state)).flatten();
            if let Some(change) = followed {
                self.refused.remove(id);
                changes.push(change);
            } else if self.refused.insert(*id) {
                changes.push(Change::Group(*id, Default::default(), Members::default()));
            }
        }
    }

    /// Starts to follow a group after `state`; `None` if it has too many members.
    fn follow(&mut self, id: GroupId, definition: &Arc<Definition>, state: &State) -> Option<Change> {
        let selection = Selection::new(Arc::clone(definition), state);
        let members = selection.members(state, &self.node, self.limits.members.saturating_sub(self.members))?;
        let watch =
            |filter| self.watches.add(Topic::Group(id), self.store.watch_filtered(PODS, filter, state.revision()));
        let subscriptions = selection.filters().into_iter().map(watch).collect();
        let group = selection.group.clone();
        self.members += members.len();
        self.groups.insert(id, Followed { selection, members: members.len(), _subscriptions: subscriptions });
        Some(Change::Group(id, group, Members(members)))
    }

    fn problem(&self) -> Option<String> {
        let first = self.refused.first()?;
        let policy = self.policies.values().find(|policy| policy.groups.contains_key(first))?;
        let Limits { groups, members, .. } = self.limits;
        Some(format!(
            "some peers of NetworkPolicy {} are not allowed, because the policies of this node's pods have more than \
             {groups} different selectors or {members} peer addresses: use fewer or narrower selectors, or ipBlock",
            policy.name
        ))
    }
}

/// Removes the rules of the largest policies until the rest has at most `limit` entries, and says so.
fn limit_entries(policies: &mut BTreeMap<String, Arc<Compiled>>, limit: usize) -> Option<String> {
    let mut by_size: Vec<&mut Arc<Compiled>> = policies.values_mut().collect();
    by_size.sort_by_key(|policy| policy.entries);
    let (mut total, mut largest) = (0, None);
    for policy in by_size {
        total += policy.entries;
        if total > limit {
            largest = Some(policy.name.clone());
            *policy = Arc::new(policy.without_rules());
        }
    }
    largest.map(|name| {
        format!(
            "NetworkPolicy {name} allows nothing, because the policies of this node's pods have more than {limit} \
             rules, peers and ports: merge their ranges, or spread their pods over more nodes"
        )
    })
}
