//! `barque backup cancel`.

use std::collections::BTreeSet;

use backup_model::api::Request;
use backup_model::{Subject, Summary, Task};

use super::args::{CancelArgs, SubjectName};
use super::connection::{Connection, POLL_INTERVAL};
use crate::Error;
use crate::progress::Progress;

/// Cancels a run, and waits until its node has killed its command and has run the post hooks.
pub async fn run(args: CancelArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let claim = match &args.subject {
        SubjectName::Claim(name) => Some(connection.claim(args.namespace.as_deref(), name)),
        SubjectName::State => None,
    };
    let cancelled: Vec<(Subject, BTreeSet<Task>)> = connection.ask(Request::Cancel(claim)).await?;
    let is_ending = |one: &Summary| {
        one.run.as_ref().is_some_and(|run| run.is_cancelled) && cancelled.iter().any(|(own, _)| *own == one.subject)
    };
    let mut progress = Progress::new();
    progress.begin("Waiting for the run to end");
    // Masters drop the run if its node stays silent, so this ends.
    while connection.store().await?.subjects.iter().any(is_ending) {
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
