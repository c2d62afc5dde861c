//! Health of nodes by their signs of life, with allowance for a leader that is overloaded or was suspended itself.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::Stopping;
use jiff::Timestamp;
use store::{Liveness, NodeHeartbeat, heartbeat_interval};
use tokio::time::Instant;

use super::mass_failure::MassFailure;
use super::outage::Router;
use super::signs_of_life::{LEASE_GRACE, Signs};
use crate::options::{Clock, ControllerStatus, Options};

/// The interval at which this process checks that it is running.
const TICK: Duration = Duration::from_millis(500);
/// A check that is late by more than this means that the process was suspended: all nodes get a new grace period.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Timers are late by up to this much on an idle machine.
const DELAY_NORMAL: Duration = Duration::from_millis(10);
/// The interval at which an unreachable node without an agent is checked: upstream's default `--node-monitor-period`.
const LEASE_RECHECK: Duration = Duration::from_secs(5);

/// The health of all nodes, shared by the controllers of nodes.
pub(crate) struct NodeHealth {
    liveness: Arc<Liveness>,
    status: Arc<ControllerStatus>,
    /// The grace period of agents in a small cluster with an idle leader.
    pub(super) grace: Duration,
    clock: Clock,
    inner: Mutex<Inner>,
}

struct Inner {
    last_tick: Instant,
    /// About the sum of the delays of the last eight ticks. Heartbeats wait for the same threads.
    overload: Duration,
    /// The nodes that were checked, by name.
    nodes: HashMap<Arc<str>, Observed>,
    /// How many of them have Barque's agent.
    agents: usize,
    /// How much longer than by default the interval of heartbeats may be, and when that last applied to the cluster.
    slowdown: (Duration, Instant),
    /// Among the agents alone, which are missed much sooner than other nodes, and among all nodes.
    mass_failures: [MassFailure; 2],
    /// When they were last updated, and whether that was for an agent.
    counted: Option<(Instant, bool)>,
    /// Until when evictions stay held after a mass failure.
    held_until: Instant,
    evictions_held: bool,
    /// When this leader set a taint, by node uid and taint key; times in objects have whole seconds only.
    tainted: HashMap<Box<str>, HashMap<String, Timestamp>>,
}

/// What this leader has seen of a node.
struct Observed {
    uid: Box<str>,
    signs: Signs,
    /// When it first saw the node, or last saw a contact in the state.
    contact: Instant,
}

impl Observed {
    fn silence(&self, node: &str, liveness: &Liveness, now: Instant) -> Duration {
        let in_state = now.saturating_duration_since(self.contact);
        if !liveness.has_heartbeat(node, &self.uid) {
            return in_state;
        }
        let of_heartbeats = liveness.silence(node, &self.uid, now);
        if self.signs == Signs::Agent { of_heartbeats } else { of_heartbeats.min(in_state) }
    }
}

impl Inner {
    /// Records the present signs of a node.
    fn observe(&mut self, node: &Arc<str>, uid: &str, signs: Signs, now: Instant) -> &Observed {
        let known = self.nodes.get(node).filter(|known| *known.uid == *uid);
        let contact = known.filter(|known| !signs.is_contact_since(&known.signs)).map_or(now, |known| known.contact);
        if known.is_none() {
            self.forget(node);
        }
        self.agents += usize::from(signs == Signs::Agent);
        if let Some(replaced) = self.nodes.insert(Arc::clone(node), Observed { uid: uid.into(), signs, contact }) {
            self.agents -= usize::from(replaced.signs == Signs::Agent);
        }
        &self.nodes[node]
    }

    fn forget(&mut self, node: &str) {
        if let Some(known) = self.nodes.remove(node) {
            self.agents -= usize::from(known.signs == Signs::Agent);
            self.tainted.remove(&known.uid);
        }
    }

    /// How much longer than by default the interval of heartbeats may be. When the cluster shrinks, this falls only after
    /// every agent has been told.
    fn slowdown(&mut self, now: Instant) -> Duration {
        let wanted = heartbeat_interval::for_agents(self.agents) - heartbeat_interval::DEFAULT;
        if wanted >= self.slowdown.0 || now > self.slowdown.1 + 2 * heartbeat_interval::MAX {
            self.slowdown = (wanted, now);
        }
        self.slowdown.0
    }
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
        let now = Instant::now();
        let inner = Inner {
            last_tick: now,
            overload: Duration::ZERO,
            nodes: HashMap::new(),
            agents: 0,
            slowdown: (Duration::ZERO, now),
            mass_failures: Default::default(),
            counted: None,
            held_until: now,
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
    pub(super) fn check(&self, node: &Arc<str>, uid: &str, signs: Signs, now: Instant) -> NodeCheck {
        self.tick(now);
        let (mut inner, is_agent) = (self.lock(), signs == Signs::Agent);
        let silence = inner.observe(node, uid, signs.clone(), now).silence(node, &self.liveness, now);
        let slowdown = inner.slowdown(now);
        // A slower agent may still miss one heartbeat.
        let of_agents = self.grace + 2 * slowdown + inner.overload.min(self.grace);
        let grace = signs.grace(of_agents);
        let held_before = inner.evictions_held;
        // A mass failure begins only with an unreachable node.
        if silence >= grace || held_before {
            self.update_hold(&mut inner, of_agents, is_agent, now);
        }
        let evictions_held = inner.evictions_held;
        self.status.set_evictions_held(evictions_held);
        drop(inner);
        // When most of a large cluster is silent, the masters are probably overloaded. Marking all these nodes would add
        // to that.
        let is_deferred = evictions_held && !slowdown.is_zero() && silence < LEASE_GRACE;
        let unreachable = silence >= grace && !is_deferred;
        let recheck = if is_agent { TICK + slowdown } else { LEASE_RECHECK };
        let until_verdict = if silence >= grace { recheck } else { grace - silence };
        // Probes begin early enough for two rounds of heartbeats to report before the grace period ends.
        let until_suspect = (self.grace * 3 / 8 + slowdown).saturating_sub(silence);
        let (router, next) = if !is_agent {
            (Router::Unknown, until_verdict)
        } else if until_suspect.is_zero() {
            let history = self.liveness.suspect(node);
            let age = |at: Option<Instant>| at.map(|at| now.saturating_duration_since(at));
            (Router::of(age(history.reached), age(history.failed), grace), until_verdict)
        } else {
            (Router::Unknown, until_suspect)
        };
        NodeCheck { unreachable, router, evictions_held, hold_changed: evictions_held != held_before, next }
    }

    /// Decides whether evictions are held. This reads all nodes, so the checks of a short period share the result: a mass
    /// failure already shows half a grace period before its first node is unreachable.
    fn update_hold(&self, inner: &mut Inner, of_agents: Duration, is_agent: bool, now: Instant) {
        if inner.counted.is_some_and(|(at, for_agent)| now < at + self.grace / 8 && (for_agent || !is_agent)) {
            return;
        }
        inner.counted = Some((now, is_agent));
        let (mut agents, mut all) = (Vec::new(), Vec::new());
        for (name, node) in &inner.nodes {
            let silence = node.silence(name, &self.liveness, now);
            if node.signs == Signs::Agent {
                agents.push(silence);
                all.push(silence);
            } else {
                // The same part of its own grace period.
                all.push(silence.mul_f64(of_agents.div_duration_f64(node.signs.grace(of_agents))));
            }
        }
        let [among_agents, among_all] = &mut inner.mass_failures;
        let is_failure = among_agents.update(&agents, of_agents) | among_all.update(&all, of_agents);
        if is_failure {
            // With a long interval, the other half of the nodes needs that long to be heard again.
            inner.held_until = now + 2 * inner.slowdown.0;
        }
        inner.evictions_held = is_failure || now < inner.held_until;
    }

    /// The names of the nodes that were checked and not forgotten since.
    pub(super) fn known_nodes(&self) -> Vec<Arc<str>> {
        self.lock().nodes.keys().cloned().collect()
    }

    /// Removes the data of a deleted node.
    pub(super) fn forget(&self, node: &str) {
        self.liveness.forget(node);
        self.lock().forget(node);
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
            inner.nodes.values_mut().for_each(|node| node.contact = now);
        }
        inner.last_tick = inner.last_tick.max(now);
    }

    /// Records how late a tick was.
    fn record_delay(&self, delay: Duration) {
        let mut inner = self.lock();
        inner.overload = inner.overload * 7 / 8 + delay.min(DELAY_MAX).saturating_sub(DELAY_NORMAL);
    }

    /// Records when a taint was set, more precisely than `timeAdded`.
    pub(super) fn record_taint(&self, uid: &str, key: &str, at: Timestamp) {
        self.lock().tainted.entry(uid.into()).or_default().insert(key.to_owned(), at);
    }

    /// When a taint with this `timeAdded` was set: as recorded by this leader, or else at the end of that second, so
    /// that no toleration ends early.
    pub(super) fn tainted_at(&self, uid: &str, key: &str, added: Timestamp) -> Timestamp {
        let recorded = self.lock().tainted.get(uid).and_then(|taints| taints.get(key)).copied();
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

/// Checks regularly whether this process was suspended or is overloaded.
pub(crate) async fn detect_suspensions(health: Arc<NodeHealth>, stopping: Stopping) {
    let mut asleep = Instant::now();
    while stopping.sleep(TICK).await {
        let now = Instant::now();
        health.record_delay(now.saturating_duration_since(asleep + TICK));
        health.tick(now);
        asleep = now;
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

    fn check_agent(health: &NodeHealth, node: &str) -> NodeCheck {
        health.check(&node.into(), "u", Signs::Agent, Instant::now())
    }

    /// Lets seconds pass, with heartbeats of the nodes with these numbers.
    async fn pass(health: &NodeHealth, seconds: u32, alive: std::ops::Range<usize>) {
        for _ in 0..seconds {
            tokio::time::advance(2 * TICK).await;
            health.tick(Instant::now());
            alive.clone().for_each(|number| health.record_contact(&format!("n{number}"), "u"));
        }
    }

    fn with_agents(count: usize) -> NodeHealth {
        let (health, _) = health();
        for number in 0..count {
            check_agent(&health, &format!("n{number}"));
        }
        health
    }

    #[tokio::test(start_paused = true)]
    async fn the_grace_period_grows_with_the_interval_of_heartbeats() {
        for (agents, seconds) in [(3, 4), (700, 4), (1_000, 6), (5_000, 22)] {
            let health = with_agents(agents);
            let dead = agents.div_ceil(10);
            pass(&health, seconds - 1, dead..agents).await;
            assert!(!check_agent(&health, "n0").unreachable, "{agents}");
            pass(&health, 1, dead..agents).await;
            let check = check_agent(&health, "n0");
            assert!(check.unreachable && !check.evictions_held, "{agents}: {check:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn grace_period_stays_long_right_after_a_large_cluster_shrinks() {
        let health = with_agents(5_000);
        (1..5_000).for_each(|number| health.forget(&format!("n{number}")));
        pass(&health, 12, 0..0).await;
        assert!(!check_agent(&health, "n0").unreachable);
        pass(&health, 9, 0..0).await;
        assert!(check_agent(&health, "n0").unreachable);
    }

    #[tokio::test(start_paused = true)]
    async fn mass_heartbeat_loss_holds_evictions_until_the_returning_nodes_have_reported() {
        let health = with_agents(1_000);
        let verdict = || {
            let check = check_agent(&health, "n0");
            (check.unreachable, check.evictions_held)
        };
        pass(&health, 6, 0..0).await;
        assert_eq!(verdict(), (false, true));
        pass(&health, 44, 0..0).await;
        assert_eq!(verdict(), (true, true));
        pass(&health, 1, 400..1_000).await;
        assert_eq!(verdict(), (true, true), "the others have not had their turn");
        pass(&health, 2, 400..1_000).await;
        assert_eq!(verdict(), (true, false));
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_agentless_nodes_do_not_mask_a_mass_failure_of_agents() {
        let health = with_agents(3);
        for number in 0..10 {
            let signs = Signs::Lease { has_reported: true, renewed: None, posted: None };
            health.check(&format!("kwok{number}").into(), "u", signs, Instant::now());
        }
        pass(&health, 4, 0..0).await;
        assert!(check_agent(&health, "n0").evictions_held);
    }

    #[tokio::test(start_paused = true)]
    async fn overloaded_leader_extends_the_node_grace_period_up_to_twofold() {
        let health = with_agents(1);
        (0..100).for_each(|_| health.record_delay(DELAY_MAX));
        pass(&health, 7, 0..0).await;
        assert!(!check_agent(&health, "n0").unreachable);
        pass(&health, 1, 0..0).await;
        assert!(check_agent(&health, "n0").unreachable);
        (0..100).for_each(|_| health.record_delay(Duration::ZERO));
        health.record_contact("n0", "u");
        pass(&health, 5, 0..0).await;
        assert!(check_agent(&health, "n0").unreachable);
    }

    #[tokio::test(start_paused = true)]
    async fn node_grace_period_restarts_after_the_leader_process_was_suspended() {
        let (health, liveness) = health();
        liveness.record(NodeHeartbeat { node: "n".into(), uid: "u".into(), probes: None });
        for _ in 0..9 {
            tokio::time::advance(TICK).await;
            health.tick(Instant::now());
        }
        assert!(check_agent(&health, "n").unreachable);
        tokio::time::advance(Duration::from_secs(3)).await;
        let check = check_agent(&health, "n");
        assert_eq!((check.unreachable, check.next), (false, Duration::from_millis(1500)));
    }

    #[test]
    fn taint_time_is_the_precise_recorded_one_or_else_time_added_rounded_up() {
        let (health, _) = health();
        let at = Timestamp::from_millisecond(1_800_000_000_700).unwrap();
        let added = Timestamp::from_second(1_800_000_000).unwrap();
        assert_eq!(health.tainted_at("u", "k", added).as_second(), 1_800_000_001);
        health.record_taint("u", "k", at);
        assert_eq!(health.tainted_at("u", "k", added), at);
        check_agent(&health, "n");
        health.forget("n");
        assert_eq!(health.tainted_at("u", "k", added).as_second(), 1_800_000_001);
    }
}
