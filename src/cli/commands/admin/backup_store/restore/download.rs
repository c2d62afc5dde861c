//! Waits while a master downloads a backup of the cluster's state from the backup store. That can take longer than one
//! request, so the master answers null until it has finished, and the command asks again.

use std::time::Duration;

use tokio::time::Instant;

use crate::Error;
use crate::admin::backup_store::connection::POLL_INTERVAL;
use crate::admin::backup_store::errors::refused;

/// A master runs one download at a time, so this includes the wait for those of other commands.
const DEADLINE: Duration = Duration::from_mins(30);

/// Calls `ask` until it returns a result. `what` names the download in the error.
pub async fn wait<T, F>(what: &str, ask: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<Option<T>, Error>>,
{
    let started = Instant::now();
    while started.elapsed() < DEADLINE {
        if let Some(result) = ask().await? {
            return Ok(result);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(refused(format!(
        "failed to download {what} within {} minutes: check the masters' connection to the store, and repeat the command",
        DEADLINE.as_secs() / 60
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn download_that_never_ends_fails_at_the_deadline() {
        let error = wait("the catalog", || async { Ok(None::<()>) }).await.unwrap_err();
        assert!(error.to_string().contains("failed to download the catalog within 30 minutes"), "{error}");
    }
}
