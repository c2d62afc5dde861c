//! Ends a command within seconds when the cluster has no quorum, while it may wait as long as an election takes.

use std::time::Duration;

use client::{Call, Client};
use tokio::time::Instant;

use crate::Error;
use crate::admin::status;

/// Deadline for a guarded request: it covers an election, also with timers of several seconds.
pub const DEADLINE: Duration = Duration::from_secs(60);
/// Interval between checks; most commands are done before the first.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the quorum must be missing: a master that restarts is back sooner.
const PATIENCE: Duration = Duration::from_secs(4);
/// How long no master at all may answer.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Runs `work`, unless the quorum is missing for some seconds, or no master answers.
///
/// # Errors
/// That of `work`; [`Error::NoQuorum`]; [`Error::Client`] with the reason why no master answers.
pub async fn guard<T, E: Into<Error>>(client: &Client, work: impl Future<Output = Result<T, E>>) -> Result<T, Error> {
    tokio::select! {
        biased;
        outcome = Box::pin(work) => outcome.map_err(Into::into),
        error = Box::pin(watch(client)) => Err(error),
    }
}

/// Waits until a leader confirms that it has a quorum.
///
/// # Errors
/// As [`guard`].
pub async fn require(client: &Client) -> Result<(), Error> {
    guard(client, client.json(probe().deadline(DEADLINE))).await.map(drop)
}

/// A small read that a master answers only with the confirmation of a quorum.
pub fn probe() -> Call {
    Call::get("/api/v1/namespaces?limit=1")
}

/// Returns only when waiting is pointless.
async fn watch(client: &Client) -> Error {
    let mut missing_since = None;
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        // A master that refuses this user its status is up, and answers the request itself.
        let Ok(views) = health::survey::masters_without_retry(client).await else { continue };
        // The masters may only be slow: any response counts.
        if status::best(&views).is_none()
            && let Err(error) = client.request(Call::get("/livez").deadline(SILENCE_MAX)).await
        {
            return error.into();
        }
        match status::missing_quorum(views) {
            Some(reason) if missing_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE => {
                return Error::NoQuorum(reason);
            }
            Some(_) => {}
            None => missing_since = None,
        }
    }
}
