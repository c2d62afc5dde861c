//! The controller for replicated volumes, which have a *primary* copy that pods use and a *secondary* on another node.
//!
//! For each such PersistentVolume it:
//!
//! - asks for a takeover by the secondary, or for a new secondary, by updating the volume's [`Replication`]
//! - replaces the pods that cannot get the volume on their node
//! - shows the state of the copies as a condition of the claim
//!
//! This file reads the cluster and writes the results, and `decide.rs` has the decisions. The scheduler chooses the nodes for
//! new copies (`scheduler/grants/replicas.rs`), and the node agents carry everything out.
//!
//! A `Replication` is stored on the volume. It has the `Record`, which says which node has which role, and the nodes'
//! reports. The kernel's DRBD copies the data. A `Draft` collects the writes of one transaction.

mod decide;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use objects::{Key, Resource, conditions};
use placement::claims::{self, Copies, DATA_FINALIZER, Health, NODE_LABEL, replicas};
use placement::ready_reason::{REBOOTING, SHUTTING_DOWN};
use registry::Draft;
use replica_model::{Record, Replication};
use serde_json::{Value, json};
use state::{Event, State, Stored, Term};

use crate::framework::indexes::Indexes;
use crate::framework::relations::{CLAIMS, Relation, VOLUMES, claims_of, reserved_for};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::writes::{background, forced};
use crate::node::{Outage, is_replaced_elsewhere};
use crate::pods::is_terminal;
use crate::{Context, Error};
use decide::{Facts, NodeFacts, PodFacts};

const COMPONENT: &str = "volume-replica-controller";
/// The condition of a claim that says whether both copies of its volume have all writes.
const CONDITION: &str = "Replicated";
/// The annotation of a node that `barque reboot` works on. A node that sets it itself only delays its own replacement.
const IN_ROLLING_REBOOT: &str = "barque.io/rebooting";

pub(crate) struct VolumeReplicas {
    context: Context,
    indexes: Arc<Indexes>,
}

/// The cluster as one reconciliation of a volume has read it.
struct Observed<'a> {
    state: &'a State,
    now: Timestamp,
    volume: &'a Stored,
    typed_volume: &'a PersistentVolume,
    /// The claim that is bound to the volume.
    claim: Option<&'a Arc<Stored>>,
    /// Whether that claim asks for the volume to become a local one.
    wants_one_copy: bool,
}

/// The scheduled pods of a claim that have not ended. Both lists have the same order.
#[derive(Default)]
struct ClaimPods<'a> {
    stored: Vec<&'a Arc<Stored>>,
    facts: Vec<PodFacts<'a>>,
}

impl VolumeReplicas {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let now = (self.context.options.node_clock)();
        let Some(volume) = state.get(key) else { return Ok(Requeue::Never) };
        let typed_volume = volume.typed::<PersistentVolume>()?;
        let claim = bound_claim(&state, key, &typed_volume);
        let wants_one_copy = match claim {
            Some(claim) => replicas::requested(&*claim.typed::<PersistentVolumeClaim>()?) == Some("1"),
            None => false,
        };
        let observed = Observed { state: &state, now, volume, typed_volume: &typed_volume, claim, wants_one_copy };

        let mut recheck_after = None;
        let mut draft = Draft::new();
        // `active` is `None` before the replication has begun, and after the volume has become a local one again.
        if let Some(replication) = replicas::active(&typed_volume) {
            recheck_after = self.supervise(&observed, &replication, &mut draft).await?;
        } else if wants_one_copy && replicas::is_replicated(&typed_volume) && !volume.meta().deleting {
            // The volume is still waiting for its second node, so there is no replication to end.
            // `edit_immutable` skips validation, so it can change fields that no client may change.
            draft.edit_immutable(volume, replicas::make_local)?;
        }
        draft.commit(&self.context.store).await?;

        if let Some(claim) = claim {
            let is_ready = |node: &str| self.node_facts(&observed, node).downtime.is_none();
            // The health of the copies, as users see it. A volume that is to have only one copy gets no condition.
            let copies = Copies::of(&typed_volume, &is_ready).filter(|copies| copies.wanted > 1);
            self.update_condition(claim, copies, now).await?;
        }
        Ok(recheck_after.map_or(Requeue::Never, Requeue::After))
    }

    /// Adds a change of the replication to `draft` if one is due, and otherwise deletes the pods that have to go. Returns when
    /// to decide again.
    async fn supervise(
        &self,
        observed: &Observed<'_>,
        replication: &Replication,
        draft: &mut Draft,
    ) -> Result<Option<Duration>, Error> {
        let record = &replication.record;
        let pods = self.claim_pods(observed);
        let mut finalizers = observed.typed_volume.metadata.finalizers.iter().flatten();
        let facts = Facts {
            // The masters' epoch grows when they are restored from a backup.
            epoch: self.context.options.epoch,
            now: observed.now.as_second(),
            // For how long the secondary, or the link to it, has been failing.
            failing_for: replication.failing_since.map(|since| self.age_of_unix_time(since, observed.now)),
            // For how long a planned takeover has waited for the primary to unmount the volume.
            handover_age: replication
                .handover
                .map_or(Duration::ZERO, |since| self.age_of_unix_time(since, observed.now)),
            primary: self.node_facts(observed, &record.primary.node),
            secondary: self.node_facts(observed, &record.secondary.node),
            pods: &pods.facts,
            wants_one_copy: observed.wants_one_copy,
            // `DATA_FINALIZER` only waits for the node to remove the data. Any other finalizer still protects the
            // volume.
            is_deleted: observed.volume.meta().deleting && finalizers.all(|finalizer| finalizer == DATA_FINALIZER),
        };

        let decision = decide::decide(replication, &facts);
        if decision.replication != *replication {
            draft.edit_immutable(observed.volume, |volume| replicas::store(volume, &decision.replication))?;
        } else if record.is_verified(facts.epoch) {
            // Pods are deleted only by a verified record. After the masters were restored from a backup, the record may
            // be outdated until the nodes have confirmed it.
            self.replace_pods(observed, record, &pods).await?;
            self.remove_killed_pods(observed.volume, replication, &pods).await?;
        }
        Ok(decision.recheck_after)
    }

    fn claim_pods<'a>(&'a self, observed: &Observed<'a>) -> ClaimPods<'a> {
        let mut pods = ClaimPods::default();
        let Some(claim) = observed.claim else { return pods };
        for pod in self.indexes.find(observed.state, &Relation::UsesClaim(claim.key.clone())) {
            let meta = pod.meta();
            let node = meta.field("spec.nodeName");
            if !node.is_empty() && !is_terminal(pod) {
                let is_running = meta.field("status.phase") == "Running";
                pods.stored.push(pod);
                pods.facts.push(PodFacts { node, is_deleting: meta.deleting, is_running });
            }
        }
        pods
    }

    fn node_facts(&self, observed: &Observed<'_>, name: &str) -> NodeFacts {
        let Some(stored) = observed.state.get(&Key::new("nodes", "", name)) else { return NodeFacts::GONE };
        let Ok(node) = stored.typed::<Node>() else { return NodeFacts::GONE };
        if claims::is_out_of_service(&node) {
            return NodeFacts::GONE;
        }

        let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
        let is_in_rolling_reboot =
            node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(IN_ROLLING_REBOOT));
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.find(|condition| condition.type_ == "Ready").cloned().unwrap_or_default();
        if ready.status == "True" {
            return NodeFacts {
                downtime: None,
                should_be_vacated: is_cordoned,
                can_stop_pods: true,
                is_in_rolling_reboot,
            };
        }

        let reason = ready.reason.as_deref().unwrap_or_default();
        let downtime = match &ready.last_transition_time {
            Some(since) => self.age(since.0, observed.now),
            None => Duration::ZERO,
        };
        NodeFacts {
            downtime: Some(downtime),
            // `Outage::Down` excludes a node that is rebooting, or that only lacks its agent or container engine.
            should_be_vacated: is_cordoned || Outage::of(reason) == Outage::Down,
            // `False` with one of these reasons comes from an agent that still runs, and is stopping its pods.
            can_stop_pods: ready.status == "False" && [REBOOTING, SHUTTING_DOWN].contains(&reason),
            is_in_rolling_reboot,
        }
    }

    /// Returns the time that has really passed since a timestamp, even if the clock has jumped meanwhile.
    fn age(&self, since: Timestamp, now: Timestamp) -> Duration {
        let corrected = self.context.real_time().corrected(since, now);
        now.duration_since(corrected).try_into().unwrap_or_default()
    }

    fn age_of_unix_time(&self, seconds: i64, now: Timestamp) -> Duration {
        Timestamp::from_second(seconds).map_or(Duration::ZERO, |since| self.age(since, now))
    }

    /// Deletes the pods that cannot use the volume as they are, if a controller will create them again.
    async fn replace_pods(&self, observed: &Observed<'_>, record: &Record, pods: &ClaimPods<'_>) -> Result<(), Error> {
        let volume = observed.volume;
        for (pod, facts) in pods.stored.iter().zip(&pods.facts) {
            if facts.is_deleting {
                continue;
            }
            let Some(reason) = reason_to_replace(observed.state, record, pod, facts, &pods.facts)? else { continue };

            let mut draft = Draft::new();
            draft.require_unchanged(volume);
            draft.delete(pod, &background(), base::clock::now())?;
            draft.commit(&self.context.store).await?;
            let message = format!("The pod is replaced, because volume {} {reason}", volume.key.name);
            let is_warning = false;
            self.context.record_event(COMPONENT, pod, is_warning, "ReplacedForVolume", message);
        }
        Ok(())
    }

    /// Force-deletes the pods that their node has killed, but whose processes may never exit.
    async fn remove_killed_pods(
        &self,
        volume: &Stored,
        replication: &Replication,
        pods: &ClaimPods<'_>,
    ) -> Result<(), Error> {
        for (pod, facts) in pods.stored.iter().zip(&pods.facts) {
            if decide::was_killed_on_lost_disk(replication, facts) {
                let mut draft = Draft::new();
                draft.require_unchanged(volume);
                draft.delete(pod, &forced(), base::clock::now())?;
                draft.commit(&self.context.store).await?;
            }
        }
        Ok(())
    }

    /// Sets the claim's [`CONDITION`], and records an event when it changes. Without `copies`, removes the condition.
    async fn update_condition(&self, claim: &Stored, copies: Option<Copies>, now: Timestamp) -> Result<(), Error> {
        let mut draft = Draft::new();
        let has_changed = draft.edit(claim, |claim| match &copies {
            Some(copies) => conditions::set(&mut claim["status"], condition(copies), now),
            None => conditions::remove(&mut claim["status"], CONDITION),
        })?;
        draft.commit(&self.context.store).await?;

        // A sync in progress gets no event, and neither does a volume that has no second node yet.
        if has_changed
            && let Some(copies) = copies
            && copies.health != Health::Syncing
            && copies.nodes.len() > 1
        {
            let is_warning = copies.health != Health::InSync;
            let reason = format!("Volume{:?}", copies.health);
            self.context.record_event(COMPONENT, claim, is_warning, &reason, copies.text());
        }
        Ok(())
    }
}

/// Returns why a pod has to be replaced, as the end of a sentence about the volume. Returns `None` if the pod can stay.
fn reason_to_replace(
    state: &State,
    record: &Record,
    pod: &Stored,
    facts: &PodFacts<'_>,
    all_pods: &[PodFacts<'_>],
) -> Result<Option<String>, Error> {
    // A local volume is becoming a replicated one. A running pod has mounted it without DRBD, and must restart.
    if decide::blocks_conversion(record, facts) && pod.meta().controller().is_some() {
        return Ok(Some("is attached through DRBD from now on".to_owned()));
    }
    // A pod is *stranded* if its node is not the primary, and cannot become the primary soon. Deleting the pod helps
    // only if its controller's next pod may run on another node.
    if decide::is_stranded(record, facts, all_pods) && is_replaced_elsewhere(&*pod.typed::<Pod>()?, state) {
        return Ok(Some(format!("is served by {} now", record.primary.node)));
    }
    Ok(None)
}

fn condition(copies: &Copies) -> Value {
    let status = if copies.health == Health::InSync { "True" } else { "False" };
    json!({"type": CONDITION, "status": status, "reason": format!("{:?}", copies.health), "message": copies.text()})
}

/// Returns the claim of a volume, if each of the two names the other.
fn bound_claim<'a>(state: &'a State, volume_key: &Key, volume: &PersistentVolume) -> Option<&'a Arc<Stored>> {
    let claim = state.get(&reserved_for(volume)?)?;
    let names_this_volume = bound_volume(state, claim)?.key == *volume_key;
    names_this_volume.then_some(claim)
}

fn bound_volume<'a>(state: &'a State, claim: &Stored) -> Option<&'a Arc<Stored>> {
    let claim = claim.typed::<PersistentVolumeClaim>().ok()?;
    state.get(&Key::new(VOLUMES, "", claims::bound_volume(&claim)?))
}

fn volumes_of_pod<'a>(state: &'a State, pod: &Stored) -> Vec<&'a Arc<Stored>> {
    let mut volumes = Vec::new();
    for used in claims_of(pod) {
        if let Some(claim) = state.get(&Key::new(CLAIMS, &pod.key.namespace, &used.name)) {
            volumes.extend(bound_volume(state, claim));
        }
    }
    volumes
}

/// Returns the volumes that have their primary or their secondary on a node.
fn volumes_on_node<'a>(state: &'a State, node: &'a str) -> Vec<&'a Arc<Stored>> {
    let mut volumes = Vec::new();
    for label in [NODE_LABEL, replicas::SECONDARY_LABEL] {
        volumes.extend(state.find(&VOLUMES.into(), "", Term::Label(label, node)));
    }
    volumes
}

fn is_or_was_replicated(volume: &Stored) -> bool {
    let Ok(volume) = volume.typed::<PersistentVolume>() else { return false };
    replicas::is_replicated(&volume) || replicas::stored(&volume).is_some()
}

impl Controller for VolumeReplicas {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![VOLUMES.into(), CLAIMS.into(), "pods".into(), "nodes".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        keys_of(state.list(&VOLUMES.into()).filter(|volume| is_or_was_replicated(volume)))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        let volumes: Vec<&Arc<Stored>> = match key.resource.as_str() {
            VOLUMES => versions(event).collect(),
            CLAIMS => bound_volume(state, &event.current).into_iter().collect(),
            "pods" => volumes_of_pod(state, &event.current),
            _ => volumes_on_node(state, &key.name),
        };
        keys_of(volumes.into_iter().filter(|volume| is_or_was_replicated(volume)))
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
