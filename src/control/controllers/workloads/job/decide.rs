//! The next step of a Job: pods to create and to delete, and the status. Pure.
//!
//! Follows upstream's `controller/job/job_controller.go`. A terminated pod is counted in the transaction that removes
//! its finalizer, so that each counts once and `uncountedTerminatedPods` in the status is always empty.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use objects::{CompactSort, conditions, time};
use serde_json::{Value, json};

use super::backoff::Backoff;
use super::indexes;
use super::policies::{self, FailureAction};
use crate::EventText;
use crate::pods::{BURST_REPLICAS, Phase};

/// A pod of the Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobPod {
    pub name: String,
    pub phase: Phase,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Whether it has the tracking finalizer: it is to be counted when it terminates.
    pub tracked: bool,
    pub ready: bool,
    /// When it terminated or was deleted, or else was created.
    pub at: Timestamp,
    /// Restarts of all its containers.
    pub restarts: i64,
    /// Its index, in an indexed Job.
    pub index: Option<i64>,
    /// Earlier failures of its index, in a Job with `backoffLimitPerIndex`.
    pub before: Failures,
    /// What its failure means for the Job.
    pub action: FailureAction,
}

/// Failures of an index: those that count, and those that a policy ignores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Failures {
    pub counted: i64,
    pub ignored: i64,
}

/// How a pod has terminated, as its Job counts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Succeeded,
    Failed,
}

impl JobPod {
    /// How the pod has terminated; `None` while it has not. One that is being deleted counts as failed, unless the Job
    /// waits for its phase (`podReplacementPolicy`).
    pub fn end(&self, spec: &Value) -> Option<End> {
        match self.phase {
            Phase::Succeeded => Some(End::Succeeded),
            Phase::Failed => Some(End::Failed),
            _ if self.deleting && spec["podReplacementPolicy"] != "Failed" => Some(End::Failed),
            _ => None,
        }
    }

    fn is_terminal(&self) -> bool {
        self.phase.is_terminal()
    }

    fn is_active(&self) -> bool {
        !self.is_terminal() && !self.deleting
    }

    /// Whether its failure is the last one that its index may have.
    fn ends_index(&self, spec: &Value) -> bool {
        let Some(limit) = spec["backoffLimitPerIndex"].as_i64() else { return false };
        match self.action {
            FailureAction::FailIndex => true,
            FailureAction::Ignore => false,
            FailureAction::Count | FailureAction::FailJob(_) => self.before.counted >= limit,
        }
    }

    /// Failures of its index, including its own.
    fn failures(&self) -> Failures {
        let Failures { counted, ignored } = self.before;
        match self.action {
            FailureAction::Ignore => Failures { counted, ignored: ignored.saturating_add(1) },
            _ => Failures { counted: counted.saturating_add(1), ignored },
        }
    }

    /// Seconds until this failed pod is replaced, by the failures of its index.
    fn pause(&self, now: Timestamp) -> i64 {
        let Failures { counted, ignored } = self.failures();
        Backoff { failures: counted.saturating_add(ignored), last_failure: Some(self.at) }.seconds_left(now)
    }
}

/// A pod to create.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct NewPod {
    /// Its index, in an indexed Job.
    pub index: Option<i64>,
    /// Earlier failures of its index.
    pub before: Failures,
}

/// The next step.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// The status to write.
    pub status: Value,
    /// Pods to create.
    pub create: Vec<NewPod>,
    /// Names of pods to delete.
    pub delete: Vec<String>,
    /// Seconds until the next sync that a rule about time needs.
    pub wait: Option<i64>,
    pub event: Option<EventText>,
}

/// When the Job finished; `None` while it has not.
pub(super) fn finished(status: &Value) -> Option<Timestamp> {
    let mut conditions = status["conditions"].as_array()?.iter();
    let end =
        conditions.find(|one| (one["type"] == "Complete" || one["type"] == "Failed") && one["status"] == "True")?;
    Some(at(&end["lastTransitionTime"]).unwrap_or(Timestamp::UNIX_EPOCH))
}

/// Seconds until a finished Job is deleted by its `ttlSecondsAfterFinished`: zero when it is due, `None` without a TTL.
pub(super) fn ttl_left(spec: &Value, finished: Timestamp, now: Timestamp) -> Option<i64> {
    let ttl = spec["ttlSecondsAfterFinished"].as_i64()?;
    Some(finished.as_second().saturating_add(ttl).saturating_sub(now.as_second()).max(0))
}

/// Failed pods, by index, that are counted only once their replacement exists: it takes over the number of failures
/// from them.
pub(super) fn pending_replacement<'a>(spec: &Value, status: &Value, pods: &'a [JobPod]) -> BTreeMap<i64, &'a JobPod> {
    let mut kept: BTreeMap<i64, &JobPod> = BTreeMap::new();
    if spec["backoffLimitPerIndex"].is_null() || outcome(status).is_some() {
        return kept;
    }
    let mut done = completed(spec, status);
    done.extend(failed(spec, status));
    done.extend(pods.iter().filter(|pod| pod.is_active() || pod.phase == Phase::Succeeded).filter_map(|pod| pod.index));
    done.extend(pods.iter().filter(|pod| has_failed(pod, spec) && pod.ends_index(spec)).filter_map(|pod| pod.index));
    let age = |pod: &JobPod| (pod.before.counted.saturating_add(pod.before.ignored), pod.at);
    // A failure that ends the whole Job is counted at once.
    let replaced =
        |pod: &&JobPod| pod.tracked && has_failed(pod, spec) && !matches!(pod.action, FailureAction::FailJob(_));
    for pod in pods.iter().filter(replaced) {
        if let Some(index) = pod.index.filter(|index| (0..completions(spec)).contains(index) && !done.contains(index))
            && kept.get(&index).is_none_or(|known| age(known) <= age(pod))
        {
            kept.insert(index, pod);
        }
    }
    kept
}

fn has_failed(pod: &JobPod, spec: &Value) -> bool {
    pod.end(spec) == Some(End::Failed)
}

/// The status after these terminated pods are counted. An index that has succeeded counts once.
pub(super) fn counted<'a>(
    spec: &Value,
    status: &Value,
    ended: impl IntoIterator<Item = &'a JobPod>,
    now: Timestamp,
) -> Value {
    let mut status = if status.is_object() { status.clone() } else { json!({}) };
    let (indexed, limit) = (is_indexed(spec), completions(spec));
    let decided = outcome(&status);
    let (mut completed, mut lost) = (completed(spec, &status), failed(spec, &status));
    let (mut succeeded, mut failures) = (number(&status, "succeeded"), number(&status, "failed"));
    for pod in ended {
        let index = pod.index.filter(|index| (0..limit).contains(index));
        match pod.end(spec) {
            // Pods of an indexed Job without a valid index do not count.
            _ if indexed && index.is_none() => {}
            Some(End::Succeeded) => {
                succeeded += 1;
                completed.extend(index);
            }
            // A pod that is stopped because the outcome is certain fails only with its Job, and never fails its index.
            _ if decided.is_some() && !pod.is_terminal() => {
                failures += i64::from(decided == Some("FailureTarget") && pod.action != FailureAction::Ignore);
            }
            Some(End::Failed) if pod.action == FailureAction::Ignore => {}
            Some(End::Failed) => {
                failures += 1;
                lost.extend(index.filter(|_| pod.ends_index(spec)));
                if let FailureAction::FailJob(why) = &pod.action
                    && outcome(&status).is_none()
                {
                    set(&mut status, "FailureTarget", true, "PodFailurePolicy", why, now);
                }
            }
            None => {}
        }
    }
    put(&mut status, "failed", failures);
    if indexed {
        succeeded = count(completed.len());
        let text = indexes::print(&completed);
        match status.as_object_mut() {
            Some(map) if text.is_empty() => drop(map.remove("completedIndexes")),
            Some(map) => drop(map.insert("completedIndexes".into(), json!(text))),
            None => {}
        }
    }
    if !spec["backoffLimitPerIndex"].is_null() {
        status["failedIndexes"] = json!(indexes::print(&lost));
    }
    put(&mut status, "succeeded", succeeded);
    status
}

fn is_indexed(spec: &Value) -> bool {
    spec["completionMode"] == "Indexed"
}

fn completions(spec: &Value) -> i64 {
    spec["completions"].as_i64().unwrap_or(0)
}

/// The indexes that have succeeded.
fn completed(spec: &Value, status: &Value) -> BTreeSet<i64> {
    indexes::parse(status["completedIndexes"].as_str().unwrap_or(""), completions(spec))
}

/// The indexes that have failed for good.
fn failed(spec: &Value, status: &Value) -> BTreeSet<i64> {
    indexes::parse(status["failedIndexes"].as_str().unwrap_or(""), completions(spec))
}

/// The next step of a Job that is not finished, and whose terminated pods are counted except for
/// [`pending_replacement`]. Without a `backoff` no pod is delayed, not even by the failures of its index.
pub(super) fn plan(spec: &Value, old: &Value, pods: &[JobPod], backoff: Option<Backoff>, now: Timestamp) -> Plan {
    let mut status = counted(spec, old, [], now);
    let active: Vec<&JobPod> = pods.iter().filter(|pod| pod.is_active()).collect();
    let terminating = pods.iter().filter(|pod| pod.deleting && !pod.is_terminal()).count();
    put(&mut status, "active", count(active.len()));
    status["ready"] = json!(active.iter().filter(|pod| pod.ready).count());
    status["terminating"] = json!(terminating);
    status["uncountedTerminatedPods"] = json!({});
    if status["startTime"].is_null() && spec["suspend"] != true {
        status["startTime"] = json!(time::format(now));
    }
    let waiting = pending_replacement(spec, &status, pods)
        .into_values()
        .filter(|pod| pod.action != FailureAction::Ignore)
        .count();
    let mut plan = Plan { status, ..Plan::default() };
    if outcome(&plan.status).is_none()
        && let Some((kind, reason, message)) = certain_outcome(spec, &plan.status, &active, waiting, now)
    {
        set(&mut plan.status, kind, true, reason, &message, now);
    }
    if let Some(kind) = outcome(&plan.status) {
        // Failed pods that were to be replaced are counted first.
        let left = pods.iter().filter(|pod| pod.tracked && pod.end(spec).is_some()).count();
        plan.end(kind, &active, terminating + left, now);
    } else if spec["suspend"] == true {
        plan.suspend(spec, &active, now);
    } else {
        plan.run(spec, pods, &active, terminating, backoff, now);
    }
    plan
}

impl Plan {
    fn record(&mut self, warning: bool, reason: &str, message: &str) {
        self.event = Some(EventText::new(warning, reason, message));
    }

    /// Deletes the active pods of a Job whose outcome is certain, and finishes it once the last one is gone.
    fn end(&mut self, kind: &str, active: &[&JobPod], leaving: usize, now: Timestamp) {
        self.delete = active.iter().take(BURST_REPLICAS).map(|pod| pod.name.clone()).collect();
        if !active.is_empty() || leaving > 0 {
            return;
        }
        let [reason, message] =
            ["reason", "message"].map(|field| conditions::field(&self.status, kind, field).to_owned());
        if kind == "FailureTarget" {
            set(&mut self.status, "Failed", true, &reason, &message, now);
            self.record(true, &reason, &message);
        } else {
            set(&mut self.status, "Complete", true, &reason, &message, now);
            self.status["completionTime"] = json!(time::format(now));
            self.record(false, "Completed", "Job completed");
        }
    }

    fn suspend(&mut self, spec: &Value, active: &[&JobPod], now: Timestamp) {
        self.delete = active.iter().take(BURST_REPLICAS).map(|pod| pod.name.clone()).collect();
        // A work queue with a success is complete without these pods, and keeps its start time.
        if spec["completions"].is_null() && number(&self.status, "succeeded") > 0 {
            return;
        }
        if !conditions::is_true(&self.status, "Suspended") {
            set(&mut self.status, "Suspended", true, "JobSuspended", "Job suspended", now);
            self.record(false, "Suspended", "Job suspended");
        }
        // `activeDeadlineSeconds` is reset when the Job is resumed.
        if let Some(map) = self.status.as_object_mut() {
            map.remove("startTime");
        }
    }

    fn run(
        &mut self,
        spec: &Value,
        pods: &[JobPod],
        active: &[&JobPod],
        terminating: usize,
        backoff: Option<Backoff>,
        now: Timestamp,
    ) {
        if conditions::is_true(&self.status, "Suspended") {
            set(&mut self.status, "Suspended", false, "JobResumed", "Job resumed", now);
            self.record(false, "Resumed", "Job resumed");
        }
        let deadline = spec["activeDeadlineSeconds"].as_i64();
        let started = at(&self.status["startTime"]).unwrap_or(now);
        self.wait = deadline.map(|seconds| seconds.saturating_sub(now.as_second() - started.as_second()).max(1));
        let wanted = usize::try_from(wanted(spec, &self.status, active.len())).unwrap_or(0);
        let mut done = completed(spec, &self.status);
        let mut held: BTreeSet<i64> = BTreeSet::new();
        // One pod of each index stays, and none of an index that has succeeded or does not exist.
        let needed = |held: &mut BTreeSet<i64>, pod: &JobPod| match pod.index {
            Some(index) => (0..completions(spec)).contains(&index) && !done.contains(&index) && held.insert(index),
            None => false,
        };
        let (mut keep, stray): (Vec<&JobPod>, Vec<&JobPod>) =
            active.iter().copied().partition(|pod| !is_indexed(spec) || needed(&mut held, pod));
        self.delete = stray.iter().take(BURST_REPLICAS).map(|pod| pod.name.clone()).collect();
        if keep.len() > wanted {
            // Surplus pods: those that have progressed least, then those with the highest indexes.
            keep.compact_sort_by_key(|pod| (pod.ready, pod.phase, Reverse((pod.restarts, pod.index, pod.at))));
            self.delete.extend(keep.iter().take((keep.len() - wanted).min(BURST_REPLICAS)).map(|pod| pod.name.clone()));
            return;
        }
        let waits = spec["podReplacementPolicy"] == "Failed";
        if waits {
            held.extend(pods.iter().filter(|pod| pod.deleting && !pod.is_terminal()).filter_map(|pod| pod.index));
        }
        let leaving = if waits { terminating } else { 0 };
        let missing = wanted.saturating_sub(keep.len()).saturating_sub(leaving).min(BURST_REPLICAS);
        done.extend(held);
        done.extend(failed(spec, &self.status));
        let free = (0..completions(spec)).filter(|index| !done.contains(index)).take(missing);
        if !spec["backoffLimitPerIndex"].is_null() {
            // Each index has a back-off of its own.
            let kept = pending_replacement(spec, &self.status, pods);
            for index in free {
                let last = kept.get(&index);
                match last.filter(|_| backoff.is_some()).map_or(0, |last| last.pause(now)) {
                    0 => {
                        let before = last.map(|last| last.failures()).unwrap_or_default();
                        self.create.push(NewPod { index: Some(index), before });
                    }
                    seconds => self.sync_in(seconds),
                }
            }
            return;
        }
        match backoff.map_or(0, |backoff| backoff.seconds_left(now)) {
            0 if is_indexed(spec) => {
                self.create = free.map(|index| NewPod { index: Some(index), ..NewPod::default() }).collect();
            }
            0 => self.create = vec![NewPod::default(); missing],
            seconds if missing > 0 => self.sync_in(seconds),
            _ => {}
        }
    }

    fn sync_in(&mut self, seconds: i64) {
        self.wait = Some(self.wait.map_or(seconds, |wait| wait.min(seconds)));
    }
}

const BACKOFF: &str = "Job has reached the specified backoff limit";
const DEADLINE: &str = "Job was active longer than specified deadline";

/// The condition, reason and message of the outcome, if it is certain by now. `waiting` failures are not in the status
/// yet.
fn certain_outcome(
    spec: &Value,
    status: &Value,
    active: &[&JobPod],
    waiting: usize,
    now: Timestamp,
) -> Option<(&'static str, &'static str, String)> {
    let fails = |reason, message: &str| Some(("FailureTarget", reason, message.to_owned()));
    let limit = spec["backoffLimit"].as_i64().unwrap_or(6);
    let restarts: i64 = active.iter().map(|pod| pod.restarts).sum();
    // Restarts of containers count as failures where pods restart them.
    let restarted = spec["template"]["spec"]["restartPolicy"] == "OnFailure" && restarts > 0 && restarts >= limit;
    if number(status, "failed").saturating_add(count(waiting)) > limit || restarted {
        return fails("BackoffLimitExceeded", BACKOFF);
    }
    if let (Some(seconds), Some(started)) = (spec["activeDeadlineSeconds"].as_i64(), at(&status["startTime"]))
        && spec["suspend"] != true
        && now.as_second() - started.as_second() >= seconds
    {
        return fails("DeadlineExceeded", DEADLINE);
    }
    let (lost, succeeded) = (count(failed(spec, status).len()), number(status, "succeeded"));
    if spec["maxFailedIndexes"].as_i64().is_some_and(|most| lost > most) {
        let why = "Job has exceeded the specified maximal number of failed indexes";
        return fails("MaxFailedIndexesExceeded", why);
    }
    if lost > 0 && lost.saturating_add(succeeded) >= completions(spec) {
        return fails("FailedIndexes", "Job has failed indexes");
    }
    if let Some(why) =
        policies::matched_success_rule(&spec["successPolicy"], completions(spec), &completed(spec, status))
    {
        return Some(("SuccessCriteriaMet", "SuccessPolicy", why));
    }
    let reached = match spec["completions"].as_i64() {
        Some(completions) => succeeded >= completions,
        None => succeeded > 0 && active.is_empty(),
    };
    let met = "Reached expected number of succeeded pods";
    reached.then(|| ("SuccessCriteriaMet", "CompletionsReached", met.to_owned()))
}

/// The true condition that announces the outcome, once it is certain.
pub(super) fn outcome(status: &Value) -> Option<&'static str> {
    ["FailureTarget", "SuccessCriteriaMet"].into_iter().find(|kind| conditions::is_true(status, kind))
}

/// How many pods should be active.
fn wanted(spec: &Value, status: &Value, active: usize) -> i64 {
    let parallelism = spec["parallelism"].as_i64().unwrap_or(1);
    let succeeded = number(status, "succeeded");
    match spec["completions"].as_i64() {
        Some(completions) => (completions - succeeded).min(parallelism),
        // Pods that share a work queue: once one has succeeded, no other is created or stopped.
        None if succeeded > 0 => count(active),
        None => parallelism,
    }
    .max(0)
}

/// The back-off after these pods are counted. A success resets it, and a failure that a policy ignores prolongs it too.
pub(super) fn backoff_after<'a>(spec: &Value, before: Backoff, pods: impl IntoIterator<Item = &'a JobPod>) -> Backoff {
    let mut ends: Vec<(Timestamp, bool)> =
        pods.into_iter().filter_map(|pod| Some((pod.at, pod.end(spec)? == End::Succeeded))).collect();
    ends.sort_unstable();
    ends.into_iter().fold(before, |backoff, (at, has_succeeded)| {
        if has_succeeded {
            Backoff::default()
        } else {
            Backoff { failures: backoff.failures + 1, last_failure: backoff.last_failure.max(Some(at)) }
        }
    })
}

fn set(status: &mut Value, kind: &str, is: bool, reason: &str, message: &str, now: Timestamp) {
    let condition = json!({"type": kind, "status": if is { "True" } else { "False" }, "reason": reason,
        "message": message, "lastProbeTime": time::format(now)});
    conditions::set(status, condition, now);
}

/// Sets a counter, or removes it when it is zero, as upstream does.
fn put(status: &mut Value, field: &str, number: i64) {
    if let Some(map) = status.as_object_mut() {
        match number {
            0 => drop(map.remove(field)),
            _ => drop(map.insert(field.into(), json!(number))),
        }
    }
}

fn number(status: &Value, field: &str) -> i64 {
    status[field].as_i64().unwrap_or(0)
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn at(value: &Value) -> Option<Timestamp> {
    value.as_str().and_then(|text| time::parse(text).ok())
}
