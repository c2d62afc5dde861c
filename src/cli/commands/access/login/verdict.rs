//! Combines the answers of all masters into one verdict on whether a session is still valid.
//!
//! Before the credential plugin hands a cached session to kubectl, it tries the token at every master at once. One
//! refusal outweighs any acceptance, because a master that is cut off from the others does not know about a recent
//! revocation.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// How long to wait for a refusal after the first acceptance. A master that is cut off tends to answer first.
const GRACE: Duration = Duration::from_millis(150);
const UNAUTHORIZED: u16 = 401;

/// Returns whether the masters accept the session, or `None` if none of them could check it.
///
/// Each future yields the HTTP status code of one master, or `None` if that master has not answered.
pub async fn is_accepted(mut statuses: FuturesUnordered<impl Future<Output = Option<u16>>>) -> Option<bool> {
    // Wait for the first master that has checked the token.
    loop {
        let status = statuses.next().await?;
        match status {
            Some(UNAUTHORIZED) => return Some(false),
            // This master is overloaded, failing or unreachable.
            Some(429 | 500..) | None => {}
            // Even a 403 shows that the token was authenticated.
            Some(_) => break,
        }
    }

    let any_refusal = statuses.any(|status| std::future::ready(status == Some(UNAUTHORIZED)));
    let is_refused = tokio::time::timeout(GRACE, any_refusal).await.unwrap_or(false);
    Some(!is_refused)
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
