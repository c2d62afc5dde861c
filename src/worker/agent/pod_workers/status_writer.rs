//! The status writer of a pod: writes its newest status to the API, retries after errors, and writes an unchanged
//! status again only when another client has overwritten it or the cluster may have lost it.

use crate::limits::{STATUS_DEADLINE, WRITE_PAUSE};
use crate::pod::status::{TRANSIENT_CONDITIONS, equal_except_times, is_own_condition};
use crate::status_patch::{CONTENT_TYPE, status_patch};
use base::Backoff;
use base::task::Task;
use client::{Call, Client, RevisionFloor};
use http::Method;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use objects::pod_phase;
use runtime::PodRef;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// Writes the status of one pod until it is dropped.
#[derive(Debug)]
pub(crate) struct StatusWriter {
    newest: watch::Sender<Encoded>,
    written: watch::Receiver<WrittenStatus>,
    /// The revision of the pod at which an overwritten status was last found.
    corrected: u64,
    task: Task,
}

impl Drop for StatusWriter {
    fn drop(&mut self) {
        // A write that waits for a master would outlive the agent's worker, and reach whatever master comes next.
        self.task.abort();
    }
}

/// A status as JSON text, which takes a tenth of the memory of a `Value`. Empty before the first status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Encoded(Arc<str>);

impl Encoded {
    fn new(status: &Value) -> Self {
        Self(status.to_string().into())
    }

    /// Null before the first status.
    fn decode(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }
}

/// What is read of the pod in the response to a write.
#[derive(Deserialize)]
struct WrittenPod {
    metadata: WrittenMetadata,
    status: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WrittenMetadata {
    resource_version: String,
}

/// The status of the last write that ended.
#[derive(Debug, Default)]
struct WrittenStatus {
    status: Encoded,
    /// The pod's revision and status in the API after the write; `None` when the pod was not found. The status is
    /// parsed only when another client has changed the pod since.
    result: Option<(u64, Option<Box<RawValue>>)>,
}

impl WrittenStatus {
    /// The revision of `pod` if another client has overwritten the status since. Older versions of the pod are ignored.
    fn overwritten(&self, pod: &Pod) -> Option<u64> {
        let (at, status) = self.result.as_ref()?;
        let seen = revision(pod).filter(|seen| seen > at)?;
        let status =
            status.as_ref().map(|text| views::from_bytes::<PodStatus>(text.get().as_bytes())).transpose().ok()?;
        (pod.status != status).then_some(seen)
    }
}

/// The fields that only this agent writes.
const OWN_FIELDS: [&str; 4] = ["phase", "containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];

/// Combines the `status` in the API with the `newest` one of this agent: takes the agent's own fields from `newest`,
/// and those of its own conditions that `status` does not have yet. A pod that has succeeded or
/// failed keeps its phase, whoever set it.
fn merged(status: Option<&PodStatus>, newest: &Value) -> Result<PodStatus, serde_json::Error> {
    let mut status = serde_json::to_value(status.cloned().unwrap_or_default())?;
    let over = status["phase"].as_str().is_some_and(pod_phase::is_terminal);
    for field in OWN_FIELDS.into_iter().filter(|field| *field != "phase" || !over) {
        if let Some(value) = newest.get(field) {
            status[field] = value.clone();
        }
    }
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    for condition in newest["conditions"].as_array().into_iter().flatten().filter(|it| is_own_condition(it)) {
        if !conditions.iter().any(|it| it["type"] == condition["type"]) {
            conditions.push(condition.clone());
        }
    }
    status["conditions"] = Value::Array(conditions);
    views::from_value(status)
}

fn revision(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_ref()?.parse().ok()
}

impl StatusWriter {
    /// Starts the writer of a pod.
    pub fn start(client: Arc<Client>, floor: RevisionFloor, permits: Arc<Semaphore>, pod: PodRef) -> Self {
        let (newest, wanted) = watch::channel(Encoded::default());
        let (done, written) = watch::channel(WrittenStatus::default());
        let task = base::task::spawn(
            format!("status of {pod}"),
            Box::pin(write_all(client, floor, permits, pod, wanted, done)),
        );
        Self { newest, written, corrected: 0, task }
    }

    /// Writes `status`, unless it equals the last one and the API still has that one: `pod` is the latest version from
    /// the API. The leader marks the pods of a node without heartbeats as not ready, and only the agent can correct
    /// that.
    pub fn write(&mut self, status: Value, pod: &Pod) {
        let written = self.written.borrow();
        // During a write the pod may already have the new status although the response has not arrived.
        let idle = written.status == *self.newest.borrow();
        let overwritten = written.overwritten(pod).filter(|seen| idle && *seen != self.corrected);
        drop(written);
        self.corrected = overwritten.unwrap_or(self.corrected);
        let encoded = Encoded::new(&status);
        self.newest.send_if_modified(|newest| {
            // Comparing the text first spares most calls the decoding.
            let changed = overwritten.is_some()
                || newest.0.is_empty()
                || (*newest != encoded && !equal_except_times(&newest.decode(), &status));
            if changed {
                *newest = encoded;
            }
            changed
        });
    }

    /// Waits for the end of a write that `pod` has overwritten already: [`Self::write`] could not tell before.
    pub async fn overwritten_during_write(&mut self, pod: Option<&Pod>) {
        while self.written.changed().await.is_ok() {
            if pod.is_some_and(|pod| self.written.borrow().overwritten(pod).is_some()) {
                return;
            }
        }
        std::future::pending().await
    }

    /// The pod with the newest status, which the API may not have yet. The next status is computed from it: a container
    /// may be removed before a busy master has written how it ended, and then only this status has it.
    pub fn with_newest_status(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        let (written, newest) = (self.written.borrow(), self.newest.borrow());
        let up_to_date = written.result.as_ref().is_some_and(|(at, _)| revision(pod) >= Some(*at));
        if newest.0.is_empty() || (up_to_date && written.status == *newest) {
            return Arc::clone(pod);
        }
        match merged(pod.status.as_ref(), &newest.decode()) {
            Ok(status) => Arc::new(Pod { status: Some(status), ..Pod::clone(pod) }),
            Err(error) => {
                tracing::warn!(pod = pod.metadata.name.as_deref(), %error, "failed to parse pod status");
                Arc::clone(pod)
            }
        }
    }

    /// Waits until the API has the phase and the container statuses of the newest status, but not longer than
    /// `timeout`.
    pub fn wait_until_written(&self, timeout: Duration) -> impl Future<Output = ()> + Send + use<> {
        let (newest, mut written) = (self.newest.subscribe(), self.written.clone());
        async move {
            let reached = written.wait_for(|written| {
                let (written, newest) = (written.status.decode(), newest.borrow().decode());
                OWN_FIELDS.iter().all(|field| written.get(field) == newest.get(field))
            });
            if tokio::time::timeout(timeout, reached).await.is_err() {
                tracing::debug!("timed out writing final pod status");
            }
        }
    }
}

async fn write_all(
    client: Arc<Client>,
    floor: RevisionFloor,
    permits: Arc<Semaphore>,
    pod: PodRef,
    mut wanted: watch::Receiver<Encoded>,
    done: watch::Sender<WrittenStatus>,
) {
    let path = format!("/api/v1/namespaces/{}/pods/{}/status", pod.namespace, pod.name);
    let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
    if wanted.changed().await.is_err() {
        return;
    }
    loop {
        let generation = floor.generation();
        loop {
            let Ok(permit) = permits.acquire().await else { return };
            let status = wanted.borrow_and_update().clone();
            let patch = status_patch(&pod.uid, status.decode(), is_own_condition, &TRANSIENT_CONDITIONS).to_string();
            // Repeatable: only this agent writes these fields.
            let call =
                Call::new(Method::PATCH, &*path).body(CONTENT_TYPE, patch).deadline(STATUS_DEADLINE).repeatable();
            let response = client.request(call).await;
            drop(permit);
            match response.and_then(|it| if it.status.is_success() { Ok(it.body) } else { Err(it.refusal()) }) {
                Ok(body) => {
                    pause.reset();
                    let result = serde_json::from_slice::<WrittenPod>(&body).ok();
                    let result = result.and_then(|pod| Some((pod.metadata.resource_version.parse().ok()?, pod.status)));
                    done.send_replace(WrittenStatus { status, result });
                    break;
                }
                Err(error) => {
                    tracing::debug!(%pod, %error, "failed to write pod status, retrying");
                    if error.is_not_found() || error.is_conflict() {
                        // Callers no longer wait for this status. It is retried because a master that lags behind may
                        // not have the pod yet. If the pod is deleted, the worker drops this writer.
                        done.send_replace(WrittenStatus { status, result: None });
                    }
                    let delay = pause.next_delay();
                    tokio::select! {
                        () = tokio::time::sleep(delay) => {}
                        changed = wanted.changed() => if changed.is_err() { return },
                    }
                }
            }
        }
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = floor.outdated(generation) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use serde_json::json;

    #[test]
    fn status_counts_as_overwritten_only_if_a_newer_pod_version_differs() {
        let response = r#"{"metadata": {"resourceVersion": "5"}, "status": {"phase": "Running"}}"#;
        let response: WrittenPod = serde_json::from_str(response).unwrap();
        let written = WrittenStatus { status: Encoded::default(), result: Some((5, response.status)) };
        for (version, phase, expected) in
            [("4", "Pending", None), ("5", "Running", None), ("6", "Running", None), ("6", "Failed", Some(6))]
        {
            let pod = json!({"metadata": {"resourceVersion": version}, "status": {"phase": phase}});
            assert_eq!(written.overwritten(&serde_json::from_value(pod).unwrap()), expected, "{version} {phase}");
        }
    }

    #[tokio::test]
    async fn wait_for_a_status_write_ends_only_when_the_latest_status_is_written() {
        let (newest, _wanted) = watch::channel(Encoded::new(&json!({"phase": "Running"})));
        let (done, written) = watch::channel(WrittenStatus::default());
        let task = base::task::spawn("no writer", std::future::ready(()));
        let writer = StatusWriter { newest, written, corrected: 0, task };
        let mut waiting = Box::pin(writer.wait_until_written(Duration::from_secs(600)));
        assert_eq!((&mut waiting).now_or_never(), None);
        let last = Encoded::new(&json!({"phase": "Failed"}));
        writer.newest.send_replace(last.clone());
        assert_eq!((&mut waiting).now_or_never(), None);
        done.send_replace(WrittenStatus { status: last, result: None });
        assert_eq!((&mut waiting).now_or_never(), Some(()));
    }
}
