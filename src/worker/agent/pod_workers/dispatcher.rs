//! The dispatcher: starts and updates the pod workers from the API's list of this node's pods.
//!
//! A pod that only the container runtime knows gets a worker too, which removes it. A pod counts as gone only when it
//! is missing in a list that is at least as new as everything seen before. Until such a list arrives, the pods saved on
//! disk are run.

use super::worker::{DesiredPod, run_worker};
use crate::Error;
use crate::context::Context;
use crate::data_folder::UnknownPods;
use crate::managed_fields::without_managed_fields;
use base::{Stopping, TaskGroup, blocking};
use client::{ListWatch, Reflector, RevisionFloor, Rollback, Seen};
use identity::Epoch;
use k8s_openapi::api::core::v1::Pod;
use pods::observed::RuntimeSnapshot;
use pods::view;
use runtime::PodRef;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The interval in which the highest revision seen is saved even without a change of this node's pods.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The shortest interval between two searches for the folders of deleted pods.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// The key of the pods that the cluster does not know among what could not be saved; no uid is like it.
const UNKNOWN: &str = "unknown";

/// A running worker.
struct WorkerHandle {
    desired: watch::Sender<DesiredPod>,
    pod_ref: PodRef,
}

/// Runs the pod workers until `stopping`. Containers go on after it.
pub(crate) async fn dispatch(context: Arc<Context>, floor: RevisionFloor, stopping: Stopping) {
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", context.options.node);
    let source = ListWatch { path, floor: floor.clone() };
    let reflector = Reflector::start((*context.client).clone(), source, &stopping, |value: Value| {
        views::from_value::<Pod>(without_managed_fields(value))
    });
    let workers = TaskGroup::new("pods");
    let mut dispatcher = Dispatcher {
        context: context.clone(),
        workers,
        handles: BTreeMap::new(),
        worker_ended: Arc::default(),
        cleanup_due: Instant::now(),
        leftovers: Arc::default(),
        saved: floor.seen(),
        unsaved: BTreeSet::new(),
        unknown: context.data_folder.unknown_pods(),
        ending: BTreeMap::new(),
    };
    // No decision is made before the first list of the container runtime.
    let mut snapshots = context.runtime_cache.subscribe();
    if stopping.unless(snapshots.wait_for(|snapshot| snapshot.covers > 0)).await.is_none() {
        return;
    }
    if !context.options.hollow {
        let folder = context.data_folder.clone();
        for pod in base::spawn_blocking(move || folder.saved_pods()).await.unwrap_or_default() {
            dispatcher.dispatch_pod(Arc::new(pod), true);
        }
    }
    let mut changes = reflector.subscribe();
    let mut unknown = context.unknown_pods.subscribe();
    loop {
        let list = reflector.snapshot();
        let seen = floor.seen();
        if list.synced {
            // Saved before the agent acts on it.
            dispatcher.save_seen(&seen).await;
            let pods: BTreeMap<String, Arc<Pod>> =
                list.objects.values().filter_map(|pod| Some((pod.metadata.uid.clone()?, pod.clone()))).collect();
            let snapshot = context.runtime_cache.snapshot();
            unknown.mark_unchanged();
            dispatcher.keep_unknown_pods(&list.epoch, list.rollback, &pods).await;
            dispatcher.update(&pods, &snapshot).await;
        }
        // While it is held, the reflector copies its objects for every change.
        drop(list);
        tokio::select! {
            () = stopping.stopped() => break,
            changed = changes.changed() => if changed.is_err() { break },
            changed = snapshots.changed() => if changed.is_err() { break },
            changed = unknown.changed() => if changed.is_err() { break },
            () = dispatcher.worker_ended.notified() => {}
            () = floor.marker_changed(seen.marker.as_ref()) => {}
            () = tokio::time::sleep(SAVE_INTERVAL) => {}
        }
    }
    dispatcher.workers.abort_and_join().await;
}

struct Dispatcher {
    context: Arc<Context>,
    workers: TaskGroup,
    /// The workers, by pod uid.
    handles: BTreeMap<String, WorkerHandle>,
    worker_ended: Arc<Notify>,
    /// The earliest time of the next search for the folders of deleted pods.
    cleanup_due: Instant,
    /// Held while the folders of deleted pods are deleted whose volumes are remote.
    leftovers: Arc<tokio::sync::Mutex<()>>,
    saved: Seen,
    /// What could not be saved and is retried: pods by uid, and the revision under an empty name.
    unsaved: BTreeSet<String>,
    /// Pods that the cluster does not know since it was rebuilt or restored, as they were saved; they run on.
    unknown: UnknownPods,
    /// Those of them that are being stopped, by uid.
    ending: BTreeMap<String, String>,
}

impl Dispatcher {
    /// Saves the highest revision seen. An error does not stop the agent, which must be able to evict a pod that fills
    /// the disk. Only an agent that restarts before there is space again would accept an older list.
    async fn save_seen(&mut self, seen: &Seen) {
        if *seen == self.saved {
            return;
        }
        let (folder, saving) = (self.context.data_folder.clone(), seen.clone());
        if self.save(String::new(), "the revision marker", move || folder.save_seen(saving)).await {
            self.saved = seen.clone();
        }
    }

    /// Runs `write`, unless the node is hollow. An error is logged once, and recorded under `name` until a retry succeeds.
    async fn save(
        &mut self,
        name: String,
        what: &str,
        write: impl FnOnce() -> Result<(), Error> + Send + 'static,
    ) -> bool {
        if self.context.options.hollow {
            return true;
        }
        match blocking(write).await {
            Ok(()) => {
                self.unsaved.remove(&name);
                true
            }
            Err(error) => {
                if self.unsaved.insert(name) {
                    tracing::warn!(error, "failed to save {what}, retrying");
                }
                false
            }
        }
    }

    /// Finds the pods that run here and that the cluster does not know since it was rebuilt, restored or rolled back, and
    /// saves them before anything is done about the others. Drops those that an administrator had stopped.
    async fn keep_unknown_pods(
        &mut self,
        epoch: &Epoch,
        rollback: Option<Rollback>,
        pods: &BTreeMap<String, Arc<Pod>>,
    ) {
        self.context.unknown_pods.send_if_modified(|unknown| {
            let runs = |uid: &str| self.handles.get(uid).is_some_and(|handle| !handle.desired.is_closed());
            let before = unknown.pods.len();
            // One that the cluster has again is an ordinary pod.
            unknown.pods.retain(|uid, _| runs(uid) && !pods.contains_key(uid));
            let went_back = !unknown.covers_rollback(rollback);
            if unknown.covers(epoch) && !went_back {
                return unknown.pods.len() != before;
            }
            let found = self.handles.iter().filter(|(uid, handle)| {
                let desired = handle.desired.borrow();
                // A pod may have waited long for its node.
                let made = desired.pod.as_ref().and_then(|pod| {
                    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
                    started.max(pod.metadata.creation_timestamp.as_ref())
                });
                // What is older was deleted before: it only returns with this node. How far a rollback went is not known.
                let is_younger = went_back || made.is_some_and(|made| epoch.may_lack(made.0));
                runs(uid) && !pods.contains_key(*uid) && !desired.gone && is_younger
            });
            unknown.begin(epoch, rollback, found.map(|(uid, handle)| (uid.clone(), handle.pod_ref.to_string())));
            true
        });
        let unknown = self.context.unknown_pods.borrow().clone();
        if unknown == self.unknown {
            return;
        }
        for name in unknown.pods.values() {
            tracing::warn!(pod = name, "keeping pod unknown to the cluster since it was rebuilt or restored");
        }
        let (folder, saved) = (self.context.data_folder.clone(), unknown.clone());
        let ended = self.unknown.pods.iter().filter(|(uid, _)| !unknown.pods.contains_key(*uid));
        self.ending.extend(ended.map(|(uid, name)| (uid.clone(), name.clone())));
        if self.save(UNKNOWN.to_owned(), "the list of unknown pods", move || folder.save_unknown_pods(&saved)).await {
            self.unknown = unknown;
        }
    }

    /// Whether a pod has to wait for one of its name that the cluster does not know: both may write to the same volumes.
    fn waits_for_unknown_pod(&self, pod: &Pod, unknown: &BTreeMap<String, String>) -> bool {
        let mut names = unknown.values().chain(self.ending.values()).peekable();
        if names.peek().is_none() || self.handles.contains_key(pod.metadata.uid.as_deref().unwrap_or_default()) {
            return false;
        }
        let name = view::pod_ref(pod).to_string();
        names.any(|other| *other == name)
    }

    /// Updates the workers from an up-to-date list of this node's pods.
    async fn update(&mut self, pods: &BTreeMap<String, Arc<Pod>>, snapshot: &RuntimeSnapshot) {
        let unknown = self.context.unknown_pods.borrow().pods.clone();
        for (uid, pod) in pods.iter().filter(|(_, pod)| !self.waits_for_unknown_pod(pod, &unknown)).collect::<Vec<_>>()
        {
            let known = self.handles.get(uid).map(|handle| handle.desired.borrow().clone());
            let previous = known.as_ref().and_then(|desired| desired.pod.as_deref());
            let is_saved = |it: &Pod| std::ptr::eq(it, &**pod) || view::same_desired_state(it, pod);
            if self.unsaved.contains(uid) || !previous.is_some_and(is_saved) {
                let (folder, of, pod) = (self.context.data_folder.clone(), uid.clone(), pod.clone());
                self.save(uid.clone(), &format!("pod {}", view::pod_ref(&pod)), move || folder.save_pod(&of, &pod))
                    .await;
            }
            if !known
                .is_some_and(|desired| !desired.gone && desired.pod.as_ref().is_some_and(|it| Arc::ptr_eq(it, pod)))
            {
                self.dispatch_pod(pod.clone(), false);
            }
        }
        self.unsaved.retain(|uid| uid.is_empty() || uid == UNKNOWN || pods.contains_key(uid));
        let is_absent = |uid: &&String| !pods.contains_key(*uid) && !unknown.contains_key(*uid);
        let absent: Vec<String> = self.handles.keys().filter(is_absent).cloned().collect();
        for uid in absent {
            let Some(handle) = self.handles.get(&uid) else { continue };
            if handle.desired.is_closed() {
                // Its worker has ended: nothing of the pod is left.
                self.handles.remove(&uid);
                self.context.remove_pod(&uid);
                self.context.lease_due.notify_one();
                continue;
            }
            // Pods that went while the agent was away, or that the cluster has forgotten, keep their grace period.
            let forgotten = self.ending.contains_key(&uid);
            handle.desired.send_if_modified(|desired| {
                desired.forced = !desired.from_disk && !forgotten;
                !std::mem::replace(&mut desired.gone, true)
            });
        }
        for (uid, (_, observed)) in &snapshot.pods {
            if self.handles.contains_key(uid) || pods.contains_key(uid) || unknown.contains_key(uid) {
                continue;
            }
            if *uid == self.context.self_check.sandbox_uid {
                continue;
            }
            if let Some(pod_ref) = observed.pod_ref() {
                tracing::info!(pod = %pod_ref, "stopping orphaned pod");
                self.start_worker(pod_ref.clone(), DesiredPod { gone: true, ..DesiredPod::default() });
            }
        }
        self.ending.retain(|uid, _| self.handles.contains_key(uid));
        if !self.context.options.hollow && Instant::now() >= self.cleanup_due {
            self.cleanup_due = Instant::now() + CLEANUP_INTERVAL;
            self.delete_leftovers(pods, snapshot).await;
        }
    }

    /// Deletes the folders of pods that no longer exist.
    async fn delete_leftovers(&self, pods: &BTreeMap<String, Arc<Pod>>, snapshot: &RuntimeSnapshot) {
        let unknown = self.context.unknown_pods.borrow().pods.clone();
        let known = self.handles.keys().chain(pods.keys()).chain(snapshot.pods.keys()).chain(unknown.keys());
        let in_use: Vec<String> = known.cloned().collect();
        self.context.devices.retain(|uid| in_use.iter().any(|used| used == uid));
        let folder = self.context.data_folder.pods.clone();
        let cleaning = move || {
            let leftovers = folder.pod_uids().into_iter().filter(|uid| !in_use.contains(uid));
            // Servers and drivers have to be told first, which may take long.
            let (remote, own): (Vec<String>, Vec<String>) =
                leftovers.partition(|uid| volumes::has_remote_volumes(&folder, uid));
            for uid in own {
                if let Err(error) = folder.delete_pod(&uid) {
                    tracing::warn!(uid, %error, "failed to remove directory of deleted pod, retrying");
                }
            }
            Ok::<_, String>(remote)
        };
        let remote = blocking(cleaning).await.unwrap_or_default();
        let Ok(running) = self.leftovers.clone().try_lock_owned() else { return };
        if remote.is_empty() {
            return;
        }
        let context = self.context.clone();
        self.workers.spawn("cleanup of deleted pods", async move {
            let _running = running;
            for uid in remote {
                let folder = context.data_folder.pods.clone();
                let owned = uid.clone();
                let deleted = match volumes::take_back_claims(&context.volumes, &uid).await {
                    Ok(()) => blocking(move || folder.delete_pod(&owned)).await,
                    Err(reason) => Err(reason),
                };
                if let Err(reason) = deleted {
                    tracing::warn!(uid, reason, "failed to remove directory of deleted pod, retrying");
                }
            }
        });
    }

    /// Passes a pod to its worker, which is started if necessary.
    fn dispatch_pod(&mut self, pod: Arc<Pod>, from_disk: bool) {
        let pod_ref = view::pod_ref(&pod);
        if pod_ref.uid.is_empty() {
            return;
        }
        if from_disk {
            tracing::info!(pod = %pod_ref, "restored pod from checkpoint");
        }
        self.context.update_pod(&pod);
        let desired = DesiredPod { pod: Some(pod), from_disk, ..DesiredPod::default() };
        match self.handles.get(&pod_ref.uid) {
            Some(handle) if !handle.desired.is_closed() => {
                handle.desired.send_replace(desired);
            }
            _ => self.start_worker(pod_ref, desired),
        }
    }

    fn start_worker(&mut self, pod_ref: PodRef, desired: DesiredPod) {
        let (sender, receiver) = watch::channel(desired);
        // A cluster that loses this pod then loses a write to the Lease too, which shows the rollback.
        self.context.lease_due.notify_one();
        let name = format!("worker of {pod_ref}");
        // Boxed, because the wrappers of a task hold several copies of its future.
        let worker = Box::pin(run_worker(self.context.clone(), pod_ref.clone(), receiver));
        let ended = self.worker_ended.clone();
        self.workers.spawn(name, async move {
            worker.await;
            ended.notify_one();
        });
        self.handles.insert(pod_ref.uid.clone(), WorkerHandle { desired: sender, pod_ref });
    }
}

impl std::fmt::Debug for WorkerHandle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "worker of {}", self.pod_ref)
    }
}
