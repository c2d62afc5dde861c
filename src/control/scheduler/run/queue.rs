//! Pods that wait for the scheduler. An unschedulable pod is parked until something changes that can help it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use objects::Key;
use state::{Revision, Stored};
use tokio::time::Instant;

use super::backlogs::Backlogs;
use crate::pod::{PodInfo, Template, TemplateId};

/// The event FailedScheduling is repeated for the same pod and message after this time at the earliest.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// The place of a pod in the queue: the highest priority first, then the oldest.
type Position = (Reverse<i32>, Revision);

/// The highest priority of some pods; `None`, which is less than any priority, if there are no pods.
fn first_priority(pods: &BTreeMap<Position, Key>) -> Option<i32> {
    pods.first_key_value().map(|((Reverse(priority), _), _)| *priority)
}

/// A pod without a node, or one whose claims may still have to be bound on the node that somebody else has chosen.
#[derive(Debug, Clone)]
pub(super) struct Waiting {
    pub stored: Arc<Stored>,
    pub info: Arc<PodInfo>,
    /// The message of its condition `PodScheduled`, if that says that it is unschedulable.
    pub shown: Option<String>,
}

impl Waiting {
    fn position(&self) -> Position {
        (Reverse(self.info.template.priority), self.stored.created)
    }
}

/// Changes that may make parked pods schedulable.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// A node or the labels of a namespace changed.
    pub cluster: bool,
    /// A claim, a volume or something else about storage changed.
    pub storage: bool,
    /// A pod has left its node, or has changed there.
    pub freed: bool,
    /// Templates of the pods that were added to nodes.
    pub added: HashMap<TemplateId, Arc<Template>>,
}

/// The parked pods of one template.
#[derive(Debug)]
struct Parked {
    template: Arc<Template>,
    pods: BTreeMap<Position, Key>,
    depends_on_pods: bool,
    has_claims: bool,
    /// Whether a change may have helped them since they were parked.
    is_due: bool,
}

impl Parked {
    fn is_helped_by(&self, changes: &Changes) -> bool {
        let terms = &self.template.terms;
        let attracts = |added: &Arc<Template>| {
            let mut spread = terms.spread.iter().filter(|constraint| constraint.required);
            terms.affinity.iter().any(|term| term.selector.matches(&added.labels))
                || spread.any(|constraint| constraint.selector.matches(&added.labels))
        };
        changes.cluster
            || changes.storage && self.has_claims
            || self.depends_on_pods && (changes.freed || changes.added.values().any(attracts))
    }
}

/// A waiting pod is active, deferred, parked or failed, or none of these while it is being planned and written.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pods: HashMap<Key, Waiting>,
    /// Pods for the next plan.
    active: BTreeMap<Position, Key>,
    /// Pods of backlogs, which are planned after the active ones of the same priority.
    deferred: BTreeMap<Position, Key>,
    pub backlogs: Backlogs,
    parked: HashMap<TemplateId, Parked>,
    /// Whether some group in `parked` may be due.
    has_due: bool,
    /// Pods for which a write has failed.
    failed: BTreeMap<Position, Key>,
    /// The last FailedScheduling event of each pod.
    reported: HashMap<Key, (String, Instant)>,
}

impl Queue {
    /// Adds or updates a pod. A parked one stays parked unless the update affects its scheduling.
    pub fn set(&mut self, pod: Waiting) {
        let (key, position) = (pod.stored.key.clone(), pod.position());
        let is_same = |known: &Waiting| {
            known.info.is_equivalent(&pod.info)
                && known.info.node_name == pod.info.node_name
                && known.info.nominated == pod.info.nominated
                && known.stored.meta().generation == pod.stored.meta().generation
        };
        let is_parked = self.parked.get(&pod.info.template.id).is_some_and(|group| group.pods.contains_key(&position));
        if !self.pods.get(&key).is_some_and(is_same) {
            self.remove(&key);
            self.backlogs.add(&pod.info.template);
            self.active.insert(position, key.clone());
        } else if !is_parked {
            self.deferred.remove(&position);
            self.failed.remove(&position);
            self.active.insert(position, key.clone());
        }
        self.pods.insert(key, pod);
    }

    pub fn remove(&mut self, key: &Key) {
        let Some(pod) = self.pods.remove(key) else { return };
        self.unlist(&pod);
        self.reported.remove(key);
        self.backlogs.remove(&pod.info.template);
    }

    pub fn get(&self, key: &Key) -> Option<&Waiting> {
        self.pods.get(key)
    }

    pub fn has_active(&self) -> bool {
        !self.active.is_empty() || first_priority(&self.deferred) > self.backlogs.held_priority()
    }

    /// Whether parked pods wait only for the end of a pause.
    pub fn has_due(&self) -> bool {
        self.has_due && self.backlogs.held_priority().is_none()
    }

    /// Takes the pods for the next plan.
    pub fn take(&mut self, limit: usize) -> Vec<Waiting> {
        let held_priority = self.backlogs.held_priority();
        let mut taken = Vec::new();
        while taken.len() < limit {
            let is_deferred = first_priority(&self.deferred) > first_priority(&self.active).max(held_priority);
            let next = if is_deferred { self.deferred.pop_first() } else { self.active.pop_first() };
            let Some((position, key)) = next else { break };
            let Some(pod) = self.pods.get(&key) else { continue };
            if !is_deferred && pod.info.nominated.is_none() && self.backlogs.contains(&pod.info.template) {
                self.deferred.insert(position, key);
            } else {
                taken.push(pod.clone());
            }
        }
        taken
    }

    /// Returns a pod that was taken but not planned.
    pub fn activate(&mut self, key: &Key) {
        if let Some(pod) = self.pods.get(key) {
            self.active.insert(pod.position(), key.clone());
        }
    }

    /// Parks a pod that was taken.
    pub fn park(&mut self, key: &Key, depends_on_pods: bool) {
        let Some(pod) = self.pods.get(key) else { return };
        let template = &pod.info.template;
        if depends_on_pods {
            self.backlogs.found_no_room(template);
        }
        let group = self.parked.entry(Arc::clone(&template.id)).or_insert_with(|| Parked {
            template: Arc::clone(template),
            pods: BTreeMap::new(),
            depends_on_pods: false,
            has_claims: false,
            is_due: false,
        });
        group.pods.insert(pod.position(), key.clone());
        group.depends_on_pods |= depends_on_pods;
        group.has_claims |= !pod.info.claims.is_empty();
    }

    /// Sets a pod aside until [`Queue::retry_failed`], or until it changes.
    pub fn fail(&mut self, key: &Key) {
        let Some(pod) = self.pods.get(key).cloned() else { return };
        self.unlist(&pod);
        self.failed.insert(pod.position(), key.clone());
    }

    pub fn retry_failed(&mut self) {
        self.active.extend(std::mem::take(&mut self.failed));
    }

    /// Marks the parked pods as due that `changes` can help.
    pub fn observe(&mut self, changes: &Changes) {
        if !(changes.cluster || changes.storage || changes.freed) && changes.added.is_empty() {
            return;
        }
        for group in self.parked.values_mut().filter(|group| !group.is_due) {
            group.is_due = group.is_helped_by(changes);
            self.has_due |= group.is_due;
        }
    }

    /// Activates the parked pods that are due. While retries are paused, only those whose place an active pod of lower
    /// priority could take. During a vacancy, its replacements are not paused, and their competitors stay parked.
    pub fn retry_due(&mut self, is_paused: bool) {
        let last = [&self.active, &self.deferred].into_iter().filter_map(BTreeMap::last_key_value);
        let lowest = last.map(|((Reverse(priority), _), _)| *priority).min();
        let held_priority = self.backlogs.held_priority();
        if !self.has_due || is_paused && lowest.is_none() && held_priority.is_none() {
            return;
        }
        self.has_due = false;
        self.parked.retain(|_, group| {
            let priority = group.template.priority;
            let is_released = group.is_due
                && match held_priority {
                    Some(held) => {
                        priority > held || !group.depends_on_pods || self.backlogs.fills_vacancy(&group.template)
                    }
                    None => !is_paused || Some(priority) > lowest,
                };
            if is_released {
                self.active.extend(std::mem::take(&mut group.pods));
            } else {
                self.has_due |= group.is_due;
            }
            !is_released
        });
    }

    /// Whether to record an event for an unschedulable pod: at once when the message is new, otherwise at intervals.
    /// The events of a backlog are not repeated.
    pub fn report(&mut self, key: &Key, message: &str, now: Instant) -> bool {
        let is_backlog = self.pods.get(key).is_some_and(|pod| self.backlogs.contains(&pod.info.template));
        if self
            .reported
            .get(key)
            .is_some_and(|(known, at)| known == message && (is_backlog || now < *at + REPEAT_AFTER))
        {
            return false;
        }
        self.reported.insert(key.clone(), (message.to_owned(), now));
        true
    }

    fn unlist(&mut self, pod: &Waiting) {
        let (position, id) = (pod.position(), &pod.info.template.id);
        self.active.remove(&position);
        self.deferred.remove(&position);
        self.failed.remove(&position);
        if let Some(group) = self.parked.get_mut(id) {
            group.pods.remove(&position);
            if group.pods.is_empty() {
                self.parked.remove(id);
            }
        }
    }
}
