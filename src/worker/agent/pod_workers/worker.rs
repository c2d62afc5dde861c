//! The worker of one pod: after every event it syncs the pod, starts the next actions as tasks of their own, and writes
//! the pod's status.

use super::active_time::{self, ActiveTime};
use super::executor::{Executor, LEASE_EXPIRED, Outcome};
use super::image_waits::ImageWaits;
use super::status_writer::StatusWriter;
use super::termination_message;
use super::volume_files::{FilesLock, stamp};
use crate::context::Context;
use crate::images::Provenance;
use crate::instruments::{POD_OPERATIONS, POD_STARTS};
use crate::limits::{
    AFFINITY_DEADLINE, BACKOFF_EVENTS_MAX, FINAL_STATUS_DEADLINE, FIRST_STATUS_DELAY, HOLLOW_FIRST_STATUS_DELAY,
    HOLLOW_RESYNC_INTERVAL, MESSAGE_DEADLINE, MESSAGE_RETRY, PULL_SECONDS, RESIZE_RETRY, RETRY_SECONDS,
    WORKER_QUEUE_MAX,
};
use crate::pod::admission::{check_affinity, needs_node_object};
use crate::pod::backoff::RetryState;
use crate::pod::record::{ImageState, PodRecord};
use crate::pod::resize;
use crate::pod::shutdown;
use crate::pod::status::{StatusInput, previous_instances, status};
use crate::pod::sync::{Action, Plan, SyncInput, sync};
use crate::pod::termination::{StopReason, Turn, image_changed};
use crate::pod_secrets::WITHHELD;
use crate::pressure::after_oom_kill;
use crate::probes::{ProbeResult, Probes, wanted_probes};
use crate::runtime_cache::RuntimeCache;
use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use messages::hooks::PostStartFailure;
use messages::pod_reasons::{PodEventReason, WaitingReason};
use messages::probes::ProbeKind;
use objects::pod_phase;
use pods::CONFIG_AGE;
use pods::config::Freshness;
use pods::failure::Failure;
use pods::observed::ObservedPod;
use pods::view;
use runtime::{PodRef, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, OnceCell, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::Instant;

/// The prefix of the keys of recorded `BackOff` events. No id of a container begins with it.
const BACKOFF_EVENT: &str = "backoff ";

/// The back-off of a start that the failover lease refuses, in seconds. Short, because an attempt costs nothing.
const LEASE_RETRY_SECONDS: (i64, i64) = (1, 8);

/// The desired state of a pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct DesiredPod {
    /// The pod; `None` when only the container runtime knows it.
    pub pod: Option<Arc<Pod>>,
    /// Whether an up-to-date list of the API lacks the pod.
    pub gone: bool,
    /// Whether the pod was read from disk and has not been in a list since, so that its status is outdated.
    pub from_disk: bool,
    /// Whether the pod is `gone` because it was deleted by force.
    pub forced: bool,
}

/// An action that has ended.
struct FinishedAction {
    key: String,
    outcome: Outcome,
}

/// Runs the worker of a pod until nothing of the pod is left.
pub(crate) async fn run_worker(context: Arc<Context>, pod_ref: PodRef, desired: watch::Receiver<DesiredPod>) {
    let received = Instant::now();
    let start_permit = match &context.options.shared_limits {
        Some(limits) => acquire_start_permit(limits.pod_starts.clone(), desired.clone()).await,
        None => None,
    };
    let (finished, finished_actions) = mpsc::channel(WORKER_QUEUE_MAX);
    let (probe_results, results) = mpsc::channel(WORKER_QUEUE_MAX);
    let status_writer = StatusWriter::start(
        context.client.clone(),
        context.floor.clone(),
        context.status_writes.clone(),
        pod_ref.clone(),
    );
    let first_status_delay =
        if context.options.saves_requests { HOLLOW_FIRST_STATUS_DELAY } else { FIRST_STATUS_DELAY };
    let mut worker = Worker {
        relisted: context.runtime_cache.subscribe_pod(&pod_ref.uid),
        device_changes: context.devices.changes(),
        context,
        pod_ref,
        desired,
        record: PodRecord::default(),
        probes: Probes::default(),
        status_writer,
        finished,
        probe_results,
        needed: RuntimeCache::FIRST_LIST,
        first_status_due: Some(Instant::now() + first_status_delay),
        start_permit,
        received,
        active_time: None,
        has_run: false,
        restored: false,
        volumes_refreshed: Instant::now(),
        volumes_pod: None,
        handled: Vec::new(),
        message_due: None,
        pre_stops: BTreeMap::new(),
        image_waits: ImageWaits::default(),
    };
    worker.run(finished_actions, results).await;
}

/// Waits for a pod's turn to start. A pod that is deleted meanwhile goes on without a permit.
async fn acquire_start_permit(
    permits: Arc<Semaphore>,
    mut desired: watch::Receiver<DesiredPod>,
) -> Option<OwnedSemaphorePermit> {
    let deleted = async move {
        // An error means that the agent ends.
        let _ = desired.wait_for(|desired| desired.gone || desired.pod.as_deref().is_none_or(view::is_deleted)).await;
    };
    tokio::select! {
        biased;
        () = deleted => None,
        permit = permits.acquire_owned() => permit.ok(),
    }
}

struct Worker {
    context: Arc<Context>,
    pod_ref: PodRef,
    desired: watch::Receiver<DesiredPod>,
    /// Notified when the runtime cache has news of this pod.
    relisted: Arc<Notify>,
    device_changes: watch::Receiver<()>,
    record: PodRecord,
    probes: Probes,
    status_writer: StatusWriter,
    /// Boxed, because a channel allocates room for 32 messages.
    finished: mpsc::Sender<Box<FinishedAction>>,
    probe_results: mpsc::Sender<Box<ProbeResult>>,
    /// The number of the last requested relist. Older snapshots do not show all that this worker has done.
    needed: u64,
    /// Until when the first status may wait for the start of a container; `None` once it has stopped waiting.
    first_status_due: Option<Instant>,
    /// On a hollow node, held while the first status waits.
    start_permit: Option<OwnedSemaphorePermit>,
    /// When the pod arrived on this node.
    received: Instant,
    /// Runs from the admission of the pod.
    active_time: Option<ActiveTime>,
    /// Whether the pod has reached the phase `Running`.
    has_run: bool,
    /// Whether the record was restored from the pod's status in the API.
    restored: bool,
    volumes_refreshed: Instant,
    /// The pod from which its volumes were last written.
    volumes_pod: Option<Arc<Pod>>,
    /// The ids of ended instances whose termination message was read, and the keys of recorded back-off events.
    handled: Vec<String>,
    /// Set while a termination message cannot be redacted: until when the status waits for it.
    message_due: Option<Instant>,
    /// For each instance that is being stopped, by id: set once its preStop hook has run.
    pre_stops: BTreeMap<String, Arc<OnceCell<()>>>,
    image_waits: ImageWaits,
}

impl Worker {
    async fn run(
        &mut self,
        mut finished: mpsc::Receiver<Box<FinishedAction>>,
        mut results: mpsc::Receiver<Box<ProbeResult>>,
    ) {
        loop {
            let mut pause = CONFIG_AGE;
            if let Some(observed) = self.observed() {
                // Boxed, so that an idle worker does not keep the memory of a sync.
                let start = Instant::now();
                let plan = Box::pin(self.sync(&observed)).await;
                POD_OPERATIONS.observe("sync", start.elapsed());
                if plan.finished {
                    return;
                }
                if self.first_status_due.is_none() {
                    drop(self.start_permit.take());
                }
                pause = self.pause(&plan, start);
            }
            let pod = self.desired.borrow().pod.clone();
            tokio::select! {
                Some(action) = finished.recv() => self.record_outcome(*action),
                Some(result) = results.recv() => self.record_probe(*result),
                changed = self.desired.changed() => if changed.is_err() { return },
                container = self.image_waits.next() => self.record.end_pull_backoff(&container, base::clock::now()),
                () = self.relisted.notified() => {}
                Ok(()) = self.device_changes.changed(), if self.record.waits_for_devices() => {
                    self.record.retry_devices(base::clock::now());
                }
                () = self.status_writer.overwritten_during_write(pod.as_deref()) => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// The pod in the container runtime; `None` while the cache does not show all that this worker has done.
    fn observed(&self) -> Option<ObservedPod> {
        let snapshot = self.context.runtime_cache.snapshot();
        let observed = || snapshot.pods.get(&self.pod_ref.uid).map(|(_, observed)| observed.clone());
        (snapshot.covers >= self.needed).then(|| observed().unwrap_or_default())
    }

    /// The time until the next sync without an event.
    fn pause(&self, plan: &Plan, sync_start: Instant) -> Duration {
        let longest = if self.context.options.saves_requests {
            HOLLOW_RESYNC_INTERVAL
        } else {
            // The refresh may have become due during the sync, after it was checked.
            let after_sync_start = until_next_refresh(sync_start.saturating_duration_since(self.volumes_refreshed));
            after_sync_start.saturating_sub(sync_start.elapsed())
        };
        let planned = plan.wake_at.map(|at| Duration::try_from(at.duration_since(base::clock::now())));
        let pauses = [
            planned.map(Result::unwrap_or_default),
            self.first_status_due.map(|due| due.saturating_duration_since(Instant::now())),
            self.record.pending_resize.as_ref().map(|_| RESIZE_RETRY),
            self.message_due.filter(|due| Instant::now() < *due + MESSAGE_RETRY).map(|_| MESSAGE_RETRY),
        ];
        // The minimum prevents a busy loop when the time has passed and nothing has changed.
        pauses.into_iter().flatten().fold(longest, Duration::min).max(Duration::from_millis(20))
    }

    /// Whether the pod's first status waits because its first container is about to start. It does not once the pod has
    /// an address that the NetworkPolicies of other nodes may have to allow.
    fn delays_status(&mut self, pod: &Pod, observed: &ObservedPod, plan: &Plan) -> bool {
        let is_awaited = self.record.address.is_some() && self.context.network.has_policies();
        let is_starting = !plan.terminating
            && !is_awaited
            && (!plan.actions.is_empty() || !self.record.in_progress.is_empty())
            && observed.containers.iter().all(|container| container.state == State::Created)
            && pod.status.as_ref().is_none_or(|status| status.container_statuses.is_none());
        self.first_status_due = self.first_status_due.filter(|due| is_starting && Instant::now() < *due);
        self.first_status_due.is_some()
    }

    /// Starts the next actions, and writes the pod's status.
    async fn sync(&mut self, observed: &ObservedPod) -> Plan {
        let mut desired = self.desired.borrow_and_update().clone();
        let now = base::clock::now();
        self.record.shutdown = self.context.shutdown.turn(desired.pod.as_deref(), &self.context.options.shutdown);
        if let Some(pod) = &desired.pod {
            let is_adopted = !self.restored && !desired.from_disk && !observed.is_empty();
            self.restore_record(pod, observed, desired.from_disk);
            self.admit(pod, observed, now).await;
            if is_adopted {
                // Before they change.
                let (context, pod) = (self.context.clone(), pod.clone());
                base::task::spawn(format!("secrets of {}", self.pod_ref), async move {
                    context.load_secrets(&pod).await;
                });
            }
            self.forget_failures_of_old_images(pod);
            self.end_if_evicted(pod, observed);
            // They are needed only for the status, and redacting them may need a master.
            if !desired.from_disk && !desired.gone {
                self.read_termination_messages(pod, observed).await;
            }
        }
        desired.pod = desired.pod.map(|pod| self.allocate(pod));
        if let Some((address, ipv6)) = observed.sandboxes.first().and_then(|one| Some((one.address?, one.ipv6))) {
            (self.record.address, self.record.ipv6) = (Some(address), ipv6);
        }
        self.remove_old_instances(observed);
        self.record.forced = desired.forced;
        if desired.gone || desired.from_disk {
            self.first_status_due = None;
        }
        let pod = desired.pod.as_deref();
        let active_for = self.active_for(pod, now).await;
        let plan = sync(&SyncInput { pod, gone: desired.gone, observed, record: &self.record, now, active_for });
        if let Some(failure) = &plan.failure {
            self.context.record_event(&self.pod_ref, None, false, &failure.reason, failure.message.clone());
            self.record.failure = Some(failure.clone());
        }
        if let Some(pod) = &desired.pod {
            // Programs read a container's result from the first status that shows its end.
            let awaits_message = !view::is_deleted(pod) && self.message_due.is_some_and(|due| Instant::now() < due);
            if !desired.gone && !desired.from_disk && !self.delays_status(pod, observed, &plan) && !awaits_message {
                self.write_status(pod, observed, &plan, now);
            }
            let wanted = wanted_probes(pod, observed, &self.record, plan.terminating);
            self.probes.update(&self.context, pod, &wanted, &self.probe_results);
            self.refresh_volumes(pod);
        }
        // A pod from disk has no up-to-date status, so its final status cannot be written yet.
        let has_to_wait = |action: &Action| desired.from_disk && matches!(action, Action::Finalize);
        self.image_waits.retain(|container| !plan.terminating && self.record.awaits_pull_backoff(container));
        for action in plan.actions.iter().filter(|action| !has_to_wait(action)).cloned() {
            self.start_action(action, desired.pod.as_ref(), observed, now);
        }
        if matches!(self.record.shutdown, Some(Turn::Now { .. })) {
            let listed = desired.pod.as_deref().filter(|_| !desired.gone && !desired.from_disk);
            self.context
                .shutdown
                .record_progress(&self.pod_ref.uid, shutdown::progress(listed, observed, &self.record));
        }
        plan
    }

    /// The time for which a pod with a deadline has been active; zero for other pods.
    async fn active_for(&mut self, pod: Option<&Pod>, now: Timestamp) -> Duration {
        let Some(start) = self.record.start_time else { return Duration::ZERO };
        let age = Duration::try_from(now.duration_since(start)).unwrap_or_default();
        // It runs for every pod, because a deadline can be added later.
        let stopwatch = self.active_time.get_or_insert_with(|| ActiveTime::start(age));
        if pod.is_none_or(|pod| view::spec(pod).active_deadline_seconds.is_none() || view::is_terminal(pod)) {
            return Duration::ZERO;
        }
        stopwatch.measure(self.context.data_folder.pods.pod_dir(&self.pod_ref.uid).join(active_time::FILE)).await
    }

    /// Restores the start time and the results of probes from the pod's status, so that no pod becomes unready by a
    /// restart of the agent. The status of a pod from disk is outdated, so this is repeated with the first from the API.
    fn restore_record(&mut self, pod: &Pod, observed: &ObservedPod, from_disk: bool) {
        if std::mem::replace(&mut self.restored, !from_disk) {
            return;
        }
        self.record.start_time = view::start_time(pod).or(self.record.start_time);
        self.active_time = None;
        for instance in observed.containers.iter().filter(|it| it.state.is_running()) {
            let Some(status) = view::container_status(pod, &instance.name) else { continue };
            let id = status.container_id.as_deref().and_then(|id| id.split_once("://")).map(|(_, id)| id);
            if id != Some(&instance.id) {
                continue;
            }
            let record = self.record.container_mut(&instance.name);
            if !record.probed {
                record.ready = status.ready.then(|| instance.id.clone());
            }
            if status.started == Some(true) {
                record.started = Some(instance.id.clone());
            }
        }
    }

    /// Ends the back-offs of pulls and starts of containers that were given another image.
    fn forget_failures_of_old_images(&mut self, pod: &Pod) {
        for container in view::init_containers(pod).iter().chain(&view::spec(pod).containers) {
            let record = self.record.container_mut(&container.name);
            if record.image_name != container.image {
                record.image_name.clone_from(&container.image);
                (record.image, record.start_retry) = (None, None);
            }
        }
    }

    /// Admits or rejects a new pod.
    async fn admit(&mut self, pod: &Arc<Pod>, observed: &ObservedPod, now: Timestamp) {
        self.context.update_pod(pod);
        if self.record.admitted || self.record.failure.is_some() || view::is_terminal(pod) || view::is_deleted(pod) {
            return;
        }
        let is_new = observed.is_empty() && self.record.start_time.is_none();
        let selected = if is_new && self.record.shutdown.is_some() {
            // Unless it is rejected, it waits for the boot.
            let Some(rejection) = shutdown::rejection(pod) else { return };
            Err(rejection)
        } else if is_new && needs_node_object(pod) {
            Box::pin(check_node(&self.context, pod)).await
        } else {
            Ok(None)
        };
        // An earlier agent may have admitted it with less reserved.
        match selected.and_then(|node| self.context.admit(pod, !is_new, node.as_deref())) {
            Ok(()) => {
                self.record.admitted = true;
                self.record.start_time.get_or_insert(now);
            }
            Err(failure) => {
                tracing::info!(pod = %self.pod_ref, reason = failure.reason, "pod rejected");
                let message = failure.message.trim_start_matches("Pod was rejected: ").to_owned();
                self.context.record_event(&self.pod_ref, None, true, &failure.reason, message);
                self.record.start_time.get_or_insert(now);
                self.record.failure = Some(failure);
            }
        }
    }

    /// Ends a pod that was evicted.
    fn end_if_evicted(&mut self, pod: &Pod, observed: &ObservedPod) {
        let has_ended = self.record.failure.is_some() || view::is_terminal(pod) || view::is_deleted(pod);
        if has_ended && self.record.eviction.is_none() {
            return;
        }
        // The kill of an eviction looks like the kernel's in a container that was marked by an earlier one.
        if !has_ended
            && self.context.eviction(&self.pod_ref.uid).is_none()
            && let Some(eviction) = after_oom_kill(pod, observed, &self.record, self.context.allocatable.memory)
        {
            self.context.ran_out_of_memory.store(true, Ordering::Relaxed);
            self.context.evict(&self.pod_ref.uid, eviction);
        }
        let Some(eviction) = self.context.eviction(&self.pod_ref.uid) else { return };
        if self.record.failure.is_none() {
            let Failure { reason, message } = &eviction.failure;
            self.context.record_event(&self.pod_ref, None, true, reason, message.clone());
            self.record.failure = Some(eviction.failure.clone());
        }
        self.record.eviction = Some(eviction);
    }

    /// The pod with its allocated resources: those in its spec, unless a resize is pending.
    fn allocate(&mut self, pod: Arc<Pod>) -> Arc<Pod> {
        if !self.record.admitted || view::is_terminal(&pod) || view::is_deleted(&pod) {
            return pod;
        }
        let requested = resize::requested(&pod);
        let allocated = self.record.allocated.get_or_insert_with(|| resize::reported(&pod));
        if *allocated != requested {
            if let Err(pending) = self.context.check_resize(&pod) {
                if self.record.pending_resize.as_ref() != Some(&pending) {
                    let reason = if pending.reason == "Infeasible" { "ResizeInfeasible" } else { "ResizeDeferred" };
                    self.context.record_event(&self.pod_ref, None, true, reason, pending.message.clone());
                }
                self.record.pending_resize = Some(pending);
                return Arc::new(resize::with_allocation(&pod, allocated));
            }
            *allocated = requested;
            // The back-off of an earlier resize does not apply to this one.
            self.record.containers.values_mut().for_each(|container| container.resize_retry = None);
        }
        self.record.pending_resize = None;
        pod
    }

    fn write_status(&mut self, pod: &Arc<Pod>, observed: &ObservedPod, plan: &Plan, now: Timestamp) {
        for name in &plan.backing_off {
            let key = format!("{BACKOFF_EVENT}{name} {}", observed.latest(name).map_or(0, |it| it.attempt));
            if !self.handled.contains(&key) {
                self.handled.push(key);
                let PodRef { namespace, name: pod_name, uid } = &self.pod_ref;
                let message =
                    format!("Back-off restarting failed container {name} in pod {pod_name}_{namespace}({uid})");
                self.context.record_event(&self.pod_ref, Some(name), true, "BackOff", message);
            }
        }
        let hosts = self.context.addresses();
        let backing_off = &plan.backing_off;
        let reported = &*self.status_writer.with_newest_status(pod);
        let status =
            status(&StatusInput { pod: reported, observed, record: &self.record, backing_off, hosts: &hosts, now });
        // Not for a pod that ran before this agent started.
        if status["phase"] == "Running" && !std::mem::replace(&mut self.has_run, true) && view::phase(pod) != "Running"
        {
            POD_STARTS.observe((), self.received.elapsed());
        }
        if status["phase"].as_str().is_some_and(pod_phase::is_terminal) {
            self.context.release_resources(&self.pod_ref.uid);
        }
        self.context.set_previous_instances(&self.pod_ref.uid, previous_instances(&status));
        // Not before the pod was admitted or rejected, unless it is deleted before that and needs its final phase.
        let never_started = view::is_deleted(pod) && !view::is_terminal(pod);
        if self.record.admitted || self.record.failure.is_some() || !observed.is_empty() || never_started {
            self.status_writer.write(status, pod);
        }
    }

    fn record_probe(&mut self, result: ProbeResult) {
        let ProbeResult { container, id, kind, healthy, message } = result;
        if let Some(message) = message {
            self.context.record_event(
                &self.pod_ref,
                Some(&container),
                true,
                PodEventReason::Unhealthy.as_str(),
                message,
            );
        }
        let record = self.record.container_mut(&container);
        match (kind, healthy) {
            (_, None) | (ProbeKind::Liveness, Some(true)) => {}
            (ProbeKind::Readiness, Some(ready)) => (record.ready, record.probed) = (ready.then_some(id), true),
            (ProbeKind::Startup, Some(true)) => record.started = Some(id),
            // The status in the API may have shown meanwhile that it passed this probe under an earlier agent.
            (ProbeKind::Startup, Some(false)) if record.started.as_ref() == Some(&id) => {}
            (ProbeKind::Startup, Some(false)) => record.unhealthy = Some((id, StopReason::StartupProbe)),
            (ProbeKind::Liveness, Some(false)) => record.unhealthy = Some((id, StopReason::LivenessProbe)),
        }
    }

    /// Starts an action in a task of its own.
    fn start_action(&mut self, action: Action, pod: Option<&Arc<Pod>>, observed: &ObservedPod, now: Timestamp) {
        tracing::debug!(pod = %self.pod_ref, ?action, "starting pod action");
        let key = action.key();
        self.record.in_progress.insert(key.clone());
        let mut pre_stop = Arc::default();
        match &action {
            // A start that the failover lease refuses is no crash.
            Action::Start { .. } if self.context.begin_start(&self.pod_ref.uid).is_err() => {}
            // Nor is another attempt to get devices.
            Action::Start { container, .. }
                if self.record.container(container).is_some_and(|it| it.lacks_devices()) => {}
            Action::Start { container, attempt, .. } => {
                if let Some(last) = observed.latest(container)
                    && let Some(finished) = last.state.exit().and_then(|it| it.finished)
                {
                    let backoff = &mut self.record.container_mut(container).crash_backoff;
                    if pod.and_then(|pod| view::container(pod, container)).is_some_and(|it| image_changed(&it, last)) {
                        backoff.reset(now);
                    }
                    backoff.restarted(finished, attempt - 1.min(*attempt), now);
                }
            }
            Action::Stop(stop) => {
                self.record.container_mut(&stop.container).stopping.insert(stop.id.clone(), stop.clone());
                pre_stop = self.pre_stops.entry(stop.id.clone()).or_default().clone();
            }
            _ => {}
        }
        let needless = match (&action, pod) {
            (Action::PullImage { container, .. } | Action::Start { container, .. }, Some(pod)) => {
                let (desired, image) = (self.desired.clone(), view::image(pod, container));
                let replaced = until_image_is_needless(desired, container.clone(), image).boxed();
                futures::future::select(replaced, self.context.shutdown.begun().boxed()).map(drop).boxed()
            }
            _ => std::future::pending().boxed(),
        };
        let is_retry = self.record.volumes_retry.is_some();
        let executor = Executor {
            context: self.context.clone(),
            pod_ref: self.pod_ref.clone(),
            pod: pod.cloned(),
            address: self.record.address,
            ipv6: self.record.ipv6,
            stamp: stamp(now),
            volume_freshness: if is_retry { Freshness::Current } else { Freshness::Since(self.received) },
            image_needless: needless.shared(),
            pre_stop,
        };
        let final_status =
            matches!(action, Action::Finalize).then(|| self.status_writer.wait_until_written(FINAL_STATUS_DEADLINE));
        let finished = self.finished.clone();
        base::task::spawn(format!("{key} of {}", self.pod_ref), async move {
            if let Some(written) = final_status {
                written.await;
            }
            // Boxed, because the wrappers of a task hold several copies of its future.
            let outcome = Box::pin(executor.execute(action)).await;
            if let Outcome::Failed(reason) = &outcome {
                tracing::debug!(pod = %executor.pod_ref, key, reason, "pod action failed, retrying");
                // The action still counts as in progress, which delays the retry.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let _ = finished.send(Box::new(FinishedAction { key, outcome })).await;
        });
    }

    fn record_outcome(&mut self, action: FinishedAction) {
        self.record.in_progress.remove(&action.key);
        if !matches!(action.outcome, Outcome::VolumesReady | Outcome::VolumesFailed(_) | Outcome::ImageReady { .. }) {
            self.needed = self.context.runtime_cache.request_relist(&self.pod_ref.uid);
        }
        let now = base::clock::now();
        let record = &mut self.record;
        match action.outcome {
            Outcome::Completed | Outcome::Failed(_) => {}
            Outcome::VolumesReady => {
                record.volumes_ready = true;
                if record.volumes_retry.take().is_some() {
                    record.forget_failed_pulls();
                }
            }
            Outcome::VolumesFailed(message) => {
                let previous = record.volumes_retry.as_ref();
                let reason = PodEventReason::FailedMount.as_str();
                record.volumes_retry = Some(RetryState::after(previous, reason, message, now, RETRY_SECONDS));
            }
            Outcome::SandboxReady(address, ipv6) => {
                record.address = address.or(record.address);
                record.ipv6 = ipv6.or(record.ipv6);
                if record.sandbox_retry.take().is_some() {
                    record.forget_failed_pulls();
                }
            }
            Outcome::SandboxFailed(message) => {
                let previous = record.sandbox_retry.as_ref();
                let reason = PodEventReason::FailedCreatePodSandBox.as_str();
                record.sandbox_retry = Some(RetryState::after(previous, reason, message, now, RETRY_SECONDS));
            }
            Outcome::ImageReady { container, attempt, image, provided } => {
                record.container_mut(&container).image = Some(ImageState::Ready { attempt, image, provided });
            }
            Outcome::TagMoved { container } => record.container_mut(&container).image = None,
            Outcome::ImageFailed { container, reason, message, survey } => {
                if let Some(survey) = survey {
                    self.image_waits.begin(&self.context, &self.pod_ref, &container, survey);
                }
                let container = record.container_mut(&container);
                let previous = match &container.image {
                    Some(ImageState::Failed(retry)) => Some(retry),
                    _ => None,
                };
                let retry = RetryState::after(previous, reason, message, now, PULL_SECONDS);
                container.image = Some(ImageState::Failed(retry));
            }
            Outcome::Started { container } => record.container_mut(&container).start_retry = None,
            Outcome::PostStartFailed { container: name, id, message } => {
                let container = record.container_mut(&name);
                // A hook fails, too, when its container is stopped under it.
                if !container.stopping.contains_key(&id) {
                    let message = PostStartFailure { error: &message }.to_string();
                    let event = PodEventReason::FailedPostStartHook.as_str();
                    self.context.record_event(&self.pod_ref, Some(&name), true, event, message.clone());
                    let previous = container.start_retry.as_ref();
                    let reason = WaitingReason::PostStartHookError.as_str();
                    container.start_retry = Some(RetryState::after(previous, reason, message, now, RETRY_SECONDS));
                }
                container.unhealthy = Some((id, StopReason::PostStartHook));
            }
            Outcome::Resized { container, error } => {
                let container = record.container_mut(&container);
                // After a success too: if the runtime still reports other resources, the next resize comes after a
                // pause.
                let (previous, error) = (container.resize_retry.as_ref(), error.unwrap_or_default());
                container.resize_retry = Some(RetryState::after(previous, "Error", error, now, RETRY_SECONDS));
            }
            Outcome::ContainerFailed { container, reason, message } => {
                let container = record.container_mut(&container);
                // The name may be imported again before the next attempt.
                container.image.take_if(|image| is_imported(image));
                let previous = container.start_retry.as_ref();
                let bounds = if reason == LEASE_EXPIRED { LEASE_RETRY_SECONDS } else { RETRY_SECONDS };
                container.start_retry = Some(RetryState::after(previous, reason, message, now, bounds));
            }
            Outcome::CleanedUp => {
                record.cleaned_up = true;
                self.context.set_cleaned_up(&self.pod_ref.uid);
            }
            Outcome::Finalized => record.finalized = true,
        }
    }

    /// Reads the termination messages of ended instances, once each.
    async fn read_termination_messages(&mut self, pod: &Arc<Pod>, observed: &ObservedPod) {
        let ended = || observed.containers.iter().filter(|it| it.state.exit().is_some());
        for instance in ended() {
            if self.handled.contains(&instance.id) {
                continue;
            }
            let message = Box::pin(termination_message::read(&self.context, pod, instance)).await;
            if message == WITHHELD {
                if ended().any(|it| !self.handled.contains(&it.id) && !termination_message::is_end_reported(pod, it)) {
                    self.message_due.get_or_insert_with(|| Instant::now() + MESSAGE_DEADLINE);
                }
                return;
            }
            self.handled.push(instance.id.clone());
            if !message.is_empty() {
                let record = self.record.container_mut(&instance.name);
                record.termination_messages.insert(instance.id.clone(), message);
            }
        }
        self.message_due = None;
    }

    /// Removes instances that no longer exist from the record.
    fn remove_old_instances(&mut self, observed: &ObservedPod) {
        let exists = |id: &String| observed.containers.iter().any(|container| &container.id == id);
        for container in self.record.containers.values_mut() {
            container.stopping.retain(|id, _| exists(id));
            container.termination_messages.retain(|id, _| exists(id));
        }
        self.pre_stops.retain(|id, _| exists(id));
        self.handled.retain(|key| key.starts_with(BACKOFF_EVENT) || exists(key));
        let events = self.handled.iter().filter(|key| key.starts_with(BACKOFF_EVENT)).count();
        if events > BACKOFF_EVENTS_MAX {
            self.handled.retain(|key| !key.starts_with(BACKOFF_EVENT));
        }
    }

    /// Updates the files of mounted ConfigMaps, Secrets and tokens periodically, and at once when the pod changes.
    fn refresh_volumes(&mut self, pod: &Arc<Pod>) {
        if self.context.options.saves_requests {
            return;
        }
        let written = self.volumes_pod.get_or_insert_with(|| pod.clone());
        let changed = !Arc::ptr_eq(written, pod)
            && (written.metadata.labels != pod.metadata.labels
                || written.metadata.annotations != pod.metadata.annotations
                || written.spec != pod.spec);
        let due = changed || self.volumes_refreshed.elapsed() >= CONFIG_AGE;
        let runs = self.record.volumes_ready
            && !self.record.cleaned_up
            && self.record.failure.is_none()
            && !view::is_deleted(pod);
        let any = view::spec(pod).volumes.iter().flatten().any(volumes::is_refreshed);
        if !due || !runs || !any || view::is_terminal(pod) || self.record.in_progress.contains("volumes") {
            return;
        }
        self.volumes_refreshed = Instant::now();
        self.volumes_pod = Some(pod.clone());
        let (context, pod) = (self.context.clone(), pod.clone());
        let freshness = if changed { Freshness::CurrentOrLastKnown } else { Freshness::Recent };
        base::task::spawn(format!("volumes of {}", self.pod_ref), async move {
            if let Ok(lock) = FilesLock::acquire(&context, &pod).await {
                lock.update(&context, &pod, freshness).await;
            }
        });
    }
}

/// The time until a pod's volumes are due for a refresh, which syncs in between must not postpone. If the last refresh is
/// older than the interval, the pod has nothing to refresh at present, and waits for a whole interval.
fn until_next_refresh(since_refresh: Duration) -> Duration {
    CONFIG_AGE.checked_sub(since_refresh).unwrap_or(CONFIG_AGE)
}

fn is_imported(image: &ImageState) -> bool {
    matches!(image, ImageState::Ready { provided, .. } if matches!(provided.provenance, Provenance::Imported(_)))
}

/// Checks a pod's node affinity against the Node as it is now: a cached one may lack a label that was just added.
/// Returns the Node, if it could be read.
async fn check_node(context: &Context, pod: &Pod) -> Result<Option<Box<Node>>, Failure> {
    let call = client::Call::get(format!("/api/v1/nodes/{}", context.options.node)).deadline(AFFINITY_DEADLINE);
    let node = context.client.json(call).await.ok().and_then(|node| views::from_value::<Node>(node).ok());
    node.map(|node| check_affinity(pod, &node).map(|()| Box::new(node))).transpose()
}

/// Waits until a pod is deleted or has ended, or its container is to have another image: a pull may take an hour.
async fn until_image_is_needless(mut desired: watch::Receiver<DesiredPod>, container: String, image: String) {
    let needs = |pod: &Pod| !view::is_deleted(pod) && !view::is_terminal(pod) && view::image(pod, &container) == image;
    // An error means that the agent ends.
    let _ = desired.wait_for(|desired| desired.gone || !desired.pod.as_deref().is_some_and(needs)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_between_two_refreshes_does_not_postpone_the_second() {
        assert_eq!(until_next_refresh(Duration::ZERO), CONFIG_AGE);
        assert_eq!(until_next_refresh(CONFIG_AGE * 3 / 4), CONFIG_AGE / 4);
        assert_eq!(until_next_refresh(CONFIG_AGE * 2), CONFIG_AGE);
    }

    #[tokio::test]
    async fn start_slots_are_granted_in_fifo_order_and_a_deleted_pod_stops_waiting() {
        let permits = Arc::new(Semaphore::new(1));
        let pod = || watch::Sender::new(DesiredPod { pod: Some(Arc::default()), ..DesiredPod::default() });
        let (kept, deleted) = (pod(), pod());
        let acquire =
            |pod: &watch::Sender<DesiredPod>| Box::pin(acquire_start_permit(permits.clone(), pod.subscribe()));
        let first = acquire(&kept).await.unwrap();
        let (mut second, mut third, mut fourth) = (acquire(&kept), acquire(&kept), acquire(&deleted));
        for waiting in [&mut second, &mut third, &mut fourth] {
            assert!(waiting.now_or_never().is_none());
        }
        deleted.send_modify(|desired| desired.gone = true);
        assert!(fourth.await.is_none());
        drop(first);
        assert!((&mut third).now_or_never().is_none());
        assert!(second.await.is_some());
        assert!(third.await.is_some());
    }
}
