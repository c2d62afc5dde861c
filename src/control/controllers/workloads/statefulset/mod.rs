//! StatefulSets: run pods with stable names, order and claims.

mod decide;
mod identity;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource, Status};
use registry::{Draft, Registry, value_of};
use serde_json::Value;
use state::{Event, EventKind, State, Stored};

use crate::framework::controller_refs::{ControllerRefs, Owner, controller_ref};
use crate::framework::owner_index::OwnerIndex;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{background, kind_named, update_status};
use crate::pods::{self, PodInfo, from_template};
use crate::workloads::rejections::{Rejections, is_rejected};
use crate::workloads::revisions::{self, HASH_LABEL, Revision, RevisionHistory};
use crate::{Context, Error};
use decide::{Replica, Spec, Step};

const COMPONENT: &str = "statefulset-controller";
const CLAIMS: &str = "persistentvolumeclaims";
/// Label of a ControllerRevision with the hash of its template.
const REVISION_LABEL: &str = "controller.kubernetes.io/hash";

const STATEFUL_SETS: ControllerRefs = ControllerRefs {
    owners: "statefulsets.apps",
    kind: "StatefulSet",
    managed: "pods",
    can_adopt: |set, pod| identity::ordinal(&set.key.name, &pod.key.name).is_some(),
};

const REVISIONS: ControllerRefs =
    ControllerRefs { managed: revisions::RESOURCE, can_adopt: |_, _| true, ..STATEFUL_SETS };

/// The controller.
pub(crate) struct StatefulSets {
    context: Context,
    owners: OwnerIndex,
    rejections: Rejections,
}

/// A pod of a set, as stored and as decisions read it.
type SetPod = (Arc<Stored>, Replica);

/// The outcome of an attempt to create a pod.
enum Creation {
    Done,
    /// An old claim has to be deleted first.
    Waiting,
    /// The cluster is full.
    NoRoom(Error),
}

impl StatefulSets {
    pub fn new(context: Context) -> Self {
        Self { context, owners: OwnerIndex::new(&STATEFUL_SETS), rejections: Rejections::new() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (store, state) = (&self.context.store, self.context.store.current());
        let Some(owner) = STATEFUL_SETS.read(&state, key)? else {
            return Ok(Requeue::Never);
        };
        if STATEFUL_SETS.claim(store, &state, &owner).await? || REVISIONS.claim(store, &state, &owner).await? {
            return Ok(Requeue::Now);
        }
        let (stored, set) = (&owner.stored, &*owner.value);
        let (deleting, history) = (stored.meta().deleting, RevisionHistory::read(&state, &REVISIONS, &owner)?);
        if !deleting && history.ensure_latest(&self.context, &state, &owner, REVISION_LABEL).await? {
            return Ok(Requeue::Now);
        }
        // A set that is being deleted may have lost its revisions already.
        let [current, update] =
            ["currentRevision", "updateRevision"].map(|field| set["status"][field].as_str().unwrap_or(""));
        let update = history.all.last().filter(|_| !deleting).map_or(update, |latest| &latest.name);
        let current = if deleting || history.named(current).is_some() { current } else { update };
        let wanted = Spec::of(set, current, update);
        let pods = read_pods(&state, stored)?;
        let replicas: Vec<Replica> = pods.iter().map(|(_, replica)| replica.clone()).collect();
        let mut refused = None;
        let mut backoff = None;
        if !deleting {
            if self.update_pods(&state, &owner, &wanted, &pods).await? {
                return Ok(Requeue::Now);
            }
            let mut step = decide::step(&wanted, &replicas, base::clock::now());
            backoff = self.hold_back_rejected(stored, &pods, &mut step);
            step.delete.truncate(pods::BURST_REPLICAS);
            match self.apply(&state, &owner, &wanted, &history, &pods, step).await {
                Ok(true) => return Ok(Requeue::Now),
                Ok(false) => {}
                Err(error @ Error::Invalid(_)) => refused = Some(error),
                Err(error) => return Err(error),
            }
        }
        let generation = stored.meta().generation;
        let (status, wait) = decide::status(&wanted, &set["status"], generation, &replicas, base::clock::now());
        update_status(store, stored, set, status).await?;
        let mut live: HashSet<&str> = replicas.iter().map(|replica| replica.revision.as_str()).collect();
        live.extend([current, update]);
        history.truncate(&self.context, &state, &owner, &live).await?;
        let wait = wait.map(|seconds| Duration::from_secs(seconds.unsigned_abs())).into_iter().chain(backoff).min();
        match (refused, wait) {
            (Some(error), _) => Err(error),
            (None, Some(wait)) => Ok(Requeue::After(wait)),
            (None, None) => Ok(Requeue::Never),
        }
    }

    /// Keeps a step from replacing rejected pods during their back-off, and returns the time that is left of it.
    fn hold_back_rejected(&self, set: &Stored, pods: &[SetPod], step: &mut Step) -> Option<Duration> {
        let rejected: HashSet<&str> =
            pods.iter().filter(|(pod, _)| is_rejected(pod)).map(|(pod, _)| &*pod.key.name).collect();
        if !step.delete.iter().any(|name| rejected.contains(name.as_str())) {
            return None;
        }
        let delay = self.rejections.delay(set)?;
        step.delete.retain(|name| !rejected.contains(name.as_str()));
        if rejected.len() >= pods::BATCH_PODS_MAX {
            step.create.clear();
        }
        Some(delay)
    }

    /// Creates and deletes pods as a step says; returns whether anything was written.
    async fn apply(
        &self,
        state: &State,
        owner: &Owner,
        wanted: &Spec,
        history: &RevisionHistory,
        pods: &[SetPod],
        step: Step,
    ) -> Result<bool, Error> {
        let (replaced, mut surplus): (Vec<&SetPod>, Vec<&SetPod>) =
            pods.iter().filter(|pod| step.delete.contains(&pod.1.info.name)).partition(|pod| wanted.has(pod.1.ordinal));
        let mut changed = self.delete_pods(owner, &replaced).await?;
        for &ordinal in &step.create {
            let Some(revision) = history.named(wanted.revision_of(ordinal)) else { continue };
            match self.create_pod(state, owner, ordinal, revision).await? {
                Creation::Done => changed = true,
                Creation::Waiting => {}
                // The surplus pods may be what fills the cluster.
                Creation::NoRoom(error) => {
                    if wanted.ordered {
                        let next = decide::next_surplus(wanted, pods.iter().map(|pod| &pod.1));
                        surplus.extend(pods.iter().find(|pod| Some(pod.1.info.name.as_str()) == next));
                    }
                    let made_room = self.delete_pods(owner, &surplus).await?;
                    return if made_room { Ok(true) } else { Err(error) };
                }
            }
        }
        // Surplus pods stay while admission refuses a missing one.
        Ok(self.delete_pods(owner, &surplus).await? || changed)
    }

    /// Returns whether anything was written.
    async fn delete_pods(&self, owner: &Owner, pods: &[&SetPod]) -> Result<bool, Error> {
        let mut changed = false;
        for (pod, _) in pods {
            let mut draft = Draft::new();
            draft.require_exists(&owner.stored);
            if draft.delete(pod, &background(), base::clock::now())? {
                draft.commit(&self.context.store).await?;
                self.record(&owner.stored, "Delete", format!("delete Pod {}", pod.key.name), None);
                changed = true;
            }
        }
        Ok(changed)
    }

    /// Creates a pod and its missing claims.
    async fn create_pod(
        &self,
        state: &State,
        owner: &Owner,
        ordinal: i64,
        revision: &Revision,
    ) -> Result<Creation, Error> {
        let (stored, set) = (&owner.stored, &*owner.value);
        let name = format!("{}-{ordinal}", stored.key.name);
        let mut missing = Vec::new();
        for claim in identity::claims(set, ordinal) {
            match state.get(&claim_key(stored, &claim)) {
                // The claim is being deleted with an earlier pod; its deletion queues the set again.
                Some(known) if identity::is_stale(&value_of(known)?, &name) => return Ok(Creation::Waiting),
                Some(_) => {}
                None => missing.push(claim),
            }
        }
        let mut pod = from_template(stored, &revision.template)?;
        identity::set_identity(&mut pod, set, ordinal, &revision.name);
        let mut draft = Draft::new();
        draft.require_exists(stored);
        let drafted = draft_all(&self.context.registry, &mut draft, state, missing, pod).await;
        let record_failure = |error: Error| {
            self.record(stored, "Create", format!("create Pod {name}"), Some(&error));
            error.recorded()
        };
        let claims = drafted.map_err(record_failure)?;
        match pods::commit(draft, &self.context.store).await {
            Err(full @ Error::Invalid(_)) => return Ok(Creation::NoRoom(record_failure(full))),
            outcome => outcome?,
        }
        for claim in claims {
            let message = format!("create Claim {claim} Pod {name} in StatefulSet {} success", stored.key.name);
            self.context.record_event(COMPONENT, stored, false, "SuccessfulCreate", message);
        }
        self.record(stored, "Create", format!("create Pod {name}"), None);
        Ok(Creation::Done)
    }

    /// Updates existing pods and their claims: labels of adopted pods, missing claims, and the claims' owners by the
    /// retention policy. Returns whether anything was written.
    async fn update_pods(&self, state: &State, owner: &Owner, wanted: &Spec, pods: &[SetPod]) -> Result<bool, Error> {
        let (stored, set) = (&owner.stored, &*owner.value);
        let policy = &set["spec"]["persistentVolumeClaimRetentionPolicy"];
        let own = controller_ref(stored)?;
        let mut changed = false;
        for (pod, replica) in pods.iter().filter(|(_, replica)| !replica.info.terminating) {
            let mut draft = Draft::new();
            if !identity::is_labelled(&pod.meta().labels, &pod.key.name) {
                draft.edit(pod, |value| identity::add_labels(value, &pod.key.name, replica.ordinal))?;
            }
            let (kept, reference) = (wanted.has(replica.ordinal), controller_ref(pod)?);
            for claim in identity::claims(set, replica.ordinal) {
                draft.allow_split();
                let Some(known) = state.get(&claim_key(stored, &claim)) else {
                    if kept && pod.meta().field("status.phase") == "Pending" {
                        draft
                            .create(&self.context.registry, state, kind_named("v1", "PersistentVolumeClaim")?, claim)
                            .await?;
                    }
                    continue;
                };
                if let Some(owners) = identity::claim_owners(&value_of(known)?, &own, policy, &reference, !kept) {
                    draft.edit(known, |value| value["metadata"]["ownerReferences"] = owners)?;
                }
            }
            if !draft.is_empty() {
                draft.require_exists(pod);
                draft.commit(&self.context.store).await?;
                changed = true;
            }
        }
        Ok(changed)
    }

    /// Records an event about something done for a set, or why it failed.
    fn record(&self, set: &Stored, verb: &str, what: String, failure: Option<&Error>) {
        let (reason, end) = match failure {
            None => (format!("Successful{verb}"), "successful".to_owned()),
            Some(error) => (format!("Failed{verb}"), format!("failed error: {error}")),
        };
        let message = format!("{what} in StatefulSet {} {end}", set.key.name);
        self.context.record_event(COMPONENT, set, failure.is_some(), &reason, message);
    }
}

/// Drafts the creation of a pod and of claims, whose names it returns.
async fn draft_all(
    registry: &Registry,
    draft: &mut Draft,
    state: &State,
    claims: Vec<Value>,
    pod: Value,
) -> Result<Vec<Arc<str>>, Error> {
    let [namespace, name] = ["namespace", "name"].map(|field| pod["metadata"][field].as_str().unwrap_or(""));
    if state.get(&Key::new(pods::pods(), namespace, name)).is_some() {
        return Err(Status::already_exists("", "pods", name).into());
    }
    let mut names = Vec::with_capacity(claims.len());
    for claim in claims {
        names.push(draft.create(registry, state, kind_named("v1", "PersistentVolumeClaim")?, claim).await?.name);
        draft.allow_split();
    }
    draft.create(registry, state, kind_named("v1", "Pod")?, pod).await?;
    Ok(names)
}

fn claim_key(set: &Stored, claim: &Value) -> Key {
    Key::new(CLAIMS, &set.key.namespace, claim["metadata"]["name"].as_str().unwrap_or(""))
}

/// The pods of a set that have an ordinal.
fn read_pods(state: &State, set: &Stored) -> Result<Vec<SetPod>, Error> {
    let numbered = STATEFUL_SETS
        .owned(state, set)
        .filter_map(|pod| identity::ordinal(&set.key.name, &pod.key.name).map(|ordinal| (pod, ordinal)));
    let one = |(pod, ordinal): (&Arc<Stored>, i64)| {
        let revision = pod.meta().label(HASH_LABEL).unwrap_or("").to_owned();
        Ok((Arc::clone(pod), Replica { ordinal, info: PodInfo::of(pod)?, revision }))
    };
    numbered.map(one).collect()
}

impl Controller for StatefulSets {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        let mut resources = self.owners.watched_with_pods();
        resources.extend([revisions::RESOURCE, CLAIMS].map(Resource::from));
        resources
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.owners.all_keys(state)
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        match event.key().resource.as_str() {
            // A new pod may wait for the deletion of a claim, and an existing one may need the claim again.
            CLAIMS if event.kind == EventKind::Deleted => sets_of_claim(state, event.key()),
            CLAIMS => Vec::new(),
            // A set may wait for the name of a pod that is not its own.
            "pods" if event.kind == EventKind::Deleted => {
                self.owners.keys_for_event(event).into_iter().chain(set_of_pod_name(state, event.key())).collect()
            }
            _ => self.owners.keys_for_event(event),
        }
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.owners.track(key, self.reconcile(key).boxed()).boxed()
    }
}

/// The set whose pods have names like this one, which is `SET-ORDINAL`.
fn set_of_pod_name(state: &State, pod: &Key) -> Option<Key> {
    let key = Key::new(STATEFUL_SETS.resource(), &pod.namespace, pod.name.rsplit_once('-')?.0);
    state.get(&key).is_some().then_some(key)
}

/// The sets that a claim may belong to by its name, which is `TEMPLATE-SET-ORDINAL`.
fn sets_of_claim(state: &State, claim: &Key) -> Vec<Key> {
    let Some((prefix, _)) = claim.name.rsplit_once('-') else { return Vec::new() };
    let names = prefix.match_indices('-').map(|(at, _)| &prefix[at + 1..]);
    keys_of(names.filter_map(|name| state.get(&Key::new(STATEFUL_SETS.resource(), &claim.namespace, name))))
}
