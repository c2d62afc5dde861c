//! Whether a session is valid, from the responses of all masters.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// How long an acceptance waits for a refusal. A master that is cut off accepts a revoked session, and answers first.
const GRACE: Duration = Duration::from_millis(150);

/// The verdict of these status codes; `None` if no master has checked the session.
pub async fn is_accepted(mut statuses: FuturesUnordered<impl Future<Output = Option<u16>>>) -> Option<bool> {
    loop {
        match statuses.next().await? {
            Some(401) => return Some(false),
            Some(429 | 500..) | None => {}
            Some(_) => break,
        }
    }
    let refusal = statuses.any(|status| std::future::ready(status == Some(401)));
    Some(tokio::time::timeout(GRACE, refusal).await != Ok(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusal_outweighs_a_quicker_acceptance_and_overload_is_no_verdict() {
        for (responses, expected) in [
            ([(1, Some(200)), (20, Some(401))], Some(false)),
            ([(1, Some(200)), (900, Some(401))], Some(true)),
            ([(1, None), (900, Some(200))], Some(true)),
            ([(1, Some(429)), (2, Some(503))], None),
        ] {
            let statuses = responses.into_iter().map(|(delay, status)| async move {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                status
            });
            assert_eq!(is_accepted(statuses.collect()).await, expected, "{responses:?}");
        }
    }
}
