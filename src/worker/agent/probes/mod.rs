//! Startup, readiness and liveness probes: each runs in a task of its own, which counts successes and failures and
//! reports to the pod's worker. Lifecycle hooks use the same actions.

mod exec;
mod grpc;
mod http_get;
mod target;

pub(crate) use exec::exec_hook;
pub(crate) use http_get::http_hook;
pub(crate) use target::Target;

use crate::context::Context;
use crate::instruments::{PROBES, ProbeSeries};
use crate::pod::record::PodRecord;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, Probe, TCPSocketAction};
use messages::probes::{HttpStatus, ProbeFailure, ProbeKind, ProbeTimeout};
use pods::observed::ObservedPod;
use pods::view;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use target::{CheckError, USER_AGENT, port_number};
use tokio::sync::mpsc;

/// The result of a probe, sent after each failure and when the container becomes healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    pub container: String,
    /// The id of the container's instance.
    pub id: String,
    pub kind: ProbeKind,
    /// `None` after a failure below the threshold, and when the probe could not be run.
    pub healthy: Option<bool>,
    /// The message of the `Unhealthy` event; `None` after a success.
    pub message: Option<String>,
}

/// A probe that is to run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WantedProbe<'a> {
    pub container: &'a Container,
    pub instance: &'a runtime::Container,
    pub kind: ProbeKind,
}

/// The probes that are to run: the startup probe until it succeeds, then the others. A container that is being stopped
/// keeps only its readiness probe, by which it says whether it still serves.
pub(crate) fn wanted_probes<'a>(
    pod: &'a Pod,
    observed: &'a ObservedPod,
    record: &PodRecord,
    terminating: bool,
) -> Vec<WantedProbe<'a>> {
    let mut wanted = Vec::new();
    let sidecars = view::init_containers(pod).iter().filter(|it| view::is_sidecar(it));
    for container in view::spec(pod).containers.iter().chain(sidecars) {
        let Some(instance) = observed.latest(&container.name) else { continue };
        if !instance.state.is_running() || record.awaits_post_start(container, instance) {
            continue;
        }
        let started = container.startup_probe.is_none()
            || record.container(&container.name).and_then(|it| it.started.as_ref()) == Some(&instance.id);
        let stopping = terminating || record.unhealthy(instance).or(record.stop_reason(instance)).is_some();
        let kinds: &[ProbeKind] = match (started, stopping) {
            (true, false) => &[ProbeKind::Readiness, ProbeKind::Liveness],
            (true, true) => &[ProbeKind::Readiness],
            (false, false) => &[ProbeKind::Startup],
            (false, true) => &[],
        };
        let defined = kinds.iter().filter(|kind| probe_of(container, **kind).is_some());
        wanted.extend(defined.map(|kind| WantedProbe { container, instance, kind: *kind }));
    }
    wanted
}

/// The running probes of one pod, which end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    running: HashMap<(String, ProbeKind), tokio::task::JoinHandle<()>>,
    /// When this agent began to look after the pod.
    since: Option<tokio::time::Instant>,
}

impl Probes {
    /// Starts and ends probes until exactly the wanted ones run.
    pub fn update(
        &mut self,
        context: &Arc<Context>,
        pod: &Arc<Pod>,
        wanted: &[WantedProbe<'_>],
        results: &mpsc::Sender<Box<ProbeResult>>,
    ) {
        let known_for = self.since.get_or_insert_with(tokio::time::Instant::now).elapsed();
        self.running.retain(|(id, kind), task| {
            let stays = wanted.iter().any(|it| it.instance.id == *id && it.kind == *kind);
            if !stays {
                task.abort();
            }
            stays
        });
        for &WantedProbe { container, instance, kind } in wanted {
            let key = (instance.id.clone(), kind);
            let Some(probe) = probe_of(container, kind).filter(|_| !self.running.contains_key(&key)) else { continue };
            let (context, pod, id) = (context.clone(), pod.clone(), instance.id.clone());
            let target = Target { context, pod, container: container.clone(), id };
            let mut delay = initial_delay(probe, &instance.state, base::clock::now());
            if kind != ProbeKind::Readiness {
                // These probes kill, and a clock that has jumped makes a container look older than it is.
                delay = delay.max(seconds(probe.initial_delay_seconds, 0).saturating_sub(known_for));
            }
            let task = run(target, kind, probe.clone(), delay, results.clone());
            self.running.insert(key, tokio::spawn(task));
        }
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        for task in self.running.values() {
            task.abort();
        }
    }
}

/// The container's probe of this kind.
fn probe_of(container: &Container, kind: ProbeKind) -> Option<&Probe> {
    match kind {
        ProbeKind::Startup => container.startup_probe.as_ref(),
        ProbeKind::Readiness => container.readiness_probe.as_ref(),
        ProbeKind::Liveness => container.liveness_probe.as_ref(),
    }
}

fn seconds(value: Option<i32>, default: u64) -> Duration {
    Duration::from_secs(value.and_then(|value| u64::try_from(value).ok()).unwrap_or(default))
}

/// What is left of a probe's initial delay, which counts from the start of the container: not from the success of its
/// startup probe, nor from the start of the agent.
fn initial_delay(probe: &Probe, state: &runtime::State, now: Timestamp) -> Duration {
    let age = match state {
        runtime::State::Running { started: Some(started) } => Duration::try_from(now.duration_since(*started)).ok(),
        _ => None,
    };
    seconds(probe.initial_delay_seconds, 0).saturating_sub(age.unwrap_or_default())
}

async fn run(target: Target, kind: ProbeKind, probe: Probe, delay: Duration, results: mpsc::Sender<Box<ProbeResult>>) {
    tokio::time::sleep(delay).await;
    let period = seconds(probe.period_seconds.filter(|it| *it > 0), 10);
    let timeout = seconds(probe.timeout_seconds.filter(|it| *it > 0), 1);
    let mut counter = Counter::new(&probe);
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let outcome = check(&target, kind, &probe, timeout).await;
        record(&target, kind, &outcome);
        let (healthy, message) = match outcome {
            Ok(()) => (counter.count(true), None),
            Err(CheckError::Failed(reason)) => {
                let output = &target.redact(&reason).await;
                (counter.count(false), Some(ProbeFailure { kind, could_not_run: false, output }.to_string()))
            }
            Err(CheckError::Unknown(reason)) => {
                let output = &target.redact(&reason).await;
                (None, Some(ProbeFailure { kind, could_not_run: true, output }.to_string()))
            }
        };
        let (container, id) = (target.container.name.clone(), target.id.clone());
        let news = healthy.is_some() || message.is_some();
        if news && results.send(Box::new(ProbeResult { container, id, kind, healthy, message })).await.is_err() {
            return;
        }
        if kind == ProbeKind::Startup && healthy == Some(true) {
            return;
        }
    }
}

/// Counts a result for `/metrics/probes`.
fn record(target: &Target, kind: ProbeKind, outcome: &Result<(), CheckError>) {
    let result = match outcome {
        Ok(()) => "successful",
        Err(CheckError::Failed(_)) => "failed",
        Err(CheckError::Unknown(_)) => "unknown",
    };
    if !target.context.options.hollow {
        let (pod, container) = (view::pod_ref(&target.pod), target.container.name.clone());
        PROBES.add(ProbeSeries { pod, container, kind: kind.name(), result }, 1);
    }
}

/// Counts successes or failures in a row up to the thresholds.
#[derive(Debug)]
struct Counter {
    failures_max: u32,
    successes_min: u32,
    /// The last result, and how many times in a row.
    row: (bool, u32),
    /// Whether the last threshold that was reached is that of successes.
    is_healthy: bool,
}

impl Counter {
    fn new(probe: &Probe) -> Self {
        let at_least_one =
            |value: Option<i32>, default| value.and_then(|it| u32::try_from(it).ok()).unwrap_or(default).max(1);
        Self {
            failures_max: at_least_one(probe.failure_threshold, 3),
            successes_min: at_least_one(probe.success_threshold, 1),
            row: (true, 0),
            is_healthy: false,
        }
    }

    /// Counts one result, and returns it when its threshold is reached or exceeded. Further successes of a healthy
    /// container are not returned, because each returned result causes a sync of the pod.
    fn count(&mut self, success: bool) -> Option<bool> {
        self.row = if self.row.0 == success { (success, self.row.1.saturating_add(1)) } else { (success, 1) };
        let threshold = if success { self.successes_min } else { self.failures_max };
        if self.row.1 < threshold {
            return None;
        }
        let was_healthy = std::mem::replace(&mut self.is_healthy, success);
        if was_healthy && success { None } else { Some(success) }
    }
}

async fn check(target: &Target, kind: ProbeKind, probe: &Probe, timeout: Duration) -> Result<(), CheckError> {
    if let Some(action) = &probe.exec {
        return exec::exec_probe(target, action, timeout).await;
    }
    let answer = tokio::time::timeout(timeout, check_port(target, kind, probe)).await;
    answer.unwrap_or_else(|_| Err(CheckError::Failed(ProbeTimeout { after: &format!("{timeout:?}") }.to_string())))
}

async fn check_port(target: &Target, kind: ProbeKind, probe: &Probe) -> Result<(), CheckError> {
    if let Some(action) = &probe.http_get {
        let response = http_get::http_get(target, action, USER_AGENT).await?;
        match response.status {
            200..300 => Ok(()),
            // A redirect to another host, or without a target: a success with a warning, as upstream.
            300..400 => {
                let message = format!(
                    "{} probe warning: Probe terminated redirects, Response body: {}",
                    kind.name(),
                    target.redact(&response.body).await
                );
                let pod = view::pod_ref(&target.pod);
                target.context.record_event(&pod, Some(&target.container.name), true, "ProbeWarning", message);
                Ok(())
            }
            status => Err(CheckError::Failed(HttpStatus { code: &status.to_string() }.to_string())),
        }
    } else if let Some(action) = &probe.tcp_socket {
        tcp(target, action).await
    } else if let Some(action) = &probe.grpc {
        grpc::check(target, action).await
    } else {
        Ok(())
    }
}

async fn tcp(target: &Target, action: &TCPSocketAction) -> Result<(), CheckError> {
    let port = port_number(&target.container, &action.port)?;
    target.connect(action.host.as_deref(), port).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::fixtures::{admitted, at, container, observed, pod, running};
    use crate::pod::termination::StopReason;
    use serde_json::json;

    #[test]
    fn the_initial_delay_counts_from_the_start_of_the_container() {
        let probe = Probe { initial_delay_seconds: Some(30), ..Probe::default() };
        let left = [-5, 0, 20, 100].map(|now| initial_delay(&probe, &running(0), at(now)).as_secs());
        assert_eq!(left, [30, 30, 10, 0]);
    }

    #[test]
    fn probes_wait_for_post_start_and_only_readiness_goes_on_during_a_stop() {
        let probe = json!({"exec": {"command": ["true"]}});
        let pod = pod(json!({"containers": [{"name": "a", "lifecycle": {"postStart": probe},
            "startupProbe": probe, "readinessProbe": probe, "livenessProbe": probe}]}));
        let seen = observed(vec![], vec![container("a", 0, 0, running(1))]);
        let kinds = |record: &PodRecord, terminating| -> Vec<&str> {
            wanted_probes(&pod, &seen, record, terminating).iter().map(|it| it.kind.name()).collect()
        };
        let mut record = admitted();
        record.in_progress.insert("start a".into());
        assert!(kinds(&record, false).is_empty());
        record.in_progress.clear();
        assert_eq!(kinds(&record, false), ["Startup"]);
        assert!(kinds(&record, true).is_empty());
        record.container_mut("a").started = Some("a0".into());
        assert_eq!(kinds(&record, false), ["Readiness", "Liveness"]);
        assert_eq!(kinds(&record, true), ["Readiness"]);
        record.container_mut("a").unhealthy = Some(("a0".into(), StopReason::LivenessProbe));
        assert_eq!(kinds(&record, false), ["Readiness"]);
    }

    #[test]
    fn probe_thresholds_count_consecutive_results() {
        let probe = Probe { failure_threshold: Some(2), success_threshold: Some(2), ..Probe::default() };
        let mut counter = Counter::new(&probe);
        let results = [true, true, false, true, false, false, false, true, true];
        let outcomes: Vec<Option<bool>> = results.into_iter().map(|result| counter.count(result)).collect();
        let (up, down) = (Some(true), Some(false));
        assert_eq!(outcomes, [None, up, None, None, None, down, down, None, up]);
        assert_eq!(Counter::new(&Probe::default()).count(true), up);
    }

    #[test]
    fn success_is_reported_only_when_the_container_becomes_healthy() {
        let mut counter = Counter::new(&Probe { failure_threshold: Some(2), ..Probe::default() });
        let results = [true, true, false, true, false, false, true, true];
        let outcomes = results.map(|result| counter.count(result));
        assert_eq!(outcomes, [Some(true), None, None, None, None, Some(false), Some(true), None]);
    }
}
