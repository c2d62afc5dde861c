//! Waits while the cluster restores claims or returns one to its former volume, and shows the progress. The cluster
//! continues if the command is interrupted.
//!
//! The command polls the `Summary` of each claim's backups and restores. A `Subject` identifies a claim, and a
//! *snapshot* is the ID of a backup. A claim's *former* volume is the one that it had before the restore.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_model::api::{ClaimName, Request};
use backup_model::restore::Restore;
use backup_model::{Failure, Subject, Summary, Task, text};
use explain::text::printable;
use placement::claims;

use super::lookup::{claim_name_of, find_claim};
use crate::Error;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL};
use crate::admin::backup_store::errors::refused;
use crate::progress::Progress;

/// A claim's new volume is created only when a pod uses the claim. The command stops waiting when all remaining claims have
/// lacked a pod for this long.
const POD_WAIT_MAX: Duration = Duration::from_secs(5);

/// A restore that the cluster has accepted.
pub struct StartedRestore {
    pub subject: Subject,
    /// The id of the backup that the claim gets.
    pub snapshot: String,
    /// The command that gives the claim its former volume back afterwards.
    pub undo_command: Option<String>,
}

/// The state of a [`StartedRestore`].
enum State<'a> {
    Running(&'a Summary),
    AwaitsPod,
    Completed(&'a Summary),
    Failed(Error),
}

/// Waits until each restore has completed or failed, and returns the failures.
pub async fn wait_for_restores(connection: &Connection, mut waiting: Vec<StartedRestore>) -> Result<Vec<Error>, Error> {
    let mut progress = Progress::new();
    if !waiting.is_empty() {
        progress.begin("Restoring (this continues after Ctrl-C)");
    }

    // The last time at which any restore was running, as opposed to waiting for a pod.
    let mut last_active = Instant::now();
    let mut lines = Vec::new();
    let mut failures = Vec::new();
    while !waiting.is_empty() && last_active.elapsed() < POD_WAIT_MAX {
        let summaries = poll(connection).await?;
        let mut detail = String::new();
        // Each restore that has not ended goes back into `waiting`.
        for restore in std::mem::take(&mut waiting) {
            match state_of(&restore, summaries.get(&restore.subject)) {
                State::Running(summary) => {
                    last_active = Instant::now();
                    detail = describe_progress(summary);
                    waiting.push(restore);
                }
                State::AwaitsPod => waiting.push(restore),
                State::Completed(summary) => lines.extend(describe_completion(summary, restore.undo_command)),
                State::Failed(error) => failures.push(error),
            }
        }
        // Shows the detail next to "Restoring".
        progress.long_news(&detail);
    }

    if failures.is_empty() {
        progress.done();
    } else {
        progress.fail();
    }
    // The restores that are left all wait for a pod.
    for StartedRestore { subject, .. } in waiting {
        lines.push(format!("Claim {subject} is filled when a pod first uses it; the pod waits for that."));
    }
    for line in lines {
        println!("{}", printable(&line));
    }
    Ok(failures)
}

/// Judges a restore by the summary of its claim, which is `None` if the claim's record is gone.
fn state_of<'a>(started: &StartedRestore, summary: Option<&'a Summary>) -> State<'a> {
    let subject = &started.subject;
    let Some(summary) = summary.filter(|summary| is_restored_from(summary, &started.snapshot)) else {
        return State::Failed(refused(format!("the restore of {subject} was cancelled, or replaced by another one")));
    };
    // `restore` is the restore in progress, which the cluster removes when it has completed.
    let Some(restore) = &summary.restore else { return State::Completed(summary) };
    match summary.failures.get(&Task::Restore) {
        Some(failure) => State::Failed(restore_failed(subject, restore, failure)),
        None if restore.awaits_pod => State::AwaitsPod,
        None => State::Running(summary),
    }
}

/// Returns whether a claim is being restored from this snapshot, or was restored from it last.
fn is_restored_from(summary: &Summary, snapshot: &str) -> bool {
    match &summary.restore {
        Some(restore) => !restore.is_cancelled && restore.backup.snapshot == snapshot,
        None => summary.restored.as_deref() == Some(snapshot),
    }
}

fn restore_failed(subject: &Subject, restore: &Restore, failure: &Failure) -> Error {
    let or_cancel = if restore.former.is_some() { ", or --cancel to return to the claim's former volume" } else { "" };
    refused(format!(
        "the restore of {subject} failed: {}. Its pods wait while the cluster retries. Pass --at for another \
         backup{or_cancel}",
        failure.message
    ))
}

fn describe_progress(summary: &Summary) -> String {
    let subject = &summary.subject;
    // The `run` is the transfer of the data, and its `executor` is where that takes place.
    if let Some(run) = &summary.run {
        return format!("{subject} on {}: {}", run.executor, text::progress(run.progress));
    }
    match summary.restore.as_ref().and_then(|restore| restore.waits_for.as_ref()) {
        Some(what) => format!("{subject} waits for {what}"),
        None => subject.to_string(),
    }
}

fn describe_completion(summary: &Summary, undo_command: Option<String>) -> Vec<String> {
    let subject = &summary.subject;
    let mut lines = Vec::new();
    // `skipped` lists what was left out because it is damaged in the backup.
    match &summary.skipped {
        None => lines.push(format!("Claim {subject} is restored.")),
        Some(damage) => {
            lines.push(format!("Claim {subject} is restored, except for what is damaged in the store:"));
            lines.extend(damage.names.iter().map(|name| format!("  {name}")));
            if damage.count > damage.names.len() {
                lines.push(format!("  and {} more", damage.count - damage.names.len()));
            }
        }
    }
    if let Some(command) = undo_command {
        lines.push("To go back to its former volume:".to_owned());
        lines.push(format!("  {command}"));
    }
    lines
}

/// `barque restore pvc/NAME --cancel`: cancels the restore in progress, and waits until the claim has its former volume.
pub async fn cancel(connection: &Connection, claim: ClaimName) -> Result<(), Error> {
    let subject: Subject = connection.ask(Request::CancelRestore(claim)).await?;
    wait_for_former_volume(connection, &subject, None).await
}

/// Waits until a claim has its former volume again. `expected` is that volume's name, if the caller knows it.
pub async fn wait_for_former_volume(
    connection: &Connection,
    subject: &Subject,
    expected: Option<&str>,
) -> Result<(), Error> {
    let mut progress = Progress::new();
    progress.begin("Returning to the former volume");
    let mut expected = expected.map(str::to_owned);
    // The cluster represents the return as a cancelled restore, and removes that restore once the return is complete.
    while let Some(summary) = poll(connection).await?.get(subject)
        && let Some(restore) = &summary.restore
    {
        let former = match &restore.former {
            Some(former) if restore.is_cancelled => former,
            _ => {
                progress.fail();
                return Err(refused(format!("another restore of {subject} has begun: see `barque backup list`")));
            }
        };
        expected.get_or_insert_with(|| former.volume.clone());
        progress.long_news(&describe_progress(summary));
    }

    if !is_bound_to(connection, subject, expected.as_deref()).await? {
        progress.fail();
        return Err(refused(format!("claim {subject} was deleted or changed before it got its former volume back")));
    }
    progress.done();
    println!("Claim {subject} has its former volume again.");
    Ok(())
}

/// Whether a claim exists and is bound to `volume`. If that name is unknown, any volume counts.
async fn is_bound_to(connection: &Connection, subject: &Subject, volume: Option<&str>) -> Result<bool, Error> {
    let claim = find_claim(connection, &claim_name_of(subject)).await?;
    let Some(bound) = claim.as_ref().and_then(claims::bound_volume) else { return Ok(false) };
    Ok(volume.is_none_or(|volume| volume == bound))
}

/// Waits briefly, and returns the summary of each claim's backups and restore.
async fn poll(connection: &Connection) -> Result<BTreeMap<Subject, Summary>, Error> {
    tokio::time::sleep(POLL_INTERVAL).await;
    let store = connection.store().await?;
    Ok(store.subjects.into_iter().map(|summary| (summary.subject.clone(), summary)).collect())
}
