//! Jobs: run pods until enough have succeeded.
//!
//! Jobs that name another controller (`managedBy`) are ignored, except for their TTL.

mod backoff;
mod decide;
mod indexes;
mod policies;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use objects::lifecycle::{DeleteOptions, Propagation};
use objects::validation::names;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored, Term};

use crate::framework::controller_refs::{ControllerRefs, is_unfinished};
use crate::framework::owner_index::OwnerIndex;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{has_status, map_at};
use crate::framework::{finalizers, reads};
use crate::pods::{self, Phase, PodInfo, from_template, pods};
use crate::{Context, Error};
use backoff::{Backoff, finish_time};
use decide::{Failures, JobPod, NewPod, Plan};
use policies::FailureAction;

const COMPONENT: &str = "job-controller";
/// Keeps a pod until it is counted in the status of its Job.
const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// `managedBy` of Jobs that this controller manages.
const MANAGER: &str = "kubernetes.io/job-controller";
/// Annotation and label with the index of a pod of an indexed Job, and the environment variable that contains it.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The length to which a `generateName` is cut.
const GENERATED_PREFIX_MAX: usize = 58;
/// Annotations with the earlier failures of a pod's index: those that count, and those that a policy ignores.
const FAILURES: [&str; 2] =
    ["batch.kubernetes.io/job-index-failure-count", "batch.kubernetes.io/job-index-ignored-failure-count"];

const JOBS: ControllerRefs =
    ControllerRefs { owners: "jobs.batch", kind: "Job", managed: "pods", can_adopt: is_unfinished };

/// The uid and the back-off of each unfinished Job.
type Backoffs = HashMap<Key, (Box<str>, Backoff)>;

/// The controller.
pub(crate) struct Jobs {
    context: Context,
    owners: OwnerIndex,
    /// In memory, as upstream's are: the state does not show when a pod was deleted.
    backoffs: Mutex<Backoffs>,
}

impl Jobs {
    pub fn new(context: Context) -> Self {
        Self { context, owners: OwnerIndex::new(&JOBS), backoffs: Mutex::default() }
    }

    fn backoffs(&self) -> MutexGuard<'_, Backoffs> {
        self.backoffs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A Job's back-off. A new leader derives it from the counted pods that still exist.
    fn backoff(&self, job: &Stored, spec: &Value, pods: &[JobPod]) -> Backoff {
        let known = self.backoffs().get(&job.key).filter(|(uid, _)| *uid == job.meta().uid).map(|entry| entry.1);
        let counted = pods.iter().filter(|pod| !pod.tracked && !pod.deleting);
        let mut backoff = known.unwrap_or_else(|| decide::backoff_after(spec, Backoff::default(), counted));
        // A failure in the future would hide all later ones.
        backoff.last_failure.take_if(|time| objects::time::is_ahead(*time, base::clock::now()));
        backoff
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (store, state, now) = (&self.context.store, self.context.store.current(), base::clock::now());
        let Some(owner) = JOBS.read(&state, key)? else {
            self.backoffs().remove(key);
            return Ok(Requeue::Never);
        };
        let (stored, job) = (&owner.stored, &*owner.value);
        let spec = &job["spec"];
        if let Some(finished) = decide::finished(&job["status"]) {
            self.backoffs().remove(key);
            let finished = self.context.real_time().corrected(finished, now);
            return self.finished(&state, stored, decide::ttl_left(spec, finished, now), now).await;
        }
        if !matches!(spec["managedBy"].as_str(), None | Some(MANAGER)) {
            return Ok(Requeue::Never);
        }
        if JOBS.claim(store, &state, &owner).await? {
            return Ok(Requeue::Now);
        }
        let owned: Vec<(Arc<Stored>, JobPod)> = JOBS
            .owned(&state, stored)
            .map(|pod| Ok((Arc::clone(pod), read_pod(pod, spec)?)))
            .collect::<Result<_, Error>>()?;
        if self.track(stored, spec, &owned).await? || self.count(stored, job, &owned, now).await? {
            return Ok(Requeue::Now);
        }
        if stored.meta().deleting {
            return Ok(Requeue::Never);
        }
        let infos: Vec<JobPod> = owned.iter().map(|(_, info)| info.clone()).collect();
        let backoff = self.context.options.job_backoff.then(|| self.backoff(stored, spec, &infos));
        let timed_spec = self.with_real_deadline(job, now);
        let Plan { status, create, delete, wait, event } =
            decide::plan(&timed_spec, &job["status"], &infos, backoff, now);
        let is_ending = decide::outcome(&status).is_some();
        let mut draft = Draft::new();
        let changed = !has_status(job, &status) && draft.edit(stored, |value| value["status"] = status)?;
        draft.commit(store).await?;
        if let Some(event) = event.filter(|_| changed) {
            self.context.record(COMPONENT, stored, event);
        }
        if !create.is_empty() {
            let plain = pod_from_template(stored, spec)?;
            let limited = !spec["backoffLimitPerIndex"].is_null();
            let pods: Vec<Cow<'_, Value>> = create
                .iter()
                .map(|new| Cow::Owned(set_index(plain.clone(), &stored.key.name, *new, limited)))
                .collect();
            pods::create(&self.context, COMPONENT, stored, pods).await?;
        }
        // Unless the Job's outcome is certain, deleted pods are not counted as failed.
        let mutate: fn(&mut Value) = if is_ending { |_| {} } else { remove_finalizer };
        pods::delete(&self.context, COMPONENT, stored, &owned, &delete, mutate).await?;
        Ok(match wait {
            _ if !create.is_empty() || !delete.is_empty() => Requeue::Now,
            Some(seconds) => after(seconds),
            None => Requeue::Never,
        })
    }

    /// A Job's spec, with `activeDeadlineSeconds` changed by the jumps of the clock since its start.
    fn with_real_deadline<'a>(&self, job: &'a Value, now: Timestamp) -> Cow<'a, Value> {
        let mut spec = Cow::Borrowed(&job["spec"]);
        if let Some(seconds) = spec["activeDeadlineSeconds"].as_i64()
            && let Some(started) = job["status"]["startTime"].as_str().and_then(|text| text.parse().ok())
        {
            let jumped = self.context.real_time().corrected(started, now).duration_since(started).as_secs();
            if jumped != 0 {
                spec.to_mut()["activeDeadlineSeconds"] = json!(seconds.saturating_add(jumped));
            }
        }
        spec
    }

    /// Adds the tracking finalizer to adopted pods; returns whether there were any.
    async fn track(&self, job: &Stored, spec: &Value, owned: &[(Arc<Stored>, JobPod)]) -> Result<bool, Error> {
        let new = |(_, info): &&(Arc<Stored>, JobPod)| !info.tracked && !info.deleting && info.end(spec).is_none();
        let pods = owned.iter().filter(new).map(|(pod, _)| pod);
        let (mut draft, _) = edit_batch(pods, |value| finalizers::add(value, TRACKING_FINALIZER))?;
        if draft.is_empty() {
            return Ok(false);
        }
        draft.require_exists(job);
        draft.commit(&self.context.store).await?;
        Ok(true)
    }

    /// Counts terminated pods and removes their tracking finalizer in the same transaction; returns whether there were
    /// any.
    async fn count(
        &self,
        stored: &Stored,
        job: &Value,
        owned: &[(Arc<Stored>, JobPod)],
        now: Timestamp,
    ) -> Result<bool, Error> {
        let (spec, status) = (&job["spec"], &job["status"]);
        let infos: Vec<JobPod> = owned.iter().map(|(_, info)| info.clone()).collect();
        // Failed pods keep their finalizer until they are replaced, unless the Job or its namespace is being deleted.
        let namespace = Key::new("namespaces", "", &stored.key.namespace);
        let ending = |object: &Stored| object.meta().deleting;
        let is_last = ending(stored) || self.context.store.current().get(&namespace).is_some_and(|it| ending(it));
        let kept = if is_last { BTreeMap::new() } else { decide::pending_replacement(spec, status, &infos) };
        let kept: HashSet<&str> = kept.into_values().map(|info| &*info.name).collect();
        // A Job that is over does not wait for the phase of its deleted pods.
        let is_over = ending(stored) || decide::outcome(status).is_some();
        let has_ended = |info: &JobPod| info.end(spec).is_some() || (is_over && info.deleting);
        let due = |info: &JobPod| info.tracked && has_ended(info) && !kept.contains(&*info.name);
        let ended = || owned.iter().filter(|(_, info)| due(info));
        let (mut draft, count) = edit_batch(ended().map(|(pod, _)| pod), remove_finalizer)?;
        if count == 0 {
            return Ok(false);
        }
        let counted = decide::counted(spec, status, ended().take(count).map(|(_, info)| info), now);
        draft.edit(stored, |value| value["status"] = counted)?;
        draft.commit(&self.context.store).await?;
        let before = self.backoff(stored, spec, &infos);
        let backoff = decide::backoff_after(spec, before, ended().take(count).map(|(_, info)| info));
        self.backoffs().insert(stored.key.clone(), (stored.meta().uid.clone(), backoff));
        Ok(true)
    }

    /// Releases the pods of a finished Job, and deletes the Job when its TTL is over.
    async fn finished(&self, state: &State, job: &Stored, left: Option<i64>, now: Timestamp) -> Result<Requeue, Error> {
        let (mut draft, _) = edit_batch(JOBS.owned(state, job).filter(|pod| is_tracked(pod)), remove_finalizer)?;
        if !draft.is_empty() {
            draft.commit(&self.context.store).await?;
            return Ok(Requeue::Now);
        }
        match left {
            Some(0) if !job.meta().deleting => {
                let how = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
                draft.delete(job, &how, now)?;
                draft.commit(&self.context.store).await?;
                Ok(Requeue::Never)
            }
            Some(seconds) if seconds > 0 => Ok(after(seconds)),
            _ => Ok(Requeue::Never),
        }
    }

    /// Removes the tracking finalizer from a pod whose Job is gone.
    async fn release_orphan(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if let Some(pod) = state.get(key).filter(|pod| is_tracked(pod) && is_orphan(&state, pod)) {
            let mut draft = Draft::new();
            draft.edit(pod, remove_finalizer)?;
            draft.commit(&self.context.store).await?;
        }
        Ok(Requeue::Never)
    }
}

/// A draft that edits as many of the pods as fit into one transaction with their Job, and their number.
fn edit_batch<'a>(
    pods: impl Iterator<Item = &'a Arc<Stored>>,
    mutate: fn(&mut Value),
) -> Result<(Draft, usize), Error> {
    let (mut draft, mut count) = (Draft::new(), 0);
    for pod in pods {
        if count == pods::BATCH_PODS_MAX || draft.is_full() {
            break;
        }
        draft.edit(pod, mutate)?;
        count += 1;
    }
    Ok((draft, count))
}

/// A pod of the Job's template, with the tracking finalizer.
fn pod_from_template(job: &Stored, spec: &Value) -> Result<Value, Error> {
    let mut pod = from_template(job, &spec["template"])?;
    finalizers::add(&mut pod, TRACKING_FINALIZER);
    Ok(pod)
}

/// Adds its index to a pod of an indexed Job and, where the failures of each index are `limited`, the number of earlier
/// ones.
fn set_index(mut pod: Value, job: &str, new: NewPod, limited: bool) -> Value {
    let Some(index) = new.index else { return pod };
    let suffix = format!("-{index}-");
    let length = GENERATED_PREFIX_MAX - suffix.len();
    pod["metadata"]["generateName"] = json!(format!("{job:.length$}{suffix}"));
    for part in ["annotations", "labels"] {
        map_at(map_at(&mut pod, "metadata"), part)[INDEX] = json!(index.to_string());
    }
    let Failures { counted, ignored } = new.before;
    for (name, failures) in FAILURES.into_iter().zip([Some(counted), Some(ignored).filter(|number| *number > 0)]) {
        if let Some(failures) = failures.filter(|_| limited) {
            map_at(map_at(&mut pod, "metadata"), "annotations")[name] = json!(failures.to_string());
        }
    }
    let hostname = format!("{job}-{index}");
    // Jobs of earlier releases may have names that are no host names.
    if names::dns_label(&hostname).is_empty() {
        pod["spec"]["hostname"] = json!(hostname);
    }
    let variable = json!({"name": INDEX_VARIABLE, "valueFrom":
        {"fieldRef": {"apiVersion": "v1", "fieldPath": format!("metadata.labels['{INDEX}']")}}});
    for part in ["initContainers", "containers"] {
        for container in pod["spec"][part].as_array_mut().into_iter().flatten() {
            match container["env"].as_array_mut() {
                Some(env) if env.iter().any(|known| known["name"] == INDEX_VARIABLE) => {}
                Some(env) => env.push(variable.clone()),
                None => container["env"] = json!([variable]),
            }
        }
    }
    pod
}

fn after(seconds: i64) -> Requeue {
    Requeue::After(Duration::from_secs(seconds.max(1).unsigned_abs()))
}

fn is_tracked(pod: &Stored) -> bool {
    pod.meta().finalizers.iter().any(|one| &**one == TRACKING_FINALIZER)
}

/// Whether the Job of a pod no longer exists.
fn is_orphan(state: &State, pod: &Stored) -> bool {
    let owner = pod.meta().controller();
    let job = JOBS.controller_key(pod).and_then(|key| state.get(&key));
    job.is_none_or(|job| owner.is_none_or(|owner| owner.uid != job.meta().uid))
}

/// Removes the tracking finalizer.
fn remove_finalizer(pod: &mut Value) {
    finalizers::remove(pod, TRACKING_FINALIZER);
}

/// What a Job reads of a pod besides [`PodInfo`]; kept with each revision of the pod.
#[derive(Clone, Copy)]
struct Attempt {
    /// When it ended, if it is terminated or deleted.
    finished: Option<Timestamp>,
    restarts: i64,
    before: Failures,
}

impl Attempt {
    fn of(pod: &Pod) -> Self {
        let lists = pod.status.iter().flat_map(|status| [&status.container_statuses, &status.init_container_statuses]);
        let containers = lists.flatten().flatten();
        let annotations = pod.metadata.annotations.as_ref();
        // Anything but a number counts as zero.
        let failures = |name: &str| annotations.and_then(|all| all.get(name)?.parse::<u32>().ok()).map_or(0, i64::from);
        Self {
            finished: finish_time(pod),
            restarts: containers.map(|one| i64::from(one.restart_count)).sum(),
            before: Failures { counted: failures(FAILURES[0]), ignored: failures(FAILURES[1]) },
        }
    }
}

/// Reads a pod of a Job that has this spec.
fn read_pod(stored: &Stored, spec: &Value) -> Result<JobPod, Error> {
    let (info, policy) = (PodInfo::of(stored)?, &spec["podFailurePolicy"]);
    let Attempt { finished, restarts, before } = reads::summary(stored, |pod| Ok(Attempt::of(&pod.decode()?)))?;
    let may_have_failed = info.phase == Phase::Failed || info.terminating;
    let action = if may_have_failed && !policy.is_null() {
        policies::failure_action(policy, &*stored.typed::<Pod>()?)
    } else {
        FailureAction::Count
    };
    Ok(JobPod {
        at: finished.filter(|_| info.phase.is_terminal() || info.terminating).unwrap_or(info.created),
        restarts,
        name: info.name,
        phase: info.phase,
        deleting: info.terminating,
        tracked: is_tracked(stored),
        ready: info.ready_since.is_some(),
        index: stored.meta().label(INDEX).and_then(|index| index.parse().ok()),
        before,
        action,
    })
}

impl Controller for Jobs {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        self.owners.watched_with_pods()
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let mut keys = self.owners.all_keys(state);
        keys.extend(keys_of(state.list(&pods()).filter(|pod| is_tracked(pod) && is_orphan(state, pod))));
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let (key, mut keys) = (event.key(), self.owners.keys_for_event(event));
        if key.resource.as_str() == JOBS.managed {
            if is_tracked(&event.current) && is_orphan(state, &event.current) {
                keys.push(key.clone());
            }
        } else if event.kind == EventKind::Deleted && key.resource.as_str() == JOBS.owners {
            let orphans = state.find(&pods(), &key.namespace, Term::Owner(&event.current.meta().uid));
            keys.extend(keys_of(orphans.filter(|pod| is_tracked(pod))));
        }
        keys
    }

    fn concurrency(&self) -> usize {
        8
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        if key.resource.as_str() == JOBS.managed {
            return self.release_orphan(key).boxed();
        }
        self.owners.track(key, self.reconcile(key).boxed()).boxed()
    }
}
