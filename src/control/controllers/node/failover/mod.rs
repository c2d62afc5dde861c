//! Failover of StatefulSet pods that have opted in: asks their agents to run them under a lease, and deletes them from
//! a failed node once its agent must have stopped them. `agent/failover/mod.rs` has the other half of the protocol.
//!
//! The time counts from when this leader first saw the last write of the node's Lease, which is after the agent sent it.
//! The deletion requires the Lease to be unchanged, so of a late renewal and a handover only one can come first.

mod decide;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Node, Pod};
use objects::{Key, Resource, conditions};
use placement::failover::{LEASE, OPT_IN, PODS, REQUESTED};
use registry::{Draft, value_of};
use serde_json::json;
use state::{Event, EventKind, Revision, State, Stored, Term};
use tokio::time::Instant;

use super::decide::{NOT_READY, UNREACHABLE};
use super::replacement::Irreplaceable;
use super::signs_of_life::{LEASE_NAMESPACE, LEASES};
use super::summary::NodeSummary;
use crate::framework::relations::VOLUMES;
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::writes::{forced, map_at};
use crate::pods::{is_terminal, on_node, pods};
use crate::{Context, Error};
use decide::{CLASSES, Choice, Promise, SETS, Verdict};

const COMPONENT: &str = "failover-controller";
/// The interval at which a pod whose volume only one node reaches is checked again: nodes come and go.
const LOCAL_RECHECK: Duration = Duration::from_secs(300);

/// The controller. Its keys are pods, to request their leases, and nodes, to hand their pods over.
pub(crate) struct Failover {
    context: Context,
    /// The revision of each Lease with a promise, and when this leader first saw it; by node.
    seen: Mutex<HashMap<Arc<str>, (Revision, Instant)>>,
}

impl Failover {
    pub fn new(context: Context) -> Self {
        Self { context, seen: Mutex::default() }
    }

    /// Sets or removes a pod's request for a lease.
    async fn request(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let is_running = |pod: &&Arc<Stored>| !pod.meta().deleting && !is_terminal(pod) && !node_of(pod).is_empty();
        let Some(stored) = state.get(key).filter(is_running) else { return Ok(Requeue::Never) };
        let pod = stored.typed::<Pod>()?;
        let choice = decide::choose(stored, &pod, &state);
        let is_wanted = choice == Choice::Lease;
        if is_wanted != decide::is_requested(&pod) {
            let mut draft = Draft::new();
            draft.edit(stored, |value| {
                let annotations = map_at(&mut value["metadata"], "annotations");
                if is_wanted {
                    annotations[REQUESTED] = json!("true");
                } else if let Some(all) = annotations.as_object_mut() {
                    all.remove(REQUESTED);
                }
            })?;
            draft.commit(&self.context.store).await?;
        }
        let (reason, next) = match choice {
            Choice::No | Choice::Lease => return Ok(Requeue::Never),
            Choice::LocalVolume(claim) => {
                (Irreplaceable::LocalVolume(claim).to_string(), Requeue::After(LOCAL_RECHECK))
            }
            Choice::Invalid(value) => {
                (format!("{OPT_IN} is {value:?}: set it to {LEASE:?} or \"none\""), Requeue::Never)
            }
        };
        let message = format!("The pod will not leave {} if that fails, because {reason}", node_of(stored));
        self.context.record_event(COMPONENT, stored, true, "FailoverUnavailable", message);
        Ok(next)
    }

    /// Follows a node's Lease, and hands its pods over when they have stopped.
    async fn hand_over(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, name) = (self.context.store.current(), &key.name);
        let lease = state.get(&Key::new(LEASES, LEASE_NAMESPACE, name)).filter(|lease| decide::mentions(lease, PODS));
        let unchanged_for = self.observe(name, lease.map(|lease| lease.revision));
        let Some(node) = state.get(key).filter(|node| has_failed(node)) else { return Ok(Requeue::Never) };
        let promise = lease.map(|lease| value_of(lease)).transpose()?.and_then(|lease| Promise::of(&lease));
        let (mut stopped, mut next) = (Vec::new(), Requeue::Never);
        for stored in on_node(&state, name).filter(|pod| is_candidate(pod)) {
            let pod = stored.typed::<Pod>()?;
            if !decide::is_requested(&pod) || decide::choose(stored, &pod, &state) != Choice::Lease {
                continue;
            }
            match decide::verdict(promise.as_ref(), &stored.meta().uid, unchanged_for) {
                Verdict::HandOver => stopped.push(stored),
                Verdict::Wait(left) => {
                    next = Requeue::After(left);
                    let message = format!("The pod is replaced once the failover lease of {name} has run out");
                    self.context.record_event(COMPONENT, stored, false, "FailoverPending", message);
                }
                Verdict::Unpromised => {
                    let message = format!(
                        "The pod waits for {name}, whose agent holds no failover lease for it: the agent was stopped, is \
                         not supervised, is of an older release, or was cut off before the pod opted in. If {name} is \
                         definitely powered off: kubectl taint node {name} {}=:NoExecute",
                        placement::claims::OUT_OF_SERVICE
                    );
                    self.context.record_event(COMPONENT, stored, true, "FailoverUnavailable", message);
                }
            }
        }
        if let Some(lease) = lease.filter(|_| !stopped.is_empty())
            && self.delete(&state, node, lease, &stopped).await?
        {
            return Ok(Requeue::Now);
        }
        Ok(next)
    }

    /// The time since this leader first saw this revision of a node's Lease.
    fn observe(&self, node: &Arc<str>, revision: Option<Revision>) -> Duration {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(revision) = revision else {
            seen.remove(node);
            return Duration::ZERO;
        };
        let known = seen.entry(Arc::clone(node)).or_insert((revision, Instant::now()));
        if known.0 != revision {
            *known = (revision, Instant::now());
        }
        known.1.elapsed()
    }

    /// Deletes pods that have stopped, and frees the volumes that no other pod of their node uses, in one transaction.
    /// Returns whether that was full, so that pods may be left.
    async fn delete(
        &self,
        state: &State,
        node: &Stored,
        lease: &Stored,
        stopped: &[&Arc<Stored>],
    ) -> Result<bool, Error> {
        let (mut draft, now, name) = (Draft::new(), base::clock::now(), &node.key.name);
        draft.require_unchanged(lease);
        draft.require_unchanged(node);
        let message = format!("The failover lease of {name} has expired, so the pod has stopped there and is replaced");
        let (mut deleted, mut freed, mut kept) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for pod in on_node(state, name).filter(|pod| !is_terminal(pod)) {
            let volumes = decide::names_in_use(&*pod.typed::<Pod>()?, state);
            if draft.is_full() || !stopped.iter().any(|other| other.key == pod.key) {
                kept.extend(volumes);
                continue;
            }
            freed.extend(volumes);
            deleted.push(pod);
            draft.delete_after(pod, &forced(), now, |value| {
                value["status"]["phase"] = json!("Failed");
                let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "FailoverLeaseExpired",
                    "message": message});
                conditions::set(&mut value["status"], condition, now);
            })?;
        }
        let is_full = draft.is_full();
        draft.edit(node, |value| {
            if let Some(in_use) = value.pointer_mut("/status/volumesInUse").and_then(|list| list.as_array_mut()) {
                in_use.retain(|one| one.as_str().is_none_or(|one| !freed.contains(one) || kept.contains(one)));
            }
        })?;
        if draft.is_empty() {
            return Ok(false);
        }
        draft.commit(&self.context.store).await?;
        for pod in deleted {
            tracing::info!(pod = %pod.key, node = %name, "failover lease expired, replacing pod");
            self.context.record_event(COMPONENT, pod, true, "FailedOver", message.clone());
        }
        Ok(is_full)
    }
}

impl Controller for Failover {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn takes_turns(&self) -> bool {
        false
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), LEASES.into(), pods(), SETS.into(), CLASSES.into(), VOLUMES.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let mut keys = keys_of(state.list(&"nodes".into()));
        keys.extend(pods_of_sets(state));
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let (key, current) = (event.key(), &event.current);
        let node_key = |name: &str| Key::new("nodes", "", name);
        let changes = |setting: fn(&Stored) -> Option<String>| {
            let before = event.previous.as_ref().filter(|_| event.kind == EventKind::Updated);
            before.and_then(|before| setting(before)) != setting(current)
        };
        match key.resource.as_str() {
            "nodes" if NodeSummary::of(current).has_no_execute => vec![key.clone()],
            LEASES if &*key.namespace == LEASE_NAMESPACE && versions(event).any(|one| decide::mentions(one, PODS)) => {
                vec![node_key(&key.name)]
            }
            "pods" if event.kind != EventKind::Deleted && versions(event).any(|pod| decide::set_of(pod).is_some()) => {
                let node = state.get(&node_key(node_of(current))).filter(|node| NodeSummary::of(node).has_no_execute);
                keys_of(node.into_iter().chain([current]))
            }
            SETS if changes(decide::set_setting) => pods_of(state, current),
            CLASSES if changes(decide::class_setting) => pods_of_sets(state),
            VOLUMES if changes(decide::volume_setting) => {
                let node = current.meta().label(placement::claims::NODE_LABEL);
                keys_of(
                    node.into_iter().flat_map(|node| on_node(state, node)).filter(|it| decide::set_of(it).is_some()),
                )
            }
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        if key.resource.as_str() == "nodes" { self.hand_over(key).boxed() } else { self.request(key).boxed() }
    }
}

fn node_of(pod: &Stored) -> &str {
    pod.meta().field("spec.nodeName")
}

/// Whether a pod may run under a lease; cheap.
pub(super) fn is_candidate(pod: &Stored) -> bool {
    decide::set_of(pod).is_some() && !is_terminal(pod) && decide::mentions(pod, REQUESTED)
}

fn pods_of(state: &State, set: &Stored) -> Vec<Key> {
    keys_of(state.find(&pods(), &set.key.namespace, Term::Owner(&set.meta().uid)))
}

fn pods_of_sets(state: &State) -> Vec<Key> {
    state.list(&SETS.into()).flat_map(|set| pods_of(state, set)).collect()
}

/// Whether a node is not ready and evicts its pods. In a mass failure it has no `NoExecute` taint.
fn has_failed(node: &Stored) -> bool {
    let is_away = |node: Arc<Node>| {
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        taints.any(|taint| taint.effect == "NoExecute" && [UNREACHABLE, NOT_READY].contains(&taint.key.as_str()))
            && !conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    NodeSummary::of(node).has_no_execute && node.typed::<Node>().is_ok_and(is_away)
}
