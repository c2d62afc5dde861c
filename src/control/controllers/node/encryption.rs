//! Takes the cluster through the phases of encryption, and reports on each Node what keeps it from following.
//!
//! All progress is in the switch's record and the Nodes' reports, so a new leader continues where the last one stopped.

use std::sync::{Mutex, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use network_model::pod_encryption::{CONDITION, Problem, Switch, Waiting, advance};
use objects::{CompactSort, Key, Resource, conditions};
use registry::Draft;
use registry::encryption_switch::{self, member, record_key};
use serde_json::{Value, json};
use state::{Event, State, Stored};

use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::{Context, Error};

const COMPONENT: &str = "network-encryption-controller";
/// The condition whose taint keeps new pods off a node, and its reason when this controller has set it.
const UNAVAILABLE: &str = "NetworkUnavailable";
const REQUIRED: &str = "EncryptionRequired";

/// The controller. A key is that of the switch or of a Node.
pub(crate) struct NetworkEncryption {
    context: Context,
    /// The node that the switch last waited for. While it still does, the other nodes need not be read.
    awaited: Mutex<Option<Key>>,
}

/// What the conditions of a Node say about encryption.
#[derive(Debug, Default, PartialEq, Eq)]
struct Marks {
    /// Reason and message of [`CONDITION`].
    problem: Option<(String, String)>,
    is_cut_off: bool,
}

impl NetworkEncryption {
    pub fn new(context: Context) -> Self {
        Self { context, awaited: Mutex::default() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let switch = encryption_switch::switch(&state).unwrap_or_default();
        match state.get(key) {
            Some(record) if *key == record_key() => self.advance(&state, record, switch).await?,
            Some(node) => self.mark(node, switch).await?,
            None => {}
        }
        Ok(Requeue::Never)
    }

    async fn advance(&self, state: &State, record: &Stored, switch: Switch) -> Result<(), Error> {
        let Some(next) = self.next(state, switch) else { return Ok(()) };
        let mut draft = Draft::new();
        draft.replace(record, encryption_switch::record(state, next)?);
        draft.commit(&self.context.store).await?;
        tracing::info!(enabled = next.enabled, phase = %next.phase, "moved encryption of pod traffic to the next phase");
        Ok(())
    }

    fn next(&self, state: &State, switch: Switch) -> Option<Switch> {
        switch.next_phase()?;
        let mut awaited = self.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        if awaited.as_ref().and_then(|key| state.get(key)).is_some_and(|node| switch.waits_for(&member(node))) {
            return None;
        }
        let outcome = advance(switch, state.list(&nodes()).map(|node| (&node.key, member(node))));
        if let Err(Waiting::Node(key)) = outcome {
            *awaited = Some(key.clone());
        }
        outcome.ok().flatten()
    }

    async fn mark(&self, node: &Stored, switch: Switch) -> Result<(), Error> {
        let member = member(node);
        let problem = Problem::of(switch, &member).map(|problem| (format!("{:?}", problem.reason), problem.message));
        let wanted = Marks { problem, is_cut_off: switch.cuts_off(&member) };
        let present =
            node.summary(|node| node.decode().map(|node: Value| Marks::read(&node["status"])).unwrap_or_default());
        if *present == wanted {
            return Ok(());
        }
        let mut draft = Draft::new();
        draft.edit(node, |node| wanted.write(&mut node["status"], base::clock::now()))?;
        draft.commit(&self.context.store).await?;
        if let Some((_, message)) = wanted.problem.filter(|problem| present.problem.as_ref() != Some(problem)) {
            self.context.record_event(COMPONENT, node, true, CONDITION, message);
        }
        Ok(())
    }
}

impl Marks {
    fn read(status: &Value) -> Self {
        let field = |name| conditions::field(status, CONDITION, name).to_owned();
        Self {
            problem: conditions::find(status, CONDITION).map(|_| (field("reason"), field("message"))),
            is_cut_off: conditions::field(status, UNAVAILABLE, "reason") == REQUIRED,
        }
    }

    fn write(&self, status: &mut Value, now: Timestamp) {
        let condition = |kind: &str, reason: &str, message: &str| json!({"type": kind, "status": "True", "reason": reason, "message": message});
        match &self.problem {
            Some((reason, message)) => conditions::set(status, condition(CONDITION, reason, message), now),
            None => conditions::remove(status, CONDITION),
        }
        if self.is_cut_off {
            let message =
                format!("the cluster requires encryption, which this node lacks: see the condition {CONDITION}");
            conditions::set(status, condition(UNAVAILABLE, REQUIRED, &message), now);
        } else if Self::read(status).is_cut_off {
            conditions::remove(status, UNAVAILABLE);
        }
        // Scripts expect `Ready` to be the last condition, as kubelets write it.
        if let Some(all) = status["conditions"].as_array_mut() {
            all.compact_sort_by_key(|condition| condition["type"] == "Ready");
        }
    }
}

fn nodes() -> Resource {
    "nodes".into()
}

impl Controller for NetworkEncryption {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![nodes(), record_key().resource]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        [record_key()].into_iter().chain(keys_of(state.list(&nodes()))).collect()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        if *event.key() == record_key() { self.all_keys(state) } else { vec![event.key().clone(), record_key()] }
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
