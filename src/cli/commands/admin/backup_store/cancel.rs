//! `barque backup cancel`: stops a *task* of a *subject*, whether the task is running or only requested.
//!
//! A subject is a PersistentVolumeClaim or the cluster's state. A task is a backup, a drill (trial restore) or a prune
//! (deletion of expired backups). A *run* is one execution of a task.

use std::collections::BTreeSet;

use backup_model::api::Request;
use backup_model::{Subject, Summary, Task};

use super::args::{CancelArgs, SubjectName};
use super::connection::{Connection, POLL_INTERVAL};
use crate::Error;
use crate::progress::Progress;

/// Cancels the tasks, and waits until their node has stopped its work and has run the pods' post-backup hooks.
pub async fn run(args: CancelArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let claim = match &args.subject {
        SubjectName::Claim(name) => Some(connection.claim_name(args.namespace.as_deref(), name)),
        SubjectName::State => None,
    };
    let cancelled: Vec<(Subject, BTreeSet<Task>)> = connection.ask(Request::Cancel(claim)).await?;

    // A cancelled run stays in its subject's summary until it has stopped.
    let is_still_stopping = |summary: &Summary| {
        let is_ours = cancelled.iter().any(|(subject, _)| *subject == summary.subject);
        is_ours && summary.run.as_ref().is_some_and(|run| run.is_cancelled)
    };
    let mut progress = Progress::new();
    progress.begin("Waiting for the run to end");
    // This loop needs no deadline: masters drop the run if its node stays silent.
    while connection.store().await?.subjects.iter().any(is_still_stopping) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    progress.done();

    for (subject, tasks) in &cancelled {
        for task in tasks {
            println!("The {} of {subject} is cancelled.", task.name());
        }
    }
    Ok(())
}
