//! `barque backup now`, `drill` and `prune`. The cluster does the work, and continues if the command is interrupted.

use std::collections::BTreeMap;

use backup_model::api::{Request, Selection};
use backup_model::{Subject, Summary, Task, text};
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
}

impl Results {
    pub fn failure(&self) -> Option<&String> {
        self.failed.values().next()
    }
}

pub async fn run(task: Task, args: SelectionArgs) -> Result<(), Error> {
    let (connection, mut progress, mut all) = (Connection::open(&args.cluster)?, Progress::new(), Results::default());
    let claims = match &args.subject {
        None => Some(Selection::Claims(args.namespace.clone())),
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
        all.subjects.extend(results.subjects);
        all.failed.extend(results.failed);
    }
    show(args.output, &all, || overview::table(&all.subjects));
    match all.failed.first_key_value() {
        None => Ok(()),
        Some((subject, reason)) => Err(refused(format!("the {} of {subject} failed: {reason}", task.name()))),
    }
}

/// Requests a task, and waits until it has ended for every subject.
pub async fn complete(
    connection: &Connection,
    task: Task,
    selection: Selection,
    progress: &mut Progress,
) -> Result<Results, Error> {
    let last_success = |one: &Summary| match task {
        Task::Backup => one.last_backup.as_ref().map(|backup| backup.time),
        _ => one.last_drill.as_ref().map(|drill| drill.time),
    };
    let before: BTreeMap<_, _> =
        connection.store().await?.subjects.iter().map(|it| (it.subject.clone(), last_success(it))).collect();
    let mut waiting: Vec<Subject> = connection.ask(Request::Run(task, selection)).await?;
    let (total, mut results) = (waiting.len(), Results::default());
    while !waiting.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let store = connection.store().await?;
        if !store.enabled || store.superseded_by.is_some() {
            return Err(refused(store.headline()));
        }
        let (mut all, mut news): (BTreeMap<_, _>, _) =
            (store.subjects.into_iter().map(|it| (it.subject.clone(), it)).collect(), String::new());
        for one in std::mem::take(&mut waiting).iter().filter_map(|subject| all.remove(subject)) {
            let run = one.run.as_ref().filter(|run| run.task == task);
            if run.is_some() || one.requested.contains(&task) {
                news = run.map_or(news, |run| format!(", {} {}", one.subject, text::progress(run.progress)));
                waiting.push(one.subject);
                continue;
            }
            let has_run = task == Task::Prune || last_success(&one) != before.get(&one.subject).copied().flatten();
            let failure = match one.failures.get(&task) {
                Some(failure) => Some(failure.message.as_str()),
                None if has_run || one.deleted.is_some() => None,
                None if one.restore.is_some() => Some("it is being restored"),
                None if task == Task::Drill => Some("it has no backup yet"),
                None => Some("it has no volume yet; start a pod with it"),
            };
            results.failed.extend(failure.map(|reason| (one.subject.to_string(), reason.to_owned())));
            results.subjects.push(one);
        }
        progress.long_news(&format!("{} of {total}{news}", total - waiting.len()));
    }
    Ok(results)
}
