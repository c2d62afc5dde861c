//! Writing of a plan. All its transactions are in flight together, so that they share log entries.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use objects::managed_fields::Manager;
use objects::{Key, conditions, kind};
use placement::claims;
use placement::claims::{ROOM_GRANTED, SNAPSHOT_CONTENTS};
use registry::events::{Note, Recorder, Regarding};
use registry::{Draft, Error, Registry, value_of};
use serde_json::{Value, json};
use state::{Refusal, State, Stored};
use store::FencedStore;

use crate::NAME;
use crate::grants::Grant;
use crate::plan::Binding;
use crate::storage::{ClaimBinding, VOLUMES, VolumeChoice, claim_key};

/// Most transactions in flight: enough to fill a log entry, and few enough for a slow disk.
const WRITES_MAX: usize = 256;
/// Most pods that are bound in one transaction. If one of them has changed meanwhile, each is written on its own.
const BATCH_PODS_MAX: usize = 32;

/// A binding with its pod as it was read.
type Bound = (Arc<Stored>, Binding);

/// The writes of a nomination, with their events.
pub(super) type PreparedNomination = Result<(Draft, Vec<Note>), Error>;

/// A change of an object.
type Edit = Box<dyn FnOnce(&mut Value) + Send>;

/// The writes of one pass.
#[derive(Default)]
pub(super) struct Writes {
    pub grants: Vec<Grant>,
    pub notes: Vec<Note>,
    /// A nomination, with the key of its pod.
    pub nomination: Option<(Key, PreparedNomination)>,
    /// Whether the plan left a pod without a node.
    pub has_unschedulable: bool,
    /// Prepared transactions that bind pods without claims.
    batches: Vec<(Draft, Vec<Bound>)>,
    /// Bindings that need a transaction each.
    singles: Vec<Bound>,
    /// Prepared transactions that mark a pod as unschedulable.
    conditions: Vec<(Key, Result<Draft, Error>)>,
}

impl Writes {
    pub fn add_bindings(&mut self, bindings: Vec<Bound>) {
        let now = base::clock::now();
        let (mut draft, mut batch) = (Draft::new(), Vec::new());
        for (stored, binding) in bindings {
            if !binding.pod.claims.is_empty() || draft.bind(&stored, &binding.node, &binding.node_uid, now).is_err() {
                self.singles.push((stored, binding));
                continue;
            }
            batch.push((stored, binding));
            if batch.len() == BATCH_PODS_MAX || draft.is_full() {
                self.batches.push((std::mem::take(&mut draft), std::mem::take(&mut batch)));
            }
        }
        if !batch.is_empty() {
            self.batches.push((draft, batch));
        }
    }

    pub fn add_condition(&mut self, pod: &Stored, message: &str, nominated: Option<&str>) {
        let (mut draft, now) = (Draft::new(), base::clock::now());
        let marked = match nominated {
            Some(node) => draft.nominate(pod, node, message, now),
            None => draft.mark_unschedulable(pod, message, now),
        };
        self.conditions.push((pod.key.clone(), marked.map(|()| draft)));
    }
}

/// What could not be written.
#[derive(Debug, Default)]
pub(super) struct Failed {
    pub pods: Vec<Key>,
    /// Whether any write failed, a grant included.
    pub any: bool,
    /// Whether another leader has taken over.
    pub is_fenced: bool,
    /// Whether a write has timed out, and may still be applied.
    is_undecided: bool,
}

impl Failed {
    fn add(&mut self, pods: impl IntoIterator<Item = Key>, error: &Error) {
        tracing::debug!(%error, "write failed, planning again");
        self.pods.extend(pods);
        self.any = true;
        self.is_fenced |= matches!(error, Error::Store(store::Error::Refused(Refusal::Fenced(_))));
        self.is_undecided |= matches!(error, Error::Store(store::Error::Unknown(_)));
    }
}

/// Writes plans within one tenure.
pub(super) struct Writer {
    pub store: FencedStore,
    /// Completes and validates new volumes.
    pub registry: Arc<Registry>,
    pub recorder: Recorder,
}

impl Writer {
    /// Writes what was planned from `state`. When it returns, each write is in the state or will never be, unless the
    /// tenure is over.
    pub async fn write(&self, writes: Writes, state: &State) -> Failed {
        let Writes { grants, notes, nomination, batches, mut singles, mut conditions, .. } = writes;
        let mut failed = Failed::default();
        notes.into_iter().for_each(|note| self.recorder.record(note));
        for grant in grants {
            if let Err(error) = self.write_grant(grant, state).await {
                failed.add([], &error);
            }
        }
        let batches =
            stream::iter(batches).map(|(draft, batch)| async move { (batch, draft.commit(&self.store).await) });
        for (batch, result) in batches.buffer_unordered(WRITES_MAX).collect::<Vec<_>>().await {
            match result {
                Ok(_) => batch.iter().for_each(|(stored, binding)| self.record_binding(stored, binding, state)),
                Err(error) if is_permanent(&error) || batch.len() > 1 && is_conflict(&error) => singles.extend(batch),
                Err(error) => failed.add(batch.iter().map(|(stored, _)| stored.key.clone()), &error),
            }
        }
        let singles = stream::iter(singles)
            .map(|(stored, binding)| async move { (stored.key.clone(), self.bind(&stored, &binding, state).await) });
        let mut results: Vec<_> = singles.buffer_unordered(WRITES_MAX).collect().await;
        for (key, result) in &results {
            if result.is_err() {
                // The pod does not wait for a volume that could not be requested, and saying so would replace the error.
                conditions.retain(|(other, _)| other != key);
            }
            if let Some((error, pod)) = result.as_ref().err().filter(|error| is_permanent(error)).zip(state.get(key))
                && let Err(error) = self.commit(mark_rejected(pod, error)).await
            {
                failed.add([], &error);
            }
        }
        if let Some((key, prepared)) = nomination {
            results.push((key, self.nominate(prepared).await));
        }
        let conditions = stream::iter(conditions).map(|(key, draft)| async move { (key, self.commit(draft).await) });
        results.extend(conditions.buffer_unordered(WRITES_MAX).collect::<Vec<_>>().await);
        for (key, result) in results {
            if let Err(error) = result {
                if let Some(pod) = state.get(&key) {
                    self.report(pod, "FailedScheduling", &error);
                }
                failed.add([key], &error);
            }
        }
        if failed.is_undecided {
            failed.is_fenced |= !self.flush().await;
        }
        failed
    }

    /// Records a warning if a write has failed for a reason that a retry does not remove.
    fn report(&self, about: &Stored, reason: &str, error: &Error) {
        if is_permanent(error) {
            self.recorder.record(Note { warning: true, ..note(about, reason, error.to_string()) });
        }
    }

    /// Commits an empty transaction, which the log orders after all earlier writes of this tenure. Otherwise the next
    /// plan would give away the capacity of a binding that is applied late. Returns `false` if the tenure is over.
    async fn flush(&self) -> bool {
        let mut backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(2));
        loop {
            match self.store.transact(Vec::new(), Vec::new()).await {
                Ok(_) => return true,
                Err(store::Error::Refused(Refusal::Fenced(_))) => return false,
                Err(error) => tracing::debug!(%error, "failed to wait for earlier writes, retrying"),
            }
            backoff.wait().await;
        }
    }

    async fn commit(&self, draft: Result<Draft, Error>) -> Result<(), Error> {
        draft?.commit(&self.store).await.map(drop)
    }

    async fn nominate(&self, prepared: PreparedNomination) -> Result<(), Error> {
        let (draft, notes) = prepared?;
        draft.commit(&self.store).await?;
        notes.into_iter().for_each(|note| self.recorder.record(note));
        Ok(())
    }

    /// Binds one pod and its claims in one transaction or, if they are large, the claims first.
    async fn bind(&self, stored: &Stored, binding: &Binding, state: &State) -> Result<(), Error> {
        let mut draft = Draft::new();
        for claim in &binding.claims {
            self.bind_claim(&mut draft, state, claim, &binding.node).await?;
            // The volumes of a pod begin to move together.
            if !binding.claims.iter().any(|claim| matches!(claim.volume, VolumeChoice::Moved { .. })) {
                draft.allow_split();
            }
        }
        if binding.binds_pod {
            draft.require_unchanged(stored);
            draft.bind(stored, &binding.node, &binding.node_uid, base::clock::now())?;
        }
        // A volume may have begun to leave the node since the plan was made.
        for claim in &binding.pod.claims {
            let claim = state.get(&claim_key(&(stored.key.namespace.to_string(), claim.name.clone())));
            let claim = claim.and_then(|claim| claim.typed::<PersistentVolumeClaim>().ok());
            let volume =
                claim.and_then(|claim| state.get(&Key::new(VOLUMES, "", claims::bound_volume(&claim)?)).cloned());
            if let Some(volume) = volume.filter(|volume| volume.meta().label(claims::NODE_LABEL).is_some()) {
                draft.require_unchanged(&volume);
            }
        }
        draft.commit(&self.store).await?;
        self.record_binding(stored, binding, state);
        Ok(())
    }

    fn record_binding(&self, pod: &Stored, binding: &Binding, state: &State) {
        if binding.binds_pod {
            tracing::debug!(pod = %pod.key, node = %binding.node, "pod bound");
            let message = format!("Successfully assigned {}/{} to {}", pod.key.namespace, pod.key.name, binding.node);
            self.recorder.record(note(pod, "Scheduled", message));
        }
        for claim in &binding.claims {
            if let (VolumeChoice::New(volume), Some(stored)) = (&claim.volume, state.get(&claim_key(&claim.claim))) {
                let name = volume["metadata"]["name"].as_str().unwrap_or_default();
                let message = format!("Successfully provisioned volume {name} on {}", binding.node);
                self.recorder.record(note(stored, "ProvisioningSucceeded", message));
            }
        }
    }

    /// Adds the binding of a claim to a transaction.
    async fn bind_claim(
        &self,
        draft: &mut Draft,
        state: &State,
        binding: &ClaimBinding,
        node: &str,
    ) -> Result<(), Error> {
        let Some(claim) = state.get(&claim_key(&binding.claim)) else {
            return Ok(());
        };
        let volume = match &binding.volume {
            VolumeChoice::Requested { provisioner } => {
                draft.edit_as(Manager::SCHEDULER, claim, |value| claims::select_node(value, node, provisioner))?;
                return Ok(());
            }
            VolumeChoice::Moved { volume, to, .. } => {
                if let Some(volume) = state.get(&Key::new(VOLUMES, "", volume)) {
                    draft.edit_as(Manager::SCHEDULER, volume, |value| claims::begin_move(value, to))?;
                }
                return Ok(());
            }
            VolumeChoice::New(volume) => {
                let unserved = || Error::Unserved(VOLUMES.to_owned());
                let kind = kind::by_resource(&VOLUMES.into()).ok_or_else(unserved)?;
                draft.create(&self.registry, state, kind, volume.clone()).await?;
                volume.clone()
            }
            VolumeChoice::Existing(name) => {
                let Some(volume) = state.get(&Key::new(VOLUMES, "", name)) else {
                    return Ok(());
                };
                let claim = value_of(claim)?;
                draft.edit_as(Manager::SCHEDULER, volume, |value| claims::bind_volume(value, &claim))?;
                value_of(volume)?
            }
        };
        draft.edit(claim, |value| claims::bind_claim(value, &volume))?;
        Ok(())
    }

    /// Writes what was granted to a volume or a snapshot; its node does the rest.
    async fn write_grant(&self, grant: Grant, state: &State) -> Result<(), Error> {
        let (key, change): (Key, Edit) = match grant {
            Grant::Grow { volume, size } => {
                let change = move |value: &mut Value| value["spec"]["capacity"]["storage"] = size.into();
                (Key::new(VOLUMES, "", &volume), Box::new(change))
            }
            Grant::Snapshot { content } => {
                let change = |value: &mut Value| value["metadata"]["annotations"][ROOM_GRANTED] = "true".into();
                (Key::new(SNAPSHOT_CONTENTS, "", &content), Box::new(change))
            }
            Grant::Move { volume, node } => {
                let change = move |value: &mut Value| claims::begin_move(value, &node);
                (Key::new(VOLUMES, "", &volume), Box::new(change))
            }
            Grant::Replica { volume, replication } => {
                let Some(stored) = state.get(&Key::new(VOLUMES, "", &volume)) else { return Ok(()) };
                let mut draft = Draft::new();
                draft.edit_immutable(stored, |value| claims::replicas::store(value, &replication))?;
                return self.commit(Ok(draft)).await;
            }
            Grant::Refuse { about, reason, message } => {
                if let Some(stored) = state.get(&about) {
                    self.recorder.record(Note { warning: true, ..note(stored, reason, message) });
                }
                return Ok(());
            }
        };
        let Some(stored) = state.get(&key) else { return Ok(()) };
        let mut draft = Draft::new();
        let edited = draft.edit_as(Manager::SCHEDULER, stored, change).map(|_| draft);
        self.commit(edited).await.inspect_err(|error| self.report(stored, "FailedSync", error))
    }
}

/// Whether an object has changed since it was read. The other pods of its batch can be bound on their own.
fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::Store(store::Error::Refused(refusal)) if !matches!(refusal, Refusal::Fenced(_)))
}

/// Whether the same write would fail again.
fn is_permanent(error: &Error) -> bool {
    matches!(error, Error::Refused(_) | Error::Store(store::Error::TooLarge { .. }))
}

/// Sets the condition of a pod whose binding was rejected. It keeps its first message: the size in a later one would
/// include the condition, and each write queues the pod again.
fn mark_rejected(pod: &Stored, error: &Error) -> Result<Draft, Error> {
    let (mut draft, kind, reason) = (Draft::new(), "PodScheduled", "SchedulerError");
    draft.edit_pod_status_as(Manager::SCHEDULER, pod, |status| {
        if pod.meta().field("spec.nodeName").is_empty() && conditions::field(status, kind, "reason") != reason {
            let condition = json!({"type": kind, "status": "False", "reason": reason, "message": error.to_string()});
            conditions::set(status, condition, base::clock::now());
        }
    })?;
    Ok(draft)
}

/// A note of type `Normal`.
pub(super) fn note(stored: &Stored, reason: &str, message: String) -> Note {
    Note { regarding: Regarding::of(stored), warning: false, reason: reason.into(), message, component: NAME }
}
