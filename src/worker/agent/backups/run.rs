//! One run, as masters see it: its assignment, its progress and its result.

use std::time::Duration;

use backup_model::api::{Assignment, RUNS, Report};
use backup_model::schedule::REPORT_INTERVAL;
use backup_model::{JobError, Outcome, Progress, Task};
use base::Backoff;
use client::Call;
use http::Method;
use pods::events::{AgentEvent, Involved};
use serde_json::json;
use tokio::sync::{Semaphore, watch};

use super::hooks;
use super::tasks::Work;
use crate::context::Context;

/// A master asks the store before it answers.
const ASSIGNMENT_DEADLINE: Duration = Duration::from_secs(35);

/// Does a run until it has ended or is revoked, and returns its name.
pub(super) async fn perform(context: &Context, name: String, permits: &Semaphore) -> String {
    let (path, progress) = (format!("{RUNS}?run={name}"), watch::Sender::default());
    let (mut scratch, mut assignment) = (None, None);
    let work = async {
        let _permit = permits.acquire().await;
        let assignment = assignment.insert(fetch(context, &path).await?);
        let scratch = scratch.insert(context.volumes.scratch()?);
        Box::pin(Work { context, name: &name, assignment, scratch, progress: &progress }.run()).await
    };
    let result = tokio::select! {
        result = work => Some(result),
        () = report_progress(context, &path, &progress) => None,
    };
    // The run has failed or was revoked if any are left, and that is the error to report.
    if let Err(error) = hooks::run_pending(context, &name).await {
        tracing::warn!(run = name, error, "failed to run a post-backup hook");
    }
    let cleanup = async {
        if let Some((scratch, assignment)) = scratch.zip(assignment.as_ref()) {
            context.volumes.end_run(scratch, (assignment.task == Task::Backup).then_some(&assignment.volume)).await;
        }
    };
    if let Some(result) = result {
        assignment.iter().for_each(|assignment| record_event(context, assignment, &result));
        let report = Report::Finished(result);
        let mut backoff = Backoff::doubling(Duration::from_millis(200), REPORT_INTERVAL);
        let reporting = async {
            while send(context, &path, &report).await.is_err_and(|error| error.code() != Some(409)) {
                backoff.wait().await;
            }
        };
        // A snapshot must not wait for a master.
        futures::future::join(reporting, cleanup).await;
    } else {
        cleanup.await;
    }
    name
}

async fn fetch(context: &Context, path: &str) -> Result<Assignment, String> {
    match context.client.json(Call::get(path).deadline(ASSIGNMENT_DEADLINE)).await {
        Ok(answer) => {
            serde_json::from_value(answer).map_err(|_| "the agent is too old for this run: upgrade it".into())
        }
        Err(client::Error::Api { message, .. }) => Err(message),
        Err(error) => Err(format!("failed to reach the store through a master: {error}")),
    }
}

/// Returns when the run is revoked.
async fn report_progress(context: &Context, path: &str, progress: &watch::Sender<Progress>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let report = Report::Progress(*progress.borrow());
        if send(context, path, &report).await.is_err_and(|error| error.code() == Some(409)) {
            return;
        }
    }
}

async fn send(context: &Context, path: &str, report: &Report) -> Result<(), client::Error> {
    context.client.json(Call::new(Method::POST, path).json(&json!(report)).repeatable()).await.map(drop)
}

fn record_event(context: &Context, assignment: &Assignment, result: &Result<Outcome, JobError>) {
    let (reason, message) = match (assignment.task, result) {
        (Task::Backup, Err(error)) => ("BackupFailed", error.to_string()),
        (Task::Drill, Err(error)) => ("DrillFailed", error.to_string()),
        (Task::Restore, Err(error)) => ("RestoreFailed", error.to_string()),
        (Task::Restore, Ok(_)) => ("Restored", "The volume was restored from a backup".to_owned()),
        _ => return,
    };
    let claim = assignment.claim.clone();
    let object =
        Involved { kind: "PersistentVolumeClaim", namespace: claim.namespace, name: claim.name, uid: claim.uid };
    context.events.record(AgentEvent {
        object,
        field_path: None,
        warning: result.is_err(),
        reason: reason.into(),
        message,
    });
}
