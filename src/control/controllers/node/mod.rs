//! Nodes: mark unreachable ones, taint nodes by their conditions, and evict or delete pods accordingly; ranges of pod
//! addresses.

mod decide;
mod default_tolerations;
mod encryption;
mod failover;
mod health;
mod mass_failure;
mod outage;
mod pod_gc;
mod pod_ranges;
mod pod_readiness;
mod policy_support;
mod replacement;
mod signs_of_life;
mod summary;
mod taint_eviction;

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, State, Stored};
use store::heartbeat_interval::has_agent;
use tokio::time::Instant;

use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::{Context, Error};
use outage::LONG_TOLERATION;
use signs_of_life::{LEASE_NAMESPACE, LEASES, Signs};
use summary::NodeSummary;

pub(crate) use encryption::NetworkEncryption;
pub(crate) use failover::Failover;
pub(crate) use health::{NodeHealth, detect_suspensions};
pub(crate) use outage::Outage;
pub(crate) use pod_gc::PodGc;
pub(crate) use pod_ranges::NodeRanges;
pub(crate) use policy_support::PolicySupport;
pub(crate) use replacement::is_replaced_elsewhere;
pub(crate) use summary::is_lost;
pub(crate) use taint_eviction::TaintEviction;

const COMPONENT: &str = "node-controller";
/// Nodes or pods that are reconciled at the same time: when a rack fails, thousands of pods each need a write.
const CONCURRENCY: usize = 64;

/// The controller of nodes. Each is reconciled when it or its Lease changes, and when its silence would become significant.
pub(crate) struct NodeLifecycle {
    context: Context,
    health: Arc<NodeHealth>,
}

impl NodeLifecycle {
    pub fn new(context: Context, health: Arc<NodeHealth>) -> Self {
        Self { context, health }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else {
            self.health.forget(&key.name);
            return Ok(Requeue::Never);
        };
        let (uid, summary) = (&stored.meta().uid, NodeSummary::of(stored));
        // A returning agent writes its status before its first heartbeat.
        if summary.has_returned {
            self.health.record_contact(&key.name, uid);
        }
        let check = self.health.check(&key.name, uid, Signs::of(&state, stored), Instant::now());
        if check.hold_changed {
            self.report_hold(stored, check.evictions_held);
        }
        if summary.is_settled && !check.unreachable {
            return Ok(Requeue::After(check.next));
        }
        let before = value_of(stored)?;
        let now = self.health.now();
        let unknown_for = decide::unknown_for(&before, now, |since| self.context.real_time().corrected(since, now));
        if unknown_for >= LONG_TOLERATION {
            self.health.stop_probing(&key.name);
        }
        let mut after = before.clone();
        if check.unreachable {
            decide::mark_unreachable(&mut after, check.router, unknown_for, now);
        }
        // A new leader cannot see a mass failure before the grace period ends, so it keeps the previous leader's hold.
        let is_held = check.evictions_held || !check.unreachable && decide::is_held(&before);
        decide::taint(&mut after, is_held, now);
        // The hold cancels the evictions that would have marked the pods, which must not return to their Services.
        if is_held && decide::lost_since(&before).is_some() {
            pod_readiness::mark_not_ready(&self.context, &state, stored, None, now).await?;
        }
        if after != before {
            let mut draft = Draft::new();
            draft.edit(stored, |value| *value = after.clone())?;
            draft.commit(&self.context.store).await?;
            for taint in [decide::UNREACHABLE, decide::NOT_READY] {
                if has_taint(&after, taint) && !has_taint(&before, taint) {
                    self.health.record_taint(uid, taint, now);
                }
            }
            self.report_node(stored, &before, &after);
        }
        let pods_are_down = match (decide::ready(&after), Outage::of(decide::ready_reason(&after))) {
            ("True" | "", _) | (_, Outage::Serving) => false,
            (_, Outage::Rebooting) => true,
            (_, Outage::Down) => !is_held,
        };
        if pods_are_down {
            pod_readiness::mark_not_ready(&self.context, &state, stored, decide::lost_since(&after), now).await?;
        }
        Ok(Requeue::After(check.next))
    }

    fn report_node(&self, node: &Stored, before: &Value, after: &Value) {
        let (ready, reason) = (decide::ready(after), decide::ready_reason(after));
        let status_changed = decide::ready(before) != ready;
        if !status_changed && decide::ready_reason(before) == reason {
            return;
        }
        tracing::info!(node = %node.key.name, ready, reason, "node status changed");
        if status_changed {
            let message = format!("Node {} status is now: NodeNotReady", node.key.name);
            self.context.record_event(COMPONENT, node, false, "NodeNotReady", message);
        }
        if Outage::of(reason) != Outage::Down {
            let message = objects::conditions::field(&after["status"], "Ready", "message");
            self.context.record_event(COMPONENT, node, false, "EvictionDeferred", message.to_owned());
        }
    }

    fn report_hold(&self, node: &Stored, held: bool) {
        let (reason, message) = if held {
            (
                "EvictionsHeld",
                "Too many nodes became unreachable at once: evictions are paused until half of them are back",
            )
        } else {
            ("EvictionsResumed", "Half of the nodes are back: evictions from unreachable nodes are resumed")
        };
        tracing::warn!(reason, "{message}");
        self.context.record_event(COMPONENT, node, held, reason, message.into());
    }
}

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn takes_turns(&self) -> bool {
        false
    }

    fn concurrency(&self) -> usize {
        // Each also writes the pods of its node.
        CONCURRENCY / 8
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), LEASES.into()]
    }

    /// Includes the nodes that were deleted while the watch was lost, which would otherwise count as silent forever.
    fn all_keys(&self, state: &State) -> Vec<Key> {
        let known = self.health.known_nodes().into_iter().map(|name| Key::new("nodes", "", &name));
        let mut keys = keys_of(state.list(&"nodes".into()));
        keys.extend(known.filter(|key| state.get(key).is_none()));
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        if key.resource.as_str() == LEASES {
            let node = state.get(&Key::new("nodes", "", &key.name));
            return keys_of(node.filter(|node| &*key.namespace == LEASE_NAMESPACE && !has_agent(node)));
        }
        // Also after a deletion, so that the node's health data is removed.
        vec![key.clone()]
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

/// Marks nodes as unreachable at once, for a simulation. Returns whether that is a mass failure, which holds evictions.
pub(crate) async fn mark_lost(context: &Context, lost: &[Key]) -> Result<bool, Error> {
    let (state, now, grace) = (context.store.current(), base::clock::now(), std::time::Duration::from_secs(1));
    let silence = |node: &Arc<Stored>| grace * u32::from(lost.contains(&node.key));
    let silences: Vec<_> = state.list(&"nodes".into()).map(silence).collect();
    let is_held = mass_failure::MassFailure::default().update(&silences, grace);
    for stored in lost.iter().filter_map(|key| state.get(key)) {
        let mut draft = Draft::new();
        draft.edit(stored, |node| {
            let unknown_for = decide::unknown_for(node, now, |since| since);
            decide::mark_unreachable(node, outage::Router::Unreachable, unknown_for, now);
            decide::taint(node, is_held, now);
        })?;
        draft.commit(&context.store).await?;
        pod_readiness::mark_not_ready(context, &state, stored, None, now).await?;
    }
    Ok(is_held)
}

fn has_taint(node: &Value, key: &str) -> bool {
    let taints = node["spec"]["taints"].as_array();
    taints.into_iter().flatten().any(|taint| taint["key"] == key && taint["effect"] == "NoExecute")
}

#[cfg(test)]
mod tests {
    use registry::events;

    use store::FencedStore;
    use store::testing::DirectProposer;

    use super::*;
    use crate::Options;

    #[tokio::test]
    async fn a_relist_forgets_nodes_whose_deletion_was_missed() {
        let (store, direct) = DirectProposer::start();
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let (recorder, _events) = events::Recorder::to_channel(16);
        let options = Options::new("PEM", crate::tests::seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        let health = Arc::new(NodeHealth::new(Arc::clone(&direct.liveness), &options));
        let context =
            Context { store: fenced, registry: crate::tests::registry(&store), recorder, options: Arc::new(options) };
        let controller = NodeLifecycle::new(context, Arc::clone(&health));
        health.check(&"deleted".into(), "u", Signs::Agent, Instant::now());
        assert_eq!(health.known_nodes().len(), 1);
        for key in controller.all_keys(&store.current()) {
            controller.sync(&key).await.unwrap();
        }
        assert!(health.known_nodes().is_empty());
    }
}
