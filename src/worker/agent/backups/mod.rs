//! This node's backups, drills and restores. Heartbeats name the runs, and a child process does each one's work.

mod hooks;
mod run;
mod tasks;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use crate::context::Context;

/// The runs that work at once. Each takes up to 300 MB.
const RUNS_AT_ONCE: usize = 2;
/// How long a stopping agent waits for [`clean_up`]. The next one does the rest.
pub(crate) const CLEAN_UP_DEADLINE: std::time::Duration = std::time::Duration::from_secs(5);

/// Does the runs that masters assign to this node.
pub(crate) async fn perform_runs(context: Arc<Context>) {
    let mut assigned = context.backup_runs.subscribe();
    clean_up(&context).await;
    let permits = Semaphore::new(RUNS_AT_ONCE);
    let (mut known, mut running) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        tokio::select! {
            // A master that lags may omit a run, or name a finished one. So only a refused request ends a run.
            Ok(()) = assigned.changed() => {
                for name in assigned.borrow_and_update().iter().filter(|name| known.insert((*name).clone())) {
                    running.push(Box::pin(run::perform(&context, name.clone(), &permits)));
                }
            }
            Some(name) = running.next() => drop(known.remove(&name)),
            else => return,
        }
    }
}

/// Removes the snapshots of interrupted runs, and runs their post hooks. An agent does this when it starts and when it stops.
pub(crate) async fn clean_up(context: &Context) {
    context.volumes.recover_from_backups().await;
    hooks::run_all_pending(context).await;
}
