//! `barque backup now`, `drill` and `prune`: each requests a *task* for some *subjects*, which are claims or the cluster's
//! state, and polls until it has ended. A drill is a trial restore, and a prune deletes expired backups.
//!
//! The cluster does the work, and continues if the command is interrupted. A request has no ID and no result of its
//! own. So the command polls each subject's `Summary`, the short form of the *record* in which the cluster lists the
//! subject's backups. The task first appears there as `requested`, and then as the `run` in progress. Once it is
//! neither, it has ended, and `verdict` infers how: from a recorded failure or cancellation, or from a new time of the
//! last success.

use std::collections::BTreeMap;

use backup_model::api::{Request, Selection};
use backup_model::images::ImageSummary;
use backup_model::{Overview, Subject, Summary, Task, schedule, text};
use base::percent::encode;
use explain::text::{paragraph, printable};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Serialize;

use super::args::{SelectionArgs, SubjectName};
use super::connection::{Connection, POLL_INTERVAL};
use super::errors::{fail_if_any, refused};
use super::{images, overview};
use crate::Error;
use crate::insight::request::show;
use crate::progress::Progress;

/// The results of a task. This is also the output with `-o json`.
#[derive(Default, Serialize)]
pub struct Results {
    subjects: Vec<Summary>,
    /// The reason for each subject whose task has failed.
    failed: BTreeMap<String, String>,
    /// The reason for each claim that was left out on purpose.
    skipped: BTreeMap<String, String>,
    /// The imported images, if the backup includes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    images: Vec<ImageSummary>,
}

impl Results {
    pub fn first_failure(&self) -> Option<&String> {
        self.failed.values().next()
    }

    /// Records why a task has failed or was left out. Leaving out the single subject of a request is a failure.
    fn add_reason(&mut self, subject: &Subject, verdict: &Verdict<'_>, is_single_subject: bool) {
        match *verdict {
            Verdict::Pending | Verdict::Done => {}
            Verdict::Omitted(reason) if !is_single_subject => {
                self.skipped.insert(subject.to_string(), reason.to_owned());
            }
            Verdict::Omitted(reason) | Verdict::Failed(reason) => {
                self.failed.insert(subject.to_string(), reason.to_owned());
            }
        }
    }

    fn merge(&mut self, other: Self) {
        // A claim without a volume is listed as skipped at the start. If it has got a volume since, it has a result.
        for summary in &other.subjects {
            self.skipped.remove(&summary.subject.to_string());
        }
        self.subjects.extend(other.subjects);
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
    }

    fn render(&self) -> String {
        let mut text = if self.subjects.is_empty() {
            "There was nothing to do.\n".into()
        } else {
            overview::table(&self.subjects)
        };
        text += &images::count_line(&self.images);
        for (claim, reason) in &self.skipped {
            text += &paragraph("", &printable(&format!("Skipped {claim}: {reason}.")));
        }
        text
    }
}

pub async fn run(task: Task, args: SelectionArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let mut progress = Progress::new();
    let mut results = Results::default();
    if args.subject.is_none() {
        let namespace = args.namespace.as_deref();
        check_store_and_namespace(&connection, task, namespace).await?;
        // A backup or a drill leaves some claims out, such as those without a volume. Tell the user which.
        if task != Task::Prune {
            results.skipped = claims_without_backups(&connection, namespace).await?;
        }
    }

    for selection in selections(&connection, task, &args) {
        // The images come before the state, which has the list of their copies.
        if task == Task::Backup && matches!(selection, Selection::State) && includes_images(&args) {
            results.images = images::wait(&connection, &mut progress).await?;
            results.failed.extend(images::failures(&results.images));
        }
        let what = if matches!(selection, Selection::State) { "the cluster's state" } else { "claims" };
        progress.begin(&format!("Running the {} of {what}", task.name()));
        let selection_results = request_and_wait(&connection, task, selection, &mut progress).await?;
        if selection_results.failed.is_empty() {
            progress.done();
        } else {
            progress.fail();
        }
        results.merge(selection_results);
    }

    show(args.output, &results, || results.render());
    let mut errors = Vec::new();
    for (subject, reason) in &results.failed {
        errors.push(refused(format!("the {} of {subject} failed: {reason}", task.name())));
    }
    fail_if_any(errors)
}

/// Returns the subjects that the arguments select, in the order in which the task runs for them.
fn selections(connection: &Connection, task: Task, args: &SelectionArgs) -> Vec<Selection> {
    let claims = match &args.subject {
        Some(SubjectName::State) => return vec![Selection::State],
        Some(SubjectName::Claim(name)) => Selection::Claim(connection.claim_name(args.namespace.as_deref(), name)),
        None => Selection::Claims(args.namespace.clone()),
    };
    let is_whole_cluster = args.subject.is_none() && args.namespace.is_none();
    // The list of a claim's backups is part of the state. So a backup of any claim is followed by one of the state.
    if is_whole_cluster || task == Task::Backup { vec![claims, Selection::State] } else { vec![claims] }
}

/// Whether the arguments select the whole cluster or its state. Imported images belong to no claim and no namespace.
fn includes_images(args: &SelectionArgs) -> bool {
    match args.subject {
        Some(SubjectName::State) => true,
        Some(SubjectName::Claim(_)) => false,
        None => args.namespace.is_none(),
    }
}

/// Fails if the cluster has no store, or if the namespace does not exist. A deleted namespace can still be pruned while it
/// has backups.
async fn check_store_and_namespace(connection: &Connection, task: Task, namespace: Option<&str>) -> Result<(), Error> {
    let store = connection.store().await?;
    let Some(namespace) = namespace else { return Ok(()) };
    let has_records = store.subjects.iter().any(|summary| summary.subject.namespace == namespace);
    if task == Task::Prune && has_records {
        return Ok(());
    }
    overview::check_namespace(&connection.client, namespace).await
}

/// Returns the claims of a namespace or of the cluster that are not backed up, each with the reason.
async fn claims_without_backups(
    connection: &Connection,
    namespace: Option<&str>,
) -> Result<BTreeMap<String, String>, Error> {
    let path = match namespace {
        Some(namespace) => format!("/api/v1/namespaces/{}/persistentvolumeclaims", encode(namespace)),
        None => "/api/v1/persistentvolumeclaims".to_owned(),
    };
    let list = match connection.client.list(&path).await {
        Ok(list) => list,
        Err(error) if error.code() == Some(403) => {
            eprintln!("barque: the claims that are skipped cannot be named: {error}");
            return Ok(BTreeMap::new());
        }
        Err(error) => return Err(error.into()),
    };
    let claims: Vec<PersistentVolumeClaim> =
        views::items(&list).map_err(|error| refused(format!("failed to decode a claim: {error}")))?;

    let mut reasons = BTreeMap::new();
    for claim in claims {
        // `omission` gives the reason if a request for all claims leaves this claim out.
        if let Some(reason) = schedule::omission(&claim) {
            let namespace = claim.metadata.namespace.unwrap_or_default();
            let name = claim.metadata.name.unwrap_or_default();
            reasons.insert(format!("{namespace}/{name}"), reason.to_owned());
        }
    }
    Ok(reasons)
}

/// Requests a task, and waits until it has ended for every subject.
pub async fn request_and_wait(
    connection: &Connection,
    task: Task,
    selection: Selection,
    progress: &mut Progress,
) -> Result<Results, Error> {
    let is_single_subject = !matches!(selection, Selection::Claims(_));
    // `verdict` recognizes a success by a time that differs from the one before the request.
    let previous_successes = last_successes(&connection.store().await?, task);
    // The master answers with the subjects that the selection stands for.
    let mut waiting: Vec<Subject> = connection.ask(Request::Run(task, selection)).await?;
    let total = waiting.len();

    let mut results = Results::default();
    while !waiting.is_empty() {
        let mut summaries = poll(connection).await?;
        let mut detail = String::new();
        // Each subject that is still pending goes back into `waiting`.
        for subject in std::mem::take(&mut waiting) {
            let summary = summaries.remove(&subject);
            let verdict = verdict(task, summary.as_ref(), previous_successes.get(&subject).copied());
            if verdict == Verdict::Pending {
                detail = progress_detail(task, &subject, summary).unwrap_or(detail);
                waiting.push(subject);
            } else {
                results.add_reason(&subject, &verdict, is_single_subject);
                results.subjects.extend(summary);
            }
        }
        // Updates the line of progress, as in "2 of 5".
        progress.long_news(&format!("{} of {total}{detail}", total - waiting.len()));
    }
    Ok(results)
}

/// Returns the end of the line of progress, if the task is running for this subject now.
fn progress_detail(task: Task, subject: &Subject, summary: Option<Summary>) -> Option<String> {
    let run = summary?.run.filter(|run| run.task == task)?;
    Some(format!(", {subject} {}", text::progress(run.progress)))
}

/// Waits briefly, and returns the summary of each subject. Fails if the cluster has stopped its backups meanwhile.
async fn poll(connection: &Connection) -> Result<BTreeMap<Subject, Summary>, Error> {
    tokio::time::sleep(POLL_INTERVAL).await;
    let store = connection.store().await?;
    // `superseded_by` names another cluster that has taken the store over. The headline states either reason.
    if !store.enabled || store.superseded_by.is_some() {
        return Err(refused(store.headline()));
    }
    Ok(store.subjects.into_iter().map(|summary| (summary.subject.clone(), summary)).collect())
}

// Reasons why a task did not run.
const DELETED: &str = "the claim was deleted";
const RESTORING: &str = "it is being restored";

/// The state of a requested task for one subject.
#[derive(Debug, PartialEq, Eq)]
enum Verdict<'a> {
    Pending,
    Done,
    /// The task did not run, for this reason. That is a failure only if the user has named this subject.
    Omitted(&'a str),
    Failed(&'a str),
}

/// Judges a requested task by the subject's summary, which is `None` if its record is gone. `previous_success` is the time
/// of the task's last success before the request.
fn verdict(task: Task, summary: Option<&Summary>, previous_success: Option<Timestamp>) -> Verdict<'_> {
    let Some(summary) = summary else {
        // The last prune of a deleted claim removes its record.
        return if task == Task::Prune { Verdict::Done } else { Verdict::Omitted(DELETED) };
    };
    if summary.requested.contains(&task) || summary.run.as_ref().is_some_and(|run| run.task == task) {
        return Verdict::Pending;
    }
    if summary.cancelled.contains_key(&task) {
        return Verdict::Failed("it was cancelled");
    }
    if let Some(failure) = summary.failures.get(&task) {
        return Verdict::Failed(&failure.message);
    }
    // A summary has no time of the last prune, so a prune without a failure counts as done, except during a restore.
    if task == Task::Prune {
        return if summary.restore.is_some() { Verdict::Omitted(RESTORING) } else { Verdict::Done };
    }
    if last_success(summary, task) != previous_success {
        return Verdict::Done;
    }
    verdict_on_dropped_request(task, summary)
}

/// Finds out why the cluster has dropped the request for a backup or a drill without running it.
fn verdict_on_dropped_request(task: Task, summary: &Summary) -> Verdict<'static> {
    if summary.deleted.is_some() {
        Verdict::Omitted(DELETED)
    } else if summary.restore.is_some() {
        Verdict::Failed(RESTORING)
    } else if task == Task::Drill && summary.last_backup.is_none() {
        Verdict::Failed("it has no backup yet")
    } else {
        Verdict::Failed("it has no volume yet; start a pod with it")
    }
}

fn last_successes(store: &Overview, task: Task) -> BTreeMap<Subject, Timestamp> {
    store.subjects.iter().filter_map(|summary| Some((summary.subject.clone(), last_success(summary, task)?))).collect()
}

/// Returns the time of the last successful backup or drill.
fn last_success(summary: &Summary, task: Task) -> Option<Timestamp> {
    match task {
        Task::Backup => summary.last_backup.as_ref().map(|backup| backup.time),
        _ => summary.last_drill.as_ref().map(|drill| drill.time),
    }
}

#[cfg(test)]
mod tests {
    use backup_model::restore::Restore;

    use super::*;

    #[test]
    fn task_that_did_not_run_is_not_done() {
        let time = Timestamp::UNIX_EPOCH;
        let deleted = Summary { deleted: Some(time), ..Summary::default() };
        let restoring = Summary { restore: Some(Restore::default()), ..Summary::default() };
        let cancelled = Summary { cancelled: [(Task::Prune, time)].into(), ..Summary::default() };
        for (task, summary, expected) in [
            (Task::Backup, None, Verdict::Omitted("the claim was deleted")),
            (Task::Backup, Some(&deleted), Verdict::Omitted("the claim was deleted")),
            (Task::Backup, Some(&restoring), Verdict::Failed("it is being restored")),
            (Task::Prune, None, Verdict::Done),
            (Task::Prune, Some(&restoring), Verdict::Omitted("it is being restored")),
            (Task::Prune, Some(&cancelled), Verdict::Failed("it was cancelled")),
        ] {
            assert_eq!(verdict(task, summary, None), expected);
        }
    }
}
