//! The interval of node heartbeats. It grows with the number of agents, so that the masters receive about the same
//! number of heartbeats per second in every large cluster.
//!
//! Every master derives the interval from its own state, and the leader derives the grace period from it, so they
//! exchange nothing.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::Deserialize;
use state::{State, Stored};
use tokio::time::Instant;

/// The interval in all but large clusters, and always that of agents that do not read it from the response.
pub const DEFAULT: Duration = Duration::from_secs(1);
/// The longest interval: that of a kubelet's Lease.
pub const MAX: Duration = Duration::from_secs(10);
/// Heartbeats per second that the interval aims at.
const RATE: usize = 500;
/// How long a master uses one count of the agents.
const COUNT_AGE_MAX: Duration = Duration::from_secs(2);
/// The part of a Node's `kubeletVersion` that identifies Barque's agent, in every release.
const AGENT_MARK: &str = "+barque.";

/// The interval for a number of agents, in whole seconds.
pub fn for_agents(agents: usize) -> Duration {
    Duration::from_secs(((agents + RATE / 2) / RATE) as u64).clamp(DEFAULT, MAX)
}

/// Whether Barque's agent wrote the status of a Node. Other nodes send no heartbeats.
pub fn has_agent(node: &Stored) -> bool {
    struct HasAgent(bool);
    #[derive(Deserialize)]
    struct Node {
        status: Status,
    }

    impl views::View for Node {}

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        node_info: Info,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Info {
        kubelet_version: String,
    }
    let is_marked = |node: Node| node.status.node_info.kubelet_version.contains(AGENT_MARK);
    node.summary(|node| HasAgent(node.decode().is_ok_and(is_marked))).0
}

/// The interval that a master asks agents to use.
#[derive(Debug, Default)]
pub struct HeartbeatInterval {
    /// When the agents were last counted, and the interval for that count.
    cached: Mutex<Option<(Instant, Duration)>>,
}

impl HeartbeatInterval {
    /// The interval for the nodes in `state`, which are counted at most every few seconds.
    pub fn get(&self, state: &State) -> Duration {
        let lock = || self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        let mut cached = lock();
        match &mut *cached {
            Some((at, interval)) if at.elapsed() < COUNT_AGE_MAX => return *interval,
            // Other heartbeats use the last interval while this one counts.
            Some((at, _)) => *at = Instant::now(),
            None => {}
        }
        drop(cached);
        let interval = for_agents(state.list(&"nodes".into()).filter(|node| has_agent(node)).count());
        *lock() = Some((Instant::now(), interval));
        interval
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use objects::{Key, Object, kind};
    use serde_json::json;
    use state::Change;

    use super::*;
    use crate::testing::DirectProposer;

    #[test]
    fn heartbeat_interval_grows_only_in_large_clusters() {
        let seconds = [0, 749, 750, 1_003, 5_000, 9_000].map(|agents| for_agents(agents).as_secs());
        assert_eq!(seconds, [1, 1, 2, 2, 10, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeat_interval_grows_with_a_cached_count_of_barque_agents() {
        let (store, direct) = DirectProposer::start();
        let add = |prefix: &str, version: &str| {
            let node = |number| {
                let name = format!("{prefix}-{number}");
                let value = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name},
                    "status": {"nodeInfo": {"kubeletVersion": version}}});
                let object = Arc::new(Object::new(kind::by_kind("v1", "Node").unwrap(), &value).unwrap());
                Change::Put { key: Key::new("nodes", "", &name), object }
            };
            direct.write((0..750).map(node).collect());
        };
        let interval = HeartbeatInterval::default();
        add("kwok", "fake");
        assert_eq!(interval.get(&store.current()), DEFAULT);
        add("agent", "v1.37.0+barque.0.1.0");
        let visits = store.current().visits();
        assert_eq!((interval.get(&store.current()), store.current().visits()), (DEFAULT, visits));
        tokio::time::advance(COUNT_AGE_MAX).await;
        assert_eq!(interval.get(&store.current()), 2 * DEFAULT);
    }
}
