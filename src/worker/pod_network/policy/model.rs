//! What the masters have told this node, as it is saved. Pure.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use network_model::policies::feed::{Change, Group, GroupId, Member, Members, NodePolicy, OwnPod, Summary};
use serde::{Deserialize, Serialize};

/// The node's pods, their policies, and the peers of those.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Model {
    /// By uid.
    pub pods: BTreeMap<String, Arc<OwnPod>>,
    /// The pods that the masters no longer know. They stay isolated as long as they have a sandbox.
    pub ended: BTreeSet<String>,
    pub policies: BTreeMap<String, Arc<NodePolicy>>,
    pub groups: BTreeMap<GroupId, (Group, Counted)>,
    pub summary: Summary,
}

/// The members of a group on other nodes, each with the number of pods that it stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Members", from = "Members")]
pub(super) struct Counted(pub BTreeMap<Member, u32>);

/// The parts of a model that have changed.
#[derive(Debug, Default)]
pub(super) struct Changed {
    pub pods: bool,
    /// Policies, or groups as a whole.
    pub policies: bool,
    /// The groups with other members.
    pub groups: BTreeSet<GroupId>,
}

impl Model {
    /// Applies an update. The first of a stream has everything, so the pods that it lacks have ended.
    pub fn update(&mut self, changes: Vec<Change>, is_first: bool, changed: &mut Changed) {
        if is_first {
            let uids: Vec<String> = self.pods.keys().cloned().collect();
            uids.into_iter().for_each(|uid| self.end(uid));
            changed.pods = true;
        }
        for change in changes {
            match change {
                Change::Pod(uid, pod) => {
                    self.ended.remove(&uid);
                    self.pods.insert(uid, Arc::new(pod));
                    changed.pods = true;
                }
                Change::PodEnded(uid) => {
                    self.end(uid);
                    changed.pods = true;
                }
                Change::Policy(name, policy) => {
                    self.policies.insert(name, policy);
                    changed.policies = true;
                }
                Change::Group(id, group, members) => {
                    self.groups.insert(id, (group, members.into()));
                    changed.groups.insert(id);
                    changed.policies = true;
                }
                Change::Joined(id, members) => self.change_members(id, changed, |counted| counted.add(members)),
                Change::Left(id, members) => self.change_members(id, changed, |counted| counted.remove(members)),
                Change::Summary(summary) => self.summary = summary,
            }
        }
    }

    /// A pod that has ended is nobody's peer.
    fn end(&mut self, uid: String) {
        if let Some(pod) = self.pods.get_mut(&uid) {
            Arc::make_mut(pod).groups.clear();
            self.ended.insert(uid);
        }
    }

    fn change_members(&mut self, id: GroupId, changed: &mut Changed, change: impl FnOnce(&mut Counted)) {
        if let Some((_, counted)) = self.groups.get_mut(&id) {
            change(counted);
            changed.groups.insert(id);
        }
    }

    /// Forgets the ended pods of which nothing is left, and the policies and groups that nothing refers to.
    pub fn prune(&mut self, has_sandbox: impl Fn(&str) -> bool, changed: &mut Changed) {
        self.ended.retain(|uid| {
            let stays = has_sandbox(uid);
            if !stays {
                self.pods.remove(uid);
                changed.pods = true;
            }
            stays
        });
        if !changed.pods && !changed.policies {
            return;
        }
        let before = self.policies.len();
        let used: BTreeSet<&String> = self.pods.values().flat_map(|pod| &pod.policies).collect();
        self.policies.retain(|name, _| used.contains(name));
        changed.policies |= self.policies.len() != before;
        if changed.policies {
            let used: BTreeSet<GroupId> = self.policies.values().flat_map(|policy| policy.groups()).collect();
            self.groups.retain(|id, _| used.contains(id));
        }
    }
}

impl Changed {
    /// For a model that is new as a whole.
    pub fn all(model: &Model) -> Self {
        Self { pods: true, policies: true, groups: model.groups.keys().copied().collect() }
    }
}

impl Counted {
    fn add(&mut self, members: Members) {
        for member in members.0 {
            *self.0.entry(member).or_default() += 1;
        }
    }

    fn remove(&mut self, members: Members) {
        for member in members.0 {
            if let Entry::Occupied(mut count) = self.0.entry(member) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}

impl From<Members> for Counted {
    fn from(members: Members) -> Self {
        let mut counted = Self::default();
        counted.add(members);
        counted
    }
}

impl From<Counted> for Members {
    fn from(counted: Counted) -> Self {
        Self(counted.0.into_iter().flat_map(|(member, count)| (0..count).map(move |_| member)).collect())
    }
}
