//! `barque backup now`, `drill` and `prune`. The cluster does the work, and continues if the command is interrupted.

use std::collections::BTreeMap;

use backup_model::api::{Request, Selection};
use backup_model::{Subject, Summary, Task, schedule, text};
use base::percent::encode;
use explain::text::{paragraph, printable};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Serialize;

use super::args::{SelectionArgs, SubjectName};
use super::connection::{Connection, POLL_INTERVAL, refused};
use super::overview;
use crate::Error;
use crate::insight::request::show;
use crate::progress::Progress;

/// The results of a task; the output with `-o json`.
#[derive(Default, Serialize)]
pub struct Results {
    subjects: Vec<Summary>,
    /// The reasons, by subject.
    failed: BTreeMap<String, String>,
    /// The claims that were left out on purpose, with the reasons.
    skipped: BTreeMap<String, String>,
}

impl Results {
    pub fn failure(&self) -> Option<&String> {
        self.failed.values().next()
    }

    fn render(&self) -> String {
        let mut text = if self.subjects.is_empty() {
            "There was nothing to do.\n".into()
        } else {
            overview::table(&self.subjects)
        };
        for (claim, reason) in &self.skipped {
            text += &paragraph("", &printable(&format!("Skipped {claim}: {reason}.")));
        }
        text
    }
}

pub async fn run(task: Task, args: SelectionArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let mut progress = Progress::new();
    let mut all = Results::default();
    let claims = match &args.subject {
        None => {
            all.skipped = omissions(&connection, task, args.namespace.as_deref()).await?;
            Some(Selection::Claims(args.namespace.clone()))
        }
        Some(SubjectName::Claim(name)) => Some(Selection::Claim(connection.claim(args.namespace.as_deref(), name))),
        Some(SubjectName::State) => None,
    };
    // The state's backup comes last, because it has the catalog of the others.
    let with_state = task == Task::Backup || matches!(claims, None | Some(Selection::Claims(None)));
    for (what, selection) in [("claims", claims), ("the cluster's state", with_state.then_some(Selection::State))] {
        let Some(selection) = selection else { continue };
        progress.begin(&format!("Running the {} of {what}", task.name()));
        let results = complete(&connection, task, selection, &mut progress).await?;
        if results.failed.is_empty() {
            progress.done()
        } else {
            progress.fail()
        }
        // A claim may have got its volume since it was listed.
        for one in &results.subjects {
            all.skipped.remove(&one.subject.to_string());
        }
        all.subjects.extend(results.subjects);
        all.failed.extend(results.failed);
        all.skipped.extend(results.skipped);
    }
    show(args.output, &all, || all.render());
    let describe = |(subject, reason): (&String, &String)| format!("the {} of {subject} failed: {reason}", task.name());
    let mut failures: Vec<Error> = all.failed.iter().map(describe).map(refused).collect();
    let Some(last) = failures.pop() else { return Ok(()) };
    failures.iter().for_each(|error| eprintln!("barque: {error}"));
    Err(last)
}

/// The claims that a task for a whole namespace or cluster leaves out, with the reasons. Fails if there is no such
/// namespace, unless it has left backups to prune.
async fn omissions(
    connection: &Connection,
    task: Task,
    namespace: Option<&str>,
) -> Result<BTreeMap<String, String>, Error> {
    let store = connection.store().await?;
    let mut scope = String::new();
    if let Some(namespace) = namespace {
        let has_records = store.subjects.iter().any(|one| one.subject.namespace == namespace);
        if task != Task::Prune || !has_records {
            overview::check_namespace(&connection.client, namespace).await?;
        }
        scope = format!("/namespaces/{}", encode(namespace));
    }
    let mut omitted = BTreeMap::new();
    if task == Task::Prune {
        return Ok(omitted);
    }
    let listed = match connection.client.list(&format!("/api/v1{scope}/persistentvolumeclaims")).await {
        Err(error) if error.code() == Some(403) => {
            eprintln!("barque: the claims that are skipped cannot be named: {error}");
            return Ok(omitted);
        }
        listed => listed?,
    };
    let claims = views::items::<PersistentVolumeClaim>(&listed);
    for claim in claims.map_err(|error| refused(format!("failed to decode a claim: {error}")))? {
        if let Some(reason) = schedule::omission(&claim) {
            let namespace = claim.metadata.namespace.unwrap_or_default();
            let name = claim.metadata.name.unwrap_or_default();
            omitted.insert(format!("{namespace}/{name}"), reason.to_owned());
        }
    }
    Ok(omitted)
}

/// Requests a task, and waits until it has ended for every subject.
pub async fn complete(
    connection: &Connection,
    task: Task,
    selection: Selection,
    progress: &mut Progress,
) -> Result<Results, Error> {
    let is_named = !matches!(selection, Selection::Claims(_));
    let before: BTreeMap<_, _> =
        connection.store().await?.subjects.iter().map(|it| (it.subject.clone(), last_success(it, task))).collect();
    let mut waiting: Vec<Subject> = connection.ask(Request::Run(task, selection)).await?;
    let total = waiting.len();
    let mut results = Results::default();
    while !waiting.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let store = connection.store().await?;
        if !store.enabled || store.superseded_by.is_some() {
            return Err(refused(store.headline()));
        }
        let mut all: BTreeMap<_, _> = store.subjects.into_iter().map(|it| (it.subject.clone(), it)).collect();
        let mut news = String::new();
        for subject in std::mem::take(&mut waiting) {
            let summary = all.remove(&subject);
            match verdict(task, summary.as_ref(), before.get(&subject).copied().flatten()) {
                Verdict::Pending => {
                    if let Some(run) = summary.and_then(|one| one.run).filter(|run| run.task == task) {
                        news = format!(", {subject} {}", text::progress(run.progress));
                    }
                    waiting.push(subject);
                    continue;
                }
                Verdict::Done => {}
                Verdict::Omitted(reason) if !is_named => {
                    results.skipped.insert(subject.to_string(), reason.to_owned());
                }
                Verdict::Omitted(reason) | Verdict::Failed(reason) => {
                    results.failed.insert(subject.to_string(), reason.to_owned());
                }
            }
            results.subjects.extend(summary);
        }
        progress.long_news(&format!("{} of {total}{news}", total - waiting.len()));
    }
    Ok(results)
}

/// The outcome of a requested task.
#[derive(Debug, PartialEq, Eq)]
enum Verdict<'a> {
    Pending,
    Done,
    /// It was not done, which is a failure only if the subject was named.
    Omitted(&'a str),
    Failed(&'a str),
}

/// `summary` is `None` if the record is gone, and `before` is the task's last success before the request.
fn verdict(task: Task, summary: Option<&Summary>, before: Option<Timestamp>) -> Verdict<'_> {
    const DELETED: Verdict<'static> = Verdict::Omitted("the claim was deleted");
    const RESTORING: &str = "it is being restored";
    let Some(one) = summary else {
        // The last prune of a deleted claim removes its record.
        return if task == Task::Prune { Verdict::Done } else { DELETED };
    };
    if one.requested.contains(&task) || one.run.as_ref().is_some_and(|run| run.task == task) {
        return Verdict::Pending;
    }
    if one.cancelled.contains_key(&task) {
        return Verdict::Failed("it was cancelled");
    }
    if let Some(failure) = one.failures.get(&task) {
        return Verdict::Failed(&failure.message);
    }
    match task {
        Task::Prune if one.restore.is_some() => Verdict::Omitted(RESTORING),
        Task::Prune => Verdict::Done,
        _ if last_success(one, task) != before => Verdict::Done,
        _ if one.deleted.is_some() => DELETED,
        _ if one.restore.is_some() => Verdict::Failed(RESTORING),
        Task::Drill if one.last_backup.is_none() => Verdict::Failed("it has no backup yet"),
        _ => Verdict::Failed("it has no volume yet; start a pod with it"),
    }
}

fn last_success(one: &Summary, task: Task) -> Option<Timestamp> {
    match task {
        Task::Backup => one.last_backup.as_ref().map(|backup| backup.time),
        _ => one.last_drill.as_ref().map(|drill| drill.time),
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
