//! Health of nodes by their heartbeats, with allowance for a leader that was suspended itself.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::Stopping;
use jiff::Timestamp;
use state::State;
use store::{Liveness, NodeHeartbeat};
use tokio::time::Instant;

use super::mass_failure::MassFailure;
use super::outage::Router;
use crate::options::{Clock, ControllerStatus, Options};

/// The interval at which this process checks that it is running.
const TICK: Duration = Duration::from_millis(500);
/// A check that is late by more than this means that the process was suspended: all nodes get a new grace period.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The health of all nodes, shared by the controllers of nodes.
pub(crate) struct NodeHealth {
    liveness: Arc<Liveness>,
    status: Arc<ControllerStatus>,
    pub(super) grace: Duration,
    clock: Clock,
    inner: Mutex<Inner>,
}

struct Inner {
    last_tick: Instant,
    mass_failure: MassFailure,
    evictions_held: bool,
    /// When this leader set a taint, by node uid and taint key; times in objects have whole seconds only.
    tainted: HashMap<(String, String), Timestamp>,
}

/// The result of a check of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeCheck {
    /// Whether there was no heartbeat during the whole grace period.
    pub unreachable: bool,
    /// What other nodes report about its router.
    pub router: Router,
    /// Whether no pod is evicted from unreachable nodes.
    pub evictions_held: bool,
    /// Whether `evictions_held` has just changed.
    pub hold_changed: bool,
    /// The delay until the next check.
    pub next: Duration,
}

impl NodeHealth {
    pub fn new(liveness: Arc<Liveness>, options: &Options) -> Self {
        let inner = Inner {
            last_tick: Instant::now(),
            mass_failure: MassFailure::default(),
            evictions_held: false,
            tainted: HashMap::new(),
        };
        let (status, clock) = (Arc::clone(&options.status), Arc::clone(&options.node_clock));
        Self { liveness, status, grace: options.node_grace, clock, inner: Mutex::new(inner) }
    }

    /// The current wall-clock time.
    pub(super) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Checks a node at `now`.
    pub(super) fn check(&self, state: &State, node: &str, uid: &str, now: Instant) -> NodeCheck {
        self.tick(now);
        let silence = self.liveness.silence(node, uid, now);
        let unreachable = silence >= self.grace;
        // Probes begin early enough for two rounds of heartbeats to report before the grace period ends.
        let until_suspect = (self.grace * 3 / 8).saturating_sub(silence);
        let (router, next) = if until_suspect.is_zero() {
            let history = self.liveness.suspect(node);
            let age = |at: Option<Instant>| at.map(|at| now.saturating_duration_since(at));
            let router = Router::of(age(history.reached), age(history.failed), self.grace);
            (router, if unreachable { TICK } else { self.grace - silence })
        } else {
            (Router::Unknown, until_suspect)
        };
        let mut inner = self.lock();
        let held_before = inner.evictions_held;
        // A mass failure begins only with an unreachable node.
        if unreachable || held_before {
            let nodes = state.list(&"nodes".into());
            let silences: Vec<Duration> =
                nodes.map(|node| self.liveness.silence(&node.key.name, &node.meta().uid, now)).collect();
            inner.evictions_held = inner.mass_failure.update(&silences, self.grace);
        }
        let evictions_held = inner.evictions_held;
        self.status.set_evictions_held(evictions_held);
        NodeCheck { unreachable, router, evictions_held, hold_changed: evictions_held != held_before, next }
    }

    /// Counts another sign of life of a node's agent as a heartbeat.
    pub(super) fn record_contact(&self, node: &str, uid: &str) {
        self.liveness.record(NodeHeartbeat { node: node.to_owned(), uid: uid.to_owned(), probes: None });
    }

    /// Ends the probes of a node's router, until it is checked again.
    pub(super) fn stop_probing(&self, node: &str) {
        self.liveness.stop_probing(node);
    }

    /// Detects a suspension of this process, during which it received no heartbeats.
    fn tick(&self, now: Instant) {
        let mut inner = self.lock();
        if now.saturating_duration_since(inner.last_tick) > TICK + DELAY_MAX {
            tracing::warn!("this process was suspended, all nodes get a new grace period");
            self.liveness.reset();
        }
        inner.last_tick = inner.last_tick.max(now);
    }

    /// Records when a taint was set, more precisely than `timeAdded`.
    pub(super) fn record_taint(&self, uid: &str, key: &str, at: Timestamp) {
        self.lock().tainted.insert((uid.to_owned(), key.to_owned()), at);
    }

    /// Removes the data of all nodes whose uid is not known.
    pub(super) fn retain_nodes(&self, is_known: impl Fn(&str) -> bool) {
        self.lock().tainted.retain(|(uid, _), _| is_known(uid));
    }

    /// When a taint with this `timeAdded` was set: as recorded by this leader, or else at the end of that second, so
    /// that no toleration ends early.
    pub(super) fn tainted_at(&self, uid: &str, key: &str, added: Timestamp) -> Timestamp {
        let recorded = self.lock().tainted.get(&(uid.to_owned(), key.to_owned())).copied();
        match recorded {
            Some(at) if at.as_second() == added.as_second() => at,
            _ => added.checked_add(jiff::SignedDuration::from_secs(1)).unwrap_or(added),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // No panic can leave it inconsistent.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks regularly whether this process was suspended.
pub(crate) async fn detect_suspensions(health: Arc<NodeHealth>, stopping: Stopping) {
    while stopping.sleep(TICK).await {
        health.tick(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health() -> (NodeHealth, Arc<Liveness>) {
        let liveness = Arc::new(Liveness::default());
        let options = Options::new("", crate::tests::seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        (NodeHealth::new(Arc::clone(&liveness), &options), liveness)
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_suspension_nodes_get_a_new_grace_period() {
        let (health, liveness) = health();
        liveness.record(NodeHeartbeat { node: "n".into(), uid: "u".into(), probes: None });
        for _ in 0..9 {
            tokio::time::advance(TICK).await;
            health.tick(Instant::now());
        }
        assert!(health.check(&State::default(), "n", "u", Instant::now()).unreachable);
        tokio::time::advance(Duration::from_secs(3)).await;
        let check = health.check(&State::default(), "n", "u", Instant::now());
        assert_eq!((check.unreachable, check.next), (false, Duration::from_millis(1500)));
    }

    #[test]
    fn recorded_times_of_taints_are_preferred_if_they_match() {
        let (health, _) = health();
        let at = Timestamp::from_millisecond(1_800_000_000_700).unwrap();
        let added = Timestamp::from_second(1_800_000_000).unwrap();
        assert_eq!(health.tainted_at("u", "k", added).as_second(), 1_800_000_001);
        health.record_taint("u", "k", at);
        assert_eq!(health.tainted_at("u", "k", added), at);
        health.retain_nodes(|uid| uid != "u");
        assert_eq!(health.tainted_at("u", "k", added).as_second(), 1_800_000_001);
    }
}
