//! The scheduler of a follower. It keeps its snapshot close to the state, so that a new leader need not read every pod.
//!
//! The snapshot costs a follower the memory that it would need as the leader. Controllers have no such standby: they
//! read their objects at the start of a tenure.

use std::sync::Arc;
use std::time::Duration;

use state::{Revision, State};
use store::Store;
use tokio::sync::{Mutex, watch};

use super::mirror::Mirror;

/// Changes are read in batches: a pod that is created, bound and started within one is read once.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// What a master prepares for the scheduler of its next tenure.
#[derive(Debug, Default)]
pub struct Standby {
    mirror: Arc<Mutex<Mirror>>,
    handled: watch::Sender<Option<Revision>>,
}

impl Standby {
    /// Follows the state until the future is dropped. A batch that has begun is completed even then.
    pub async fn follow(&self, store: &Store) {
        let mut changes = store.changes();
        // The first read is not delayed: it takes longest, and a master that has just started may soon have to lead.
        loop {
            changes.mark_unchanged();
            if let Err(error) = self.catch_up(store.current()).await {
                return tracing::warn!(%error, "failed to update the scheduler's snapshot, so a failover will be slower");
            }
            if changes.changed().await.is_err() {
                return;
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }

    /// The newest revision for which the scheduler has written a plan, or had nothing to do; `None` before its first plan.
    pub fn progress(&self) -> watch::Receiver<Option<Revision>> {
        self.handled.subscribe()
    }

    pub(super) fn report_handled(&self, revision: Revision) {
        self.handled.send_replace(Some(revision));
    }

    pub(super) async fn catch_up(&self, state: State) -> Result<(), tokio::task::JoinError> {
        let mut slot = Arc::clone(&self.mirror).lock_owned().await;
        // A panic leaves an empty mirror.
        base::spawn_blocking(move || *slot = std::mem::take(&mut *slot).stand_by(&state)).await
    }

    /// Hands the mirror to the scheduler. One that restarts gets an empty one.
    pub(super) async fn take(&self) -> Mirror {
        std::mem::take(&mut *self.mirror.lock().await)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::engine_tests::{Stepper, on};
    use super::super::tests::{node, pod, put};
    use super::*;

    #[tokio::test]
    async fn takeover_costs_the_same_with_ten_times_as_many_pods() {
        let mut costs = Vec::new();
        for pods in [5, 50] {
            let (mut stepper, standby) = (Stepper::new(), Standby::default());
            put(&stepper.store, node("full", &(pods + 1).to_string())).await;
            put(&stepper.store, node("small", "1")).await;
            for number in 0..pods {
                put(&stepper.store, on("full", pod(&format!("old{number}"), "1"))).await;
            }
            put(&stepper.store, pod("first", "1")).await;
            standby.catch_up(stepper.store.current()).await.unwrap();
            put(&stepper.store, on("full", pod("last-of-the-old-leader", "1"))).await;
            put(&stepper.store, pod("second", "1")).await;
            let before = stepper.store.current().visits();
            stepper.engine.mirror = standby.take().await;
            stepper.settle().await;
            costs.push(stepper.store.current().visits() - before);
            assert_eq!([stepper.node_of("first"), stepper.node_of("second")], ["small", ""]);
        }
        assert_eq!(costs[0], costs[1]);
    }

    #[tokio::test(start_paused = true)]
    async fn first_read_does_not_wait_for_a_batch() {
        let stepper = Stepper::new();
        let standby = Standby::default();
        put(&stepper.store, pod("a", "1")).await;
        let _ = tokio::time::timeout(BATCH_INTERVAL / 2, standby.follow(&stepper.store)).await;
        assert_eq!(standby.take().await.revision, Some(stepper.store.current().revision()));
    }

    #[tokio::test]
    async fn pods_that_the_old_leader_has_bound_can_be_preempted() {
        let (mut stepper, standby) = (Stepper::new(), Standby::default());
        put(&stepper.store, node("n", "2")).await;
        // One is read as a follower, and one at the takeover.
        for name in ["a", "b"] {
            standby.catch_up(stepper.store.current()).await.unwrap();
            let mut replica = on("n", pod(name, "1"));
            replica["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "s", "controller": true}]);
            put(&stepper.store, replica).await;
        }
        let mut urgent = pod("urgent", "2");
        urgent["spec"]["priority"] = json!(10);
        put(&stepper.store, urgent).await;
        stepper.engine.mirror = standby.take().await;
        let state = stepper.store.current();
        stepper.engine.catch_up(&state, false);
        assert!(stepper.engine.decide(&state, tokio::time::Instant::now()).nomination.is_some());
    }
}
