//! Sets the condition `NetworkPoliciesNotEnforced` for agents that are too old to report it, once the cluster enforces
//! NetworkPolicies. An upgraded agent replaces the condition with its first status.

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use objects::policy_enforcement::{AGENT_TOO_OLD, CONDITION};
use objects::records::level;
use objects::{CompactSort, Key, Resource, conditions};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, State};
use store::heartbeat_interval::has_agent;

use super::summary::NodeSummary;
use crate::framework::runner::{Controller, Requeue};
use crate::{Context, Error};

const COMPONENT: &str = "network-policy-support-controller";
const MESSAGE: &str = "the node's agent is too old to enforce NetworkPolicies: upgrade it (barque upgrade \
    check). If it was downgraded, outdated rules may drop traffic until the machine is rebooted";

/// The controller.
pub(crate) struct PolicySupport {
    context: Context,
}

impl PolicySupport {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let node = state.get(key).filter(|_| state.level() >= state::level::NETWORK_POLICIES);
        if let Some(node) = node.filter(|node| has_agent(node) && NodeSummary::of(node).lacks_policy_condition) {
            let mut draft = Draft::new();
            draft.edit(node, |node| mark(&mut node["status"], base::clock::now()))?;
            draft.commit(&self.context.store).await?;
            self.context.record_event(COMPONENT, node, true, CONDITION, MESSAGE.to_owned());
        }
        Ok(Requeue::Never)
    }
}

fn mark(status: &mut Value, now: Timestamp) {
    let condition = json!({"type": CONDITION, "status": "True", "reason": AGENT_TOO_OLD, "message": MESSAGE});
    conditions::set(status, condition, now);
    // Scripts expect `Ready` to be the last condition, as kubelets write it.
    if let Some(all) = status["conditions"].as_array_mut() {
        all.compact_sort_by_key(|condition| condition["type"] == "Ready");
    }
}

impl Controller for PolicySupport {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), level::LEVELS.into()]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        if level::is_record(event.key()) { self.all_keys(state) } else { vec![event.key().clone()] }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
