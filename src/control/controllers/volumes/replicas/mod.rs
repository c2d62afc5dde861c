//! Replicated volumes: asks for takeovers and rebuilds, replaces pods that cannot get their volume, and shows the state
//! of the copies on the claim. The scheduler chooses the nodes (`scheduler/grants/replicas.rs`).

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
use serde_json::json;
use state::{Event, State, Stored, Term};

use crate::framework::indexes::Indexes;
use crate::framework::relations::{CLAIMS, Relation, VOLUMES, claims_of, reserved_for};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::writes::{background, forced};
use crate::node::{Outage, is_replaced_elsewhere};
use crate::pods::is_terminal;
use crate::{Context, Error};
use decide::{Facts, Host, User};

const COMPONENT: &str = "volume-replica-controller";
/// The condition of a claim that says whether its volume has two current copies.
const CONDITION: &str = "Replicated";

/// The controller.
pub(crate) struct VolumeReplicas {
    context: Context,
    indexes: Arc<Indexes>,
}

impl VolumeReplicas {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), (self.context.options.node_clock)());
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let volume = stored.typed::<PersistentVolume>()?;
        let claim = reserved_for(&volume).and_then(|claim| state.get(&claim));
        let claim = claim.filter(|claim| volume_of(claim, &state).is_some_and(|bound| bound.key == *key));
        let typed = claim.map(|claim| claim.typed::<PersistentVolumeClaim>()).transpose()?;
        let wants_one_copy = typed.as_deref().and_then(replicas::requested) == Some("1");
        let age = |since: Timestamp| -> Duration {
            now.duration_since(self.context.real_time().corrected(since, now)).try_into().unwrap_or_default()
        };
        let age_of_second = |second| Timestamp::from_second(second).map(age).unwrap_or_default();
        let (mut draft, mut recheck) = (Draft::new(), None);
        if let Some(replication) = replicas::active(&volume) {
            let Replication { record, .. } = &replication;
            let pods = claim.into_iter().flat_map(|it| self.indexes.find(&state, &Relation::UsesClaim(it.key.clone())));
            let (pods, users): (Vec<_>, Vec<_>) = pods.filter_map(|pod| Some((pod, user(pod)?))).unzip();
            let mut finalizers = volume.metadata.finalizers.iter().flatten();
            let facts = Facts {
                epoch: self.context.options.epoch,
                now: now.as_second(),
                failing_for: replication.failing_since.map(age_of_second),
                handover_age: replication.handover.map(age_of_second).unwrap_or_default(),
                primary: host(&state, &record.primary.node, age),
                secondary: host(&state, &record.secondary.node, age),
                users: &users,
                wants_one_copy,
                is_deleted: stored.meta().deleting && finalizers.all(|one| one == DATA_FINALIZER),
            };
            let next;
            (next, recheck) = decide::decide(&replication, &facts);
            if next != replication {
                draft.edit_immutable(stored, |value| replicas::store(value, &next))?;
            } else if record.is_verified(facts.epoch) {
                self.replace_pods(&state, stored, record, &pods, &users).await?;
                self.remove_killed_pods(stored, &replication, &pods, &users).await?;
            }
        } else if wants_one_copy && replicas::is_replicated(&volume) && !stored.meta().deleting {
            draft.edit_immutable(stored, replicas::make_local)?;
        }
        draft.commit(&self.context.store).await?;
        if let Some(claim) = claim {
            let copies = Copies::of(&volume, &|node| host(&state, node, age).downtime.is_none());
            self.show(claim, copies.filter(|copies| copies.wanted > 1), now).await?;
        }
        Ok(recheck.map_or(Requeue::Never, Requeue::After))
    }

    async fn replace_pods(
        &self,
        state: &State,
        volume: &Stored,
        record: &Record,
        pods: &[&Arc<Stored>],
        users: &[User<'_>],
    ) -> Result<(), Error> {
        for (pod, user) in pods.iter().zip(users).filter(|(_, user)| !user.is_deleting) {
            let reason = if decide::blocks_adoption(record, user) && pod.meta().controller().is_some() {
                "is attached through DRBD from now on".to_owned()
            } else if decide::is_stranded(record, user, users) && is_replaced_elsewhere(&*pod.typed::<Pod>()?, state) {
                format!("is served by {} now", record.primary.node)
            } else {
                continue;
            };
            let mut draft = Draft::new();
            draft.require_unchanged(volume);
            draft.delete(pod, &background(), base::clock::now())?;
            draft.commit(&self.context.store).await?;
            let message = format!("The pod is replaced, because volume {} {reason}", volume.key.name);
            self.context.record_event(COMPONENT, pod, false, "ReplacedForVolume", message);
        }
        Ok(())
    }

    async fn remove_killed_pods(
        &self,
        volume: &Stored,
        replication: &Replication,
        pods: &[&Arc<Stored>],
        users: &[User<'_>],
    ) -> Result<(), Error> {
        for (pod, user) in pods.iter().zip(users) {
            if decide::is_killed(replication, user) {
                let mut draft = Draft::new();
                draft.require_unchanged(volume);
                draft.delete(pod, &forced(), base::clock::now())?;
                draft.commit(&self.context.store).await?;
            }
        }
        Ok(())
    }

    /// Sets or removes the claim's condition, and records an event when it changes.
    async fn show(&self, claim: &Stored, copies: Option<Copies>, now: Timestamp) -> Result<(), Error> {
        let (mut draft, reason) = (Draft::new(), |copies: &Copies| format!("{:?}", copies.health));
        let has_changed = draft.edit(claim, |value| match &copies {
            Some(copies) => {
                let status = if copies.health == Health::InSync { "True" } else { "False" };
                let condition =
                    json!({"type": CONDITION, "status": status, "reason": reason(copies), "message": copies.text()});
                conditions::set(&mut value["status"], condition, now);
            }
            None => conditions::remove(&mut value["status"], CONDITION),
        })?;
        draft.commit(&self.context.store).await?;
        if let Some(copies) = copies.filter(|it| has_changed && it.health != Health::Syncing && it.nodes.len() > 1) {
            let reason = format!("Volume{}", reason(&copies));
            self.context.record_event(COMPONENT, claim, copies.health != Health::InSync, &reason, copies.text());
        }
        Ok(())
    }
}

fn user(pod: &Stored) -> Option<User<'_>> {
    let (meta, node) = (pod.meta(), pod.meta().field("spec.nodeName"));
    let is_running = meta.field("status.phase") == "Running";
    (!node.is_empty() && !is_terminal(pod)).then_some(User { node, is_deleting: meta.deleting, is_running })
}

fn host(state: &State, name: &str, age: impl Fn(Timestamp) -> Duration) -> Host {
    let node = state.get(&Key::new("nodes", "", name)).and_then(|node| node.typed::<Node>().ok());
    let Some(node) = node.filter(|node| !claims::is_out_of_service(node)) else {
        return Host { downtime: Some(Duration::MAX), is_leaving: true, stops_pods: false };
    };
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready").cloned().unwrap_or_default();
    let (is_ready, reason) = (ready.status == "True", ready.reason.as_deref().unwrap_or_default());
    let since = ready.last_transition_time.as_ref().map(|time| time.0);
    Host {
        downtime: (!is_ready).then(|| since.map(age).unwrap_or_default()),
        is_leaving: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
            || !is_ready && Outage::of(reason) == Outage::Down,
        stops_pods: is_ready || ready.status == "False" && [REBOOTING, SHUTTING_DOWN].contains(&reason),
    }
}

fn volume_of<'a>(claim: &Stored, state: &'a State) -> Option<&'a Arc<Stored>> {
    state.get(&Key::new(VOLUMES, "", claims::bound_volume(&*claim.typed::<PersistentVolumeClaim>().ok()?)?))
}

fn is_or_was_replicated(volume: &Stored) -> bool {
    volume.typed::<PersistentVolume>().is_ok_and(|it| replicas::is_replicated(&it) || replicas::stored(&it).is_some())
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
            CLAIMS => volume_of(&event.current, state).into_iter().collect(),
            "pods" => {
                let used = claims_of(&event.current).into_iter().map(|it| Key::new(CLAIMS, &key.namespace, &it.name));
                used.filter_map(|claim| volume_of(state.get(&claim)?, state)).collect()
            }
            _ => [NODE_LABEL, replicas::SECONDARY_LABEL]
                .into_iter()
                .flat_map(|label| state.find(&VOLUMES.into(), "", Term::Label(label, &key.name)))
                .collect(),
        };
        keys_of(volumes.into_iter().filter(|volume| is_or_was_replicated(volume)))
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
