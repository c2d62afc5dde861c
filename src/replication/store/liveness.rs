//! Node heartbeats: when each node was last heard from, and whether other nodes reach the routers of silent ones. Soft
//! state of the leader, never replicated; only the conditions and evictions that follow from it are.
//!
//! Heartbeats arrive through any master. A new leader gives every node a new grace period.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use tokio::time::Instant;

use crate::usage::UsageTable;

/// Most nodes in the table; far above what three masters can serve, and a bound against invented names.
const NODES_MAX: usize = 10_000;
/// Most routers that an agent probes per heartbeat, so that the cost is linear in the number of nodes.
const PROBES_MAX: usize = 8;
/// Agents that are asked to probe in each round, besides as many as it takes to probe every suspect once. Each reports
/// in an extra heartbeat, so asking all agents would double the heartbeats.
const PROBERS: usize = 8;
/// The length of a round of probes.
const ROUND: Duration = Duration::from_millis(500);

/// A heartbeat of a node's agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHeartbeat {
    /// Node name.
    pub node: String,
    /// Uid of the agent's Node object.
    pub uid: String,
    /// `None` if the agent has no router, or if it or the forwarding master is older than 0.3.0. Must stay the last
    /// field: older masters ignore trailing bytes.
    #[serde(deserialize_with = "none_if_absent")]
    pub probes: Option<RouterProbes>,
}

/// The results of probes that an agent has just made. Without results, the agent offers to make some.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterProbes {
    /// Nodes whose router answered.
    pub reached: Vec<String>,
    /// Nodes whose router did not.
    pub failed: Vec<String>,
}

/// The latest probes of a silent node's router.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RouterHistory {
    /// When another node last reached it.
    pub reached: Option<Instant>,
    /// When another node last failed to.
    pub failed: Option<Instant>,
}

/// bincode has no optional fields: the message of an older master just ends early.
fn none_if_absent<'de, D: Deserializer<'de>>(input: D) -> Result<Option<RouterProbes>, D::Error> {
    Option::deserialize(input).or(Ok(None))
}

/// The leader's table of node heartbeats, and beside it that of their usage.
#[derive(Debug)]
pub struct Liveness {
    table: Mutex<Table>,
    usage: UsageTable,
}

#[derive(Debug)]
struct Table {
    heartbeats: HashMap<String, (String, Instant)>,
    /// Silence is counted from this time at the earliest.
    grace_from: Instant,
    /// The silent nodes whose routers are probed.
    suspects: BTreeMap<String, RouterHistory>,
    /// The suspect that was last given to an agent.
    cursor: String,
    /// When the current round of probes began, and how many agents were asked in it.
    round: (Instant, usize),
}

impl Default for Liveness {
    fn default() -> Self {
        let table = Table {
            heartbeats: HashMap::new(),
            grace_from: Instant::now(),
            suspects: BTreeMap::new(),
            cursor: String::new(),
            round: (Instant::now(), 0),
        };
        Self { table: Mutex::new(table), usage: UsageTable::default() }
    }
}

impl Table {
    /// The next suspects, round-robin; none if enough agents were asked in this round.
    fn next_suspects(&mut self, now: Instant) -> Vec<String> {
        if now.saturating_duration_since(self.round.0) >= ROUND {
            self.round = (now, 0);
        }
        if self.suspects.is_empty() || self.round.1 >= PROBERS + self.suspects.len() / PROBES_MAX {
            return Vec::new();
        }
        self.round.1 += 1;
        let after = self.suspects.range::<str, _>((Excluded(self.cursor.as_str()), Unbounded));
        let before = self.suspects.range::<str, _>((Unbounded, Included(self.cursor.as_str())));
        let names: Vec<String> = after.chain(before).take(PROBES_MAX).map(|(name, _)| name.clone()).collect();
        if let Some(last) = names.last() {
            self.cursor.clone_from(last);
        }
        names
    }
}

impl Liveness {
    /// The CPU and memory usage that agents reported. [`Liveness::reset`] keeps it, because it expires by itself.
    pub fn usage(&self) -> &UsageTable {
        &self.usage
    }

    /// Records a heartbeat, and returns the nodes whose routers its sender is to probe. When the table is full, the
    /// heartbeat of an unknown node is dropped.
    pub fn record(&self, heartbeat: NodeHeartbeat) -> Vec<String> {
        let NodeHeartbeat { node, uid, probes } = heartbeat;
        let (mut table, now) = (self.lock(), Instant::now());
        table.suspects.remove(&node);
        if table.heartbeats.len() < NODES_MAX || table.heartbeats.contains_key(&node) {
            table.heartbeats.insert(node, (uid, now));
        }
        let Some(probes) = probes else { return Vec::new() };
        if probes == RouterProbes::default() {
            return table.next_suspects(now);
        }
        for name in &probes.reached {
            if let Some(history) = table.suspects.get_mut(name) {
                history.reached = Some(now);
            }
        }
        for name in &probes.failed {
            if let Some(history) = table.suspects.get_mut(name) {
                history.failed = Some(now);
            }
        }
        Vec::new()
    }

    /// Has other nodes probe a node's router until its next heartbeat, and returns the results so far.
    pub fn suspect(&self, node: &str) -> RouterHistory {
        *self.lock().suspects.entry(node.to_owned()).or_default()
    }

    /// Ends the probes of a node's router.
    pub fn stop_probing(&self, node: &str) {
        self.lock().suspects.remove(node);
    }

    /// Removes a deleted node, so that it takes no place in the table.
    pub fn forget(&self, node: &str) {
        self.usage.forget(node);
        let mut table = self.lock();
        table.heartbeats.remove(node);
        table.suspects.remove(node);
    }

    /// Gives every node a full grace period again: at the start of a tenure, and after the leader itself was frozen.
    pub fn reset(&self) {
        let mut table = self.lock();
        table.heartbeats.clear();
        table.suspects.clear();
        table.grace_from = Instant::now();
    }

    /// Time since the last heartbeat of the node with this uid, as far as this leader can tell.
    pub fn silence(&self, node: &str, uid: &str, now: Instant) -> Duration {
        let table = self.lock();
        let last = match table.heartbeats.get(node) {
            Some((known, at)) if known == uid => *at,
            _ => table.grace_from,
        };
        now.saturating_duration_since(last.max(table.grace_from))
    }

    /// Whether the node with this uid has sent a heartbeat since the last [`Liveness::reset`].
    pub fn has_heartbeat(&self, node: &str, uid: &str) -> bool {
        self.lock().heartbeats.get(node).is_some_and(|(known, _)| known == uid)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Table> {
        // The table stays consistent whatever panics while it is held.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn heartbeat(node: &str, probes: Option<RouterProbes>) -> NodeHeartbeat {
        NodeHeartbeat { node: node.into(), uid: "u".into(), probes }
    }

    #[test]
    fn each_heartbeat_response_assigns_a_bounded_number_of_suspect_nodes_to_probe() {
        let liveness = Liveness::default();
        for number in 0..3 * PROBES_MAX {
            liveness.suspect(&format!("n{number}"));
        }
        assert!(liveness.record(heartbeat("old", None)).is_empty());
        let shares: Vec<_> = (0..3).map(|_| liveness.record(heartbeat("new", Some(RouterProbes::default())))).collect();
        assert!(shares.iter().all(|share| share.len() == PROBES_MAX), "{shares:?}");
        assert_eq!(shares.iter().flatten().collect::<BTreeSet<_>>().len(), 3 * PROBES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn suspect_node_is_probed_by_a_fixed_number_of_agents_per_round() {
        let liveness = Liveness::default();
        liveness.suspect("silent");
        for _ in 0..2 {
            let offer = |number| liveness.record(heartbeat(&format!("n{number}"), Some(RouterProbes::default())));
            assert_eq!((0..1_000).map(offer).filter(|asked| !asked.is_empty()).count(), PROBERS);
            tokio::time::advance(ROUND).await;
        }
    }

    #[test]
    fn deleting_a_node_frees_a_slot_in_a_full_liveness_table() {
        let liveness = Liveness::default();
        for number in 0..=NODES_MAX {
            liveness.record(heartbeat(&format!("n{number}"), None));
        }
        let last = format!("n{NODES_MAX}");
        assert!(!liveness.has_heartbeat(&last, "u"));
        liveness.forget("n0");
        liveness.record(heartbeat(&last, None));
        assert!(liveness.has_heartbeat(&last, "u"));
    }

    #[test]
    fn probe_results_are_kept_only_while_the_node_is_suspect() {
        let liveness = Liveness::default();
        let report = || heartbeat("b", Some(RouterProbes { reached: vec!["a".into()], failed: Vec::new() }));
        liveness.record(report());
        assert_eq!(liveness.suspect("a"), RouterHistory::default(), "nobody had asked");
        liveness.record(report());
        assert!(liveness.suspect("a").reached.is_some());
        liveness.record(heartbeat("a", None));
        assert_eq!(liveness.suspect("a"), RouterHistory::default());
    }
}
