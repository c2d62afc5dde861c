//! The computing half of the loop, without I/O: it follows the state, plans, and prepares the writes.

use std::sync::Arc;

use events::Note;
use objects::Key;
use state::State;
use tokio::time::Instant;

use super::mirror::Mirror;
use super::queue::Waiting;
use super::writes::{Failed, Writes, note};
use crate::grants::grant;
use crate::plan::{Plan, Planner, Unschedulable};
use crate::pod::PodInfo;

/// Most pods in one plan, so that a pod of higher priority does not wait long.
const PODS_MAX: usize = 1024;

/// Everything that the scheduler keeps between passes.
#[derive(Debug, Default)]
pub(super) struct Engine {
    pub mirror: Mirror,
    pub planner: Planner,
    /// Whether something has changed since requests for volume space were last answered.
    grants_due: bool,
}

impl Engine {
    /// Follows the state, and activates the parked pods that its changes can help. For `is_paused` see
    /// [`Queue::retry_due`](super::queue::Queue::retry_due).
    pub fn catch_up(&mut self, state: &State, is_paused: bool) {
        if !self.mirror.catch_up(state) {
            *self = Self { mirror: Mirror::list(state), ..Self::default() };
        }
        let changes = std::mem::take(&mut self.mirror.changes);
        self.grants_due |= changes.cluster || changes.storage || changes.freed;
        self.mirror.queue.observe(&changes);
        self.mirror.queue.retry_due(is_paused);
    }

    /// Whether [`Engine::decide`] has anything to do.
    pub fn has_work(&self) -> bool {
        self.mirror.queue.has_active() || self.grants_due && self.mirror.snapshot.storage.has_requests()
    }

    /// Plans the first active pods. The snapshot assumes that the writes succeed; those that fail are to be reported to
    /// [`Engine::undo`] before the next [`Engine::catch_up`].
    pub fn decide(&mut self, now: Instant) -> Writes {
        let mut writes = Writes::default();
        if std::mem::take(&mut self.grants_due) {
            writes.grants = grant(&mut self.mirror.snapshot);
        }
        let (mut pending, mut placed) = (Vec::new(), Vec::new());
        for pod in self.mirror.queue.take(PODS_MAX) {
            if pod.info.node_name.is_empty() {
                pending.push(pod.info);
            } else if self.needs_volumes(&pod) {
                placed.push(pod.info);
            }
        }
        let Plan { bindings, unschedulable } = self.planner.plan(&mut self.mirror.snapshot, &pending, &placed);
        let mut bound = Vec::new();
        for binding in bindings {
            let key = key_of(&binding.pod);
            if binding.binds_pod {
                self.mirror.assume(&key, &binding.node, &binding.pod);
            } else {
                self.mirror.queue.park(&key, false);
            }
            bound.extend(self.mirror.queue.get(&key).map(|pod| (Arc::clone(&pod.stored), binding)));
        }
        writes.add_bindings(bound);
        writes.has_unschedulable = !unschedulable.is_empty();
        for failure in unschedulable {
            self.park(failure, now, &mut writes);
        }
        writes
    }

    /// Takes back what was assumed for writes that failed. Their pods wait for [`Engine::retry_failed`].
    pub fn undo(&mut self, failed: &Failed) {
        for key in &failed.pods {
            if self.mirror.queue.get(key).is_some_and(|pod| pod.info.node_name.is_empty()) {
                self.mirror.unassign(key);
            }
            self.mirror.queue.fail(key);
        }
    }

    /// Activates the pods whose writes have failed, and those that may have lacked the volume space that was held for them.
    pub fn retry_failed(&mut self) {
        self.mirror.queue.retry_failed();
        self.mirror.changes.storage = true;
    }

    /// Whether a pod with a node has a claim to bind. If not, it leaves the queue, or is parked until all its claims exist.
    fn needs_volumes(&mut self, pod: &Waiting) -> bool {
        let storage = &self.mirror.snapshot.storage;
        let keys = pod.info.claims.iter().map(|claim| (pod.info.template.namespace.clone(), claim.name.clone()));
        let found: Vec<_> = keys.filter_map(|key| storage.claims.get(&key)).collect();
        if found.iter().any(|claim| claims::bound_volume(claim).is_none()) {
            return true;
        }
        if found.len() < pod.info.claims.len() {
            self.mirror.queue.park(&pod.stored.key, false);
        } else {
            self.mirror.queue.remove(&pod.stored.key);
        }
        false
    }

    /// Parks an unschedulable pod, and says why in its condition and in an event.
    fn park(&mut self, failure: Unschedulable, now: Instant, writes: &mut Writes) {
        let (key, queue) = (key_of(&failure.pod), &mut self.mirror.queue);
        queue.park(&key, failure.depends_on_pods);
        let is_reported = queue.report(&key, &failure.message, now);
        let Some(pod) = queue.get(&key) else { return };
        // A pod that somebody else has scheduled keeps its condition.
        if pod.info.node_name.is_empty() && pod.shown.as_ref() != Some(&failure.message) {
            writes.add_condition(&pod.stored, &failure.message);
        }
        if is_reported {
            writes.notes.push(Note { warning: true, ..note(&pod.stored, "FailedScheduling", failure.message) });
        }
    }
}

fn key_of(pod: &PodInfo) -> Key {
    Key::new("pods", &pod.template.namespace, &pod.name)
}
