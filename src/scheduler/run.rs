//! Scheduling loop: on a change of pods, nodes, claims or volumes it plans from the present state and writes the results.

mod grants;
mod storage;
mod watches;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping};
use events::{Note, Recorder, Regarding};
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use objects::{Key, kind};
use registry::{Draft, Error, Registry, value_of};
use state::{Refusal, Revision, State, Stored};
use store::FencedStore;
use tokio::time::{Instant, timeout_at};

use crate::grants::grant;
use crate::plan::{Binding, Unschedulable};
use crate::snapshot::uses_resources;
use crate::storage::{ClaimBinding, ClaimKey, Storage, VolumeChoice, claim_key};
use crate::{NAME, NodeInfo, Plan, PodInfo, Snapshot, plan};
use storage::{has_wishes, read_storage, reserve_room};
use watches::Watches;

/// Most bindings written at once: enough to fill a log entry, and few enough for a slow disk.
const WRITES_MAX: usize = 256;
/// While pods are pending, a plan is made after this time even without a relevant change, as upstream does.
const PLAN_ANYWAY_AFTER: Duration = Duration::from_secs(300);
/// The event FailedScheduling is repeated for the same pod and message after this time at the earliest.
const REPEAT_AFTER: Duration = Duration::from_secs(30);
const COMPONENT: &str = NAME;
const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
const CLASSES: &str = "storageclasses.storage.k8s.io";

/// Schedules pods until `stopping`, or until another leader has taken over.
pub async fn run(store: FencedStore, registry: Arc<Registry>, stopping: Stopping) {
    let recorder = events::recorder(store.clone(), stopping.clone());
    let mut scheduler = Scheduler {
        store,
        registry,
        recorder,
        pod_infos: HashMap::new(),
        reported: HashMap::new(),
        wishes_wait: false,
    };
    stopping.unless(scheduler.work()).await;
}

struct Scheduler {
    store: FencedStore,
    /// Completes and validates new volumes.
    registry: Arc<Registry>,
    recorder: Recorder,
    /// Parsed pods by key, with the revision at which they were read; for existing pods only.
    pod_infos: HashMap<Key, (Revision, Arc<PodInfo>)>,
    /// The last message for each pod, by uid; for pending pods only.
    reported: HashMap<String, (String, Instant)>,
    /// Whether a volume or a snapshot waits for room.
    wishes_wait: bool,
}

/// Outcome of a pass.
#[derive(Debug, PartialEq, Eq)]
enum Pass {
    /// All results are written; the next pass waits for a change.
    Settled,
    /// A write failed: plan again.
    Again,
    /// Another leader has taken over.
    Over,
}

impl Scheduler {
    async fn work(&mut self) {
        let mut backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_secs(2));
        loop {
            let from = self.store.current().revision();
            let mut watches = Watches::start(&self.store, from);
            let mut due = true;
            // Irrelevant changes do not delay this.
            let mut anyway = Instant::now() + PLAN_ANYWAY_AFTER;
            loop {
                if due {
                    anyway = Instant::now() + PLAN_ANYWAY_AFTER;
                    match self.pass().await {
                        Pass::Over => return,
                        Pass::Settled => backoff.reset(),
                        Pass::Again => {
                            backoff.wait().await;
                            continue;
                        }
                    }
                }
                let some_pending = self.wishes_wait || !self.reported.is_empty();
                match timeout_at(anyway, watches.next_change(some_pending)).await {
                    Err(_) => {
                        anyway = Instant::now() + PLAN_ANYWAY_AFTER;
                        due = some_pending;
                    }
                    Ok(Ok(relevant)) => due = relevant,
                    Ok(Err(error)) => {
                        tracing::debug!(%error, "watch failed, relisting");
                        backoff.wait().await;
                        break;
                    }
                }
            }
        }
    }

    async fn pass(&mut self) -> Pass {
        let state = self.store.current();
        let waiting: Vec<Arc<Stored>> = state.list(&"pods".into()).filter(|pod| is_pending(pod)).cloned().collect();
        let placed = self.placed_with_unbound_claims(&state);
        let some_wish = has_wishes(&state);
        self.wishes_wait = false;
        if waiting.is_empty() && placed.is_empty() && !some_wish {
            self.reported.clear();
            return Pass::Settled;
        }
        let mut by_uid: HashMap<String, Arc<Stored>> = HashMap::new();
        let mut pending = Vec::new();
        for stored in &waiting {
            if let Some(info) = self.pod_info(stored)
                && is_ungated(&info.pod)
            {
                by_uid.insert(info.uid.clone(), Arc::clone(stored));
                pending.push((stored.created, info));
            }
        }
        by_uid.extend(placed.iter().map(|(stored, info)| (info.uid.clone(), Arc::clone(stored))));
        self.reported.retain(|uid, _| by_uid.contains_key(uid));
        pending.sort_by_key(|(created, _)| *created);
        let pending: Vec<_> = pending.into_iter().map(|(_, info)| info).collect();
        let placed: Vec<_> = placed.into_iter().map(|(_, info)| info).collect();
        let mut snapshot = self.snapshot(&state);
        let mut granted = Pass::Settled;
        if some_wish || pending.iter().chain(&placed).any(|pod| !pod.claims.is_empty()) {
            snapshot.storage = read_storage(&state);
            reserve_room(&mut snapshot);
            let grants = grant(&mut snapshot);
            granted = self.write_grants(grants, &state).await;
        }
        let plan = plan(snapshot, &pending, &placed);
        match (self.write(plan, &state, &by_uid).await, granted) {
            (Pass::Over, _) | (_, Pass::Over) => Pass::Over,
            (Pass::Settled, Pass::Settled) => Pass::Settled,
            _ => Pass::Again,
        }
    }

    /// Pods whose node was chosen by somebody else, and that have to wait for the volumes of their claims.
    fn placed_with_unbound_claims(&mut self, state: &State) -> Vec<(Arc<Stored>, Arc<PodInfo>)> {
        let unbound: HashSet<ClaimKey> =
            state.list(&CLAIMS.into()).filter(|claim| !is_bound(claim)).map(|claim| key_of(claim)).collect();
        if unbound.is_empty() {
            return Vec::new();
        }
        let starts = |pod: &&Arc<Stored>| {
            let meta = pod.meta();
            !meta.deleting && !meta.field("spec.nodeName").is_empty() && meta.field("status.phase") == "Pending"
        };
        let starting: Vec<Arc<Stored>> = state.list(&"pods".into()).filter(starts).cloned().collect();
        let infos = starting.into_iter().filter_map(|stored| Some((Arc::clone(&stored), self.pod_info(&stored)?)));
        let waits = |pod: &PodInfo| {
            pod.claims.iter().any(|claim| unbound.contains(&(pod.namespace.clone(), claim.name.clone())))
        };
        infos.filter(|(_, info)| waits(info)).collect()
    }

    /// A snapshot of the present state; pods that have not changed are taken from the last pass.
    fn snapshot(&mut self, state: &State) -> Snapshot {
        let mut nodes: Vec<NodeInfo> = Vec::new();
        let mut by_name: HashMap<String, usize> = HashMap::new();
        for stored in state.list(&"nodes".into()).filter(|node| !node.meta().deleting) {
            match stored.typed::<Node>() {
                Ok(node) => {
                    by_name.insert(stored.key.name.to_string(), nodes.len());
                    nodes.push(NodeInfo::of(node));
                }
                Err(error) => tracing::warn!(%error, "failed to decode node, ignoring it"),
            }
        }
        self.pod_infos.retain(|key, _| state.get(key).is_some());
        for stored in state.list(&"pods".into()) {
            let Some(index) = by_name.get(stored.meta().field("spec.nodeName")).copied() else {
                continue;
            };
            if let Some(info) = self.pod_info(stored).filter(|info| uses_resources(&info.pod)) {
                nodes[index].add(info);
            }
        }
        let namespaces = state.list(&"namespaces".into());
        let namespaces = namespaces.map(|stored| (stored.key.name.to_string(), stored.meta().labels.clone())).collect();
        Snapshot { nodes, namespaces, storage: Storage::default() }
    }

    fn pod_info(&mut self, stored: &Stored) -> Option<Arc<PodInfo>> {
        if let Some((revision, info)) = self.pod_infos.get(&stored.key)
            && *revision == stored.revision
        {
            return Some(Arc::clone(info));
        }
        match stored.typed::<Pod>() {
            Ok(pod) => {
                let info = Arc::new(PodInfo::of(pod));
                self.pod_infos.insert(stored.key.clone(), (stored.revision, Arc::clone(&info)));
                Some(info)
            }
            Err(error) => {
                tracing::warn!(%error, "failed to decode pod, ignoring it");
                None
            }
        }
    }

    async fn write(&mut self, plan: Plan, state: &State, stored: &HashMap<String, Arc<Stored>>) -> Pass {
        self.record_failures(&plan.unschedulable);
        let this = &*self;
        let bindings = stream::iter(plan.bindings)
            .map(|binding| async move { this.bind(&binding, state, stored.get(&binding.pod.uid)).await });
        let mut results: Vec<Result<(), Error>> = bindings.buffer_unordered(WRITES_MAX).collect().await;
        let unschedulable = stream::iter(plan.unschedulable)
            .map(|failed| async move { this.mark_unschedulable(&failed, stored.get(&failed.pod.uid)).await });
        results.extend(unschedulable.buffer_unordered(WRITES_MAX).collect::<Vec<_>>().await);
        let mut pass = Pass::Settled;
        for result in results {
            match result {
                Ok(()) => {}
                Err(Error::Store(store::Error::Refused(Refusal::Fenced(_)))) => return Pass::Over,
                Err(error) => {
                    tracing::debug!(%error, "write failed, planning again");
                    pass = Pass::Again;
                }
            }
        }
        pass
    }

    async fn bind(&self, binding: &Binding, state: &State, stored: Option<&Arc<Stored>>) -> Result<(), Error> {
        let Some(stored) = stored else {
            return Ok(());
        };
        let mut draft = Draft::new();
        if binding.binds_pod {
            draft.bind(stored, &binding.node, &binding.node_uid, base::clock::now())?;
        }
        for claim in &binding.claims {
            self.bind_claim(&mut draft, state, claim, &binding.node).await?;
        }
        // A volume may have begun to leave the node since the plan was made.
        for claim in &binding.pod.claims {
            let claim = state.get(&claim_key(&(binding.pod.namespace.clone(), claim.name.clone())));
            let claim = claim.and_then(|claim| claim.typed::<PersistentVolumeClaim>().ok());
            let volume =
                claim.and_then(|claim| state.get(&Key::new(VOLUMES, "", claims::bound_volume(&claim)?)).cloned());
            if let Some(volume) = volume.filter(|volume| volume.meta().label(claims::NODE_LABEL).is_some()) {
                draft.require_unchanged(&volume);
            }
        }
        draft.commit(&self.store).await?;
        let pod = &binding.pod;
        if binding.binds_pod {
            tracing::debug!(pod = %stored.key, node = %binding.node, "pod bound");
            let message = format!("Successfully assigned {}/{} to {}", pod.namespace, pod.name, binding.node);
            self.recorder.record(note(stored, false, "Scheduled", message));
        }
        for claim in &binding.claims {
            if let (VolumeChoice::New(volume), Some(stored)) = (&claim.volume, state.get(&claim_key(&claim.claim))) {
                let name = volume["metadata"]["name"].as_str().unwrap_or_default();
                let message = format!("Successfully provisioned volume {name} on {}", binding.node);
                self.recorder.record(note(stored, false, "ProvisioningSucceeded", message));
            }
        }
        Ok(())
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
                draft.edit(claim, |value| claims::select_node(value, node, provisioner))?;
                return Ok(());
            }
            VolumeChoice::Moved { volume, to, .. } => {
                if let Some(volume) = state.get(&Key::new(VOLUMES, "", volume)) {
                    draft.edit(volume, |value| claims::begin_move(value, to))?;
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
                draft.edit(volume, |value| claims::bind_volume(value, &claim))?;
                value_of(volume)?
            }
        };
        draft.edit(claim, |value| claims::bind_claim(value, &volume))?;
        Ok(())
    }

    async fn mark_unschedulable(&self, failed: &Unschedulable, stored: Option<&Arc<Stored>>) -> Result<(), Error> {
        // Somebody else has scheduled the pod; an event says why it waits.
        let Some(stored) = stored.filter(|stored| stored.meta().field("spec.nodeName").is_empty()) else {
            return Ok(());
        };
        let mut draft = Draft::new();
        draft.mark_unschedulable(stored, &failed.message, base::clock::now())?;
        draft.commit(&self.store).await.map(drop)
    }

    /// Records an event for each unschedulable pod: at once when the message is new, otherwise at intervals.
    fn record_failures(&mut self, unschedulable: &[Unschedulable]) {
        let now = Instant::now();
        for failed in unschedulable {
            let known = self.reported.get(&failed.pod.uid);
            if known.is_some_and(|(message, at)| *message == failed.message && now < *at + REPEAT_AFTER) {
                continue;
            }
            self.reported.insert(failed.pod.uid.clone(), (failed.message.clone(), now));
            let regarding = Regarding {
                api_version: "v1".into(),
                kind: "Pod".into(),
                namespace: failed.pod.namespace.clone(),
                name: failed.pod.name.clone(),
                uid: failed.pod.uid.clone(),
            };
            let (reason, message) = ("FailedScheduling".to_owned(), failed.message.clone());
            self.recorder.record(Note { regarding, warning: true, reason, message, component: COMPONENT });
        }
    }
}

fn note(stored: &Stored, warning: bool, reason: &str, message: String) -> Note {
    Note { regarding: Regarding::of(stored), warning, reason: reason.into(), message, component: COMPONENT }
}

fn key_of(claim: &Stored) -> ClaimKey {
    (claim.key.namespace.to_string(), claim.key.name.to_string())
}

/// Whether a pod is pending for this scheduler.
fn is_pending(stored: &Stored) -> bool {
    let meta = stored.meta();
    !meta.deleting
        && meta.field("spec.nodeName").is_empty()
        && matches!(meta.field("spec.schedulerName"), "" | NAME)
        && !matches!(meta.field("status.phase"), "Succeeded" | "Failed")
}

/// Whether a pod has no scheduling gates.
fn is_ungated(pod: &Pod) -> bool {
    let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref());
    gates.is_none_or(Vec::is_empty)
}

fn is_bound(claim: &Arc<Stored>) -> bool {
    claim.typed::<PersistentVolumeClaim>().is_ok_and(|claim| claims::bound_volume(&claim).is_some())
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod volume_tests;
