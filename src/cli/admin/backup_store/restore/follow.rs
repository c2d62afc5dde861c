//! Waits for restores, and shows their progress.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backup_model::api::{ClaimName, Request};
use backup_model::{Subject, Summary, Task, text};

use crate::Error;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL, refused};
use crate::progress::Progress;

/// How long the command waits when no pod uses the remaining claims.
const PODS_WAIT: Duration = Duration::from_secs(5);

/// Waits until each claim has its snapshot.
pub async fn restores(connection: &Connection, mut waiting: Vec<(Subject, String)>) -> Result<(), Error> {
    let (mut progress, mut last_active, mut results) = (Progress::new(), Instant::now(), Vec::new());
    if !waiting.is_empty() {
        progress.begin("Restoring (this continues after Ctrl-C)");
    }
    while !waiting.is_empty() && last_active.elapsed() < PODS_WAIT {
        let (all, mut news) = (poll(connection).await?, None);
        for (subject, snapshot) in std::mem::take(&mut waiting) {
            let one = all.get(&subject).filter(|one| one.restore.is_some() || one.restored.as_ref() == Some(&snapshot));
            let one = one.ok_or_else(|| refused(format!("the restore of {subject} was cancelled")))?;
            if let Some(failure) = one.failures.get(&Task::Restore) {
                progress.fail();
                let has_former = one.restore.as_ref().is_some_and(|restore| restore.former.is_some());
                let cancel = if has_former { ", or --cancel to return to the claim's former volume" } else { "" };
                return Err(refused(format!(
                    "the restore of {subject} failed: {}. Its pods wait while the cluster retries. Pass --at for another \
                     backup{cancel}",
                    failure.message
                )));
            }
            match &one.restore {
                None => results.push(format!("Claim {subject} is restored.")),
                Some(restore) => {
                    if !restore.awaits_pod {
                        (last_active, news) = (Instant::now(), Some(describe(one)));
                    }
                    waiting.push((subject, snapshot));
                }
            }
        }
        progress.long_news(&news.unwrap_or_default());
    }
    progress.done();
    results.extend(
        waiting
            .iter()
            .map(|(subject, _)| format!("Claim {subject} is filled when a pod first uses it; the pod waits for that.")),
    );
    results.iter().for_each(|line| println!("{line}"));
    Ok(())
}

pub async fn cancel(connection: &Connection, claim: ClaimName) -> Result<(), Error> {
    let (subject, mut progress): (Subject, _) = (connection.ask(Request::CancelRestore(claim)).await?, Progress::new());
    progress.begin("Cancelling the restore");
    while let Some(one) = poll(connection).await?.get(&subject).filter(|one| one.restore.is_some()) {
        progress.long_news(&describe(one));
    }
    progress.done();
    println!("Claim {subject} has its former volume again.");
    Ok(())
}

async fn poll(connection: &Connection) -> Result<BTreeMap<Subject, Summary>, Error> {
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(connection.store().await?.subjects.into_iter().map(|one| (one.subject.clone(), one)).collect())
}

fn describe(one: &Summary) -> String {
    match (&one.run, one.restore.as_ref().and_then(|restore| restore.waits_for.as_ref())) {
        (Some(run), _) => format!("{} on {}: {}", one.subject, run.executor, text::progress(run.progress)),
        (None, Some(what)) => format!("{} waits for {what}", one.subject),
        (None, None) => one.subject.to_string(),
    }
}
