//! Whether this agent works with the containers of its machine: it can start a sandbox, and it has stopped no healthy
//! container that it adopted. The leader asks after a reboot, and while a release is on trial.

use std::sync::OnceLock;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use maintenance_model::orders::AgentCheck;
use runtime::{Container, PodRef, Runtime, SandboxSpec, State};
use tokio::sync::{Notify, watch};

use crate::pod::termination::StopReason;

/// How long after the agent's start a stop counts against it. That is longer than a trial.
const ADOPTION_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// How often the start of the sandbox may fail before the check does. The engine may be busy after a boot.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const SANDBOX_DEADLINE: Duration = Duration::from_secs(60);

/// The state of the check.
#[derive(Debug)]
pub(crate) struct SelfCheck {
    agent_started: Timestamp,
    /// The uid of the check's sandbox. One that an earlier agent has left is removed as an orphan.
    pub sandbox_uid: String,
    requested: Notify,
    sandbox: watch::Sender<AgentCheck>,
    /// Describes the first healthy container that was stopped.
    wrong_stop: OnceLock<String>,
}

impl SelfCheck {
    pub fn new() -> Self {
        Self {
            agent_started: base::clock::now(),
            sandbox_uid: base::random::uid(),
            requested: Notify::new(),
            sandbox: watch::Sender::new(AgentCheck::Pending),
            wrong_stop: OnceLock::new(),
        }
    }

    /// Has a sandbox started, unless that has succeeded before.
    pub fn request(&self) {
        self.requested.notify_one();
    }

    pub fn result(&self) -> AgentCheck {
        match self.wrong_stop.get() {
            Some(message) => AgentCheck::Failed { message: message.clone() },
            None => self.sandbox.borrow().clone(),
        }
    }

    /// Notes that the agent stops an instance of a container.
    pub fn observe_stop(&self, pod: &Pod, instance: &Container, reason: StopReason) {
        let State::Running { started: Some(started) } = instance.state else { return };
        let is_adopted = started < self.agent_started;
        let is_early = base::clock::now().duration_since(self.agent_started) < ADOPTION_PERIOD;
        let is_edited = pod.metadata.generation.is_none_or(|generation| generation > 1);
        let shares_processes = pod.spec.as_ref().and_then(|spec| spec.share_process_namespace) == Some(true);
        if is_adopted
            && is_early
            && let Some(cause) = suspicious_cause(reason, is_edited, shares_processes)
        {
            let pod = pods::view::pod_ref(pod);
            self.wrong_stop
                .get_or_init(|| format!("the agent stopped container {} of pod {pod}: {cause}", instance.name));
        }
    }
}

/// The cause of a stop that the previous agent saw no reason for. What a workload can cause by itself does not count, such
/// as a failed probe: any user could then fail an upgrade.
fn suspicious_cause(reason: StopReason, is_pod_edited: bool, shares_processes: bool) -> Option<&'static str> {
    match reason {
        StopReason::ImageChanged | StopReason::Resized if !is_pod_edited => {
            Some("it found the container outdated, although the pod has not changed")
        }
        // A container that shares the sandbox's processes can end the sandbox.
        StopReason::SandboxGone if !shares_processes => Some("it found no running sandbox for it"),
        _ => None,
    }
}

/// Starts a sandbox on each request, until that has succeeded once.
pub(crate) async fn run(check: &SelfCheck, runtime: &dyn Runtime) {
    for attempt in 1.. {
        check.requested.notified().await;
        let starting = start_sandbox(runtime, &check.sandbox_uid);
        let outcome = base::within(SANDBOX_DEADLINE, "the container runtime", starting).await;
        let error = match outcome {
            Ok(Ok(())) => {
                check.sandbox.send_replace(AgentCheck::Passed);
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(error, "failed to start the sandbox of the agent's self-check");
        if attempt >= ATTEMPTS_MAX {
            let message = format!("the agent failed to start a sandbox: {error}");
            check.sandbox.send_replace(AgentCheck::Failed { message });
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Starts and removes a sandbox. It uses the node's network, so that it takes no address from a pod.
async fn start_sandbox(runtime: &dyn Runtime, uid: &str) -> runtime::Result<()> {
    for left_over in runtime.list_pod(uid).await?.sandboxes {
        runtime.remove_sandbox(&left_over.id).await?;
    }
    let pod = PodRef { namespace: "kube-system".to_owned(), name: "barque-self-check".to_owned(), uid: uid.to_owned() };
    let sandbox = runtime.run_sandbox(SandboxSpec { pod, host_network: true, ..SandboxSpec::default() }).await?;
    runtime.remove_sandbox(&sandbox.id).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stops_without_an_outside_cause_count_against_the_agent() {
        for (reason, is_pod_edited, shares_processes, counts) in [
            (StopReason::ImageChanged, false, false, true),
            (StopReason::ImageChanged, true, false, false),
            (StopReason::Resized, false, false, true),
            (StopReason::SandboxGone, true, false, true),
            (StopReason::SandboxGone, false, true, false),
            (StopReason::LivenessProbe, false, false, false),
            (StopReason::StartupProbe, false, false, false),
            (StopReason::Deleted, false, false, false),
            (StopReason::Ended, false, false, false),
        ] {
            assert_eq!(suspicious_cause(reason, is_pod_edited, shares_processes).is_some(), counts, "{reason:?}");
        }
    }
}
