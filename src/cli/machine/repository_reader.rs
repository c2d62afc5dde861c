//! Reads a repository of the backup store through the masters, for `barque restore` and `barque backup dump`.

use std::sync::Arc;
use std::time::Duration;

use backup_model::job::Output;
use backup_model::{JobError, Progress};
use bucket::Relay;
use commands::admin::backup_store::errors::refused;
use commands::{Error, RepositoryRead};
use repository::Monitor;

/// Reading a backup recurses as deep as its directories are nested.
const STACK_BYTES: usize = 8 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the operation on a thread of its own, because it blocks. The inner result is the operation's; the outer error says
/// that it could not be run.
pub async fn run(
    read: RepositoryRead,
    on_progress: &mut dyn FnMut(Progress),
) -> Result<Result<Output, JobError>, Error> {
    let RepositoryRead { client, foreign_store, repository: source, operation } = read;
    let subject = source.subject.clone();
    let store = match foreign_store {
        Some(store) => Relay::to_foreign_store(client, &store),
        // The last two arguments are for a node that runs a backup: the name of its run, and presigned URLs.
        None => Relay::new(client, "", None),
    };
    let runtime = tokio::runtime::Handle::current();
    let no_input = Box::new(std::io::empty());
    let monitor = Arc::new(Monitor::default());
    let job = {
        let monitor = Arc::clone(&monitor);
        move || repository::execute(Box::new(store), &source, operation, no_input, runtime, &monitor)
    };

    let (sender, mut receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || sender.send(job()).is_ok())
        .map_err(|error| refused(format!("failed to start a thread: {error}")))?;
    loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut receiver).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(_)) => return Err(refused(format!("reading the backup of {subject} has crashed"))),
            Err(_) => on_progress(monitor.progress()),
        }
    }
}
