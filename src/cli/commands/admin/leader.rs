//! Requests that only the leader answers: it is looked for, and asked again when it changes meanwhile.

use std::time::Duration;

use client::{Address, Call, Client};
use http::Method;
use serde_json::Value;
use tokio::time::Instant;

use crate::admin::{quorum, status};
use crate::{Error, refusal};

/// Pause before the leader is looked for again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Sends `body` to the leader, which may safely get it twice, until it is answered or `deadline` has passed.
///
/// # Errors
/// [`Error::Client`] with the refusal, or with the reason why no leader answered; [`Error::NoQuorum`]; [`Error::Failed`] if
/// this machine is outside the leader's network.
pub async fn ask(client: &Client, path: &str, body: &Value, deadline: Duration) -> Result<Value, Error> {
    let request = Call::new(Method::POST, path).json(body).repeatable();
    quorum::guard(client, retry(client, path, request, deadline)).await
}

/// As [`ask`], but a request that may have reached the leader is not repeated.
pub async fn ask_once(client: &Client, path: &str, body: &Value, deadline: Duration) -> Result<Value, Error> {
    let request = Call::new(Method::POST, path).json(body);
    quorum::guard(client, retry(client, path, request, deadline)).await
}

async fn retry(client: &Client, path: &str, request: Call, deadline: Duration) -> Result<Value, Error> {
    let end = Instant::now() + deadline;
    let mut rounds_outside = 0;
    loop {
        let views = status::masters(client).await?;
        if let Some(name) = status::hidden_leader(&views) {
            rounds_outside += 1;
            if rounds_outside >= views.len() {
                return Err(status::outside_error(&name));
            }
            // A load balancer may give the next connection to the leader.
            client.reconnect();
            tokio::time::sleep(RETRY_AFTER).await;
            continue;
        }
        let answer = match leader(&views) {
            Some(leader) => {
                let left = end.saturating_duration_since(Instant::now()).max(RETRY_AFTER);
                let send = async |call: Call| client.request_to(&leader, call.deadline(left)).await?.json(path);
                // A leader that has lost its quorum, and not noticed yet, would refuse the request for a misleading reason.
                match send(quorum::probe()).await {
                    Err(error) if !refusal::lacks_permission(&error) => Err(error),
                    // Only the request itself shows whether the caller has the permission that matters.
                    _ => send(request.clone()).await,
                }
            }
            None => {
                let reason = |(_, address, view): status::View| match view {
                    Ok(view) => format!("{address} is a {}", view["role"].as_str().unwrap_or("master")),
                    Err(reason) => reason,
                };
                let reasons: Vec<String> = views.into_iter().map(reason).collect();
                let reasons = format!("the leader is not among the reachable masters: {}", reasons.join("; "));
                Err(client::Error::Unreachable { after: deadline, reasons })
            }
        };
        match answer {
            Err(error) if error.is_transient() && Instant::now() + RETRY_AFTER < end => {
                tokio::time::sleep(RETRY_AFTER).await;
            }
            answer => return Ok(answer?),
        }
    }
}

fn leader(views: &[status::View]) -> Option<Address> {
    let leads = |view: &&status::View| view.2.as_ref().is_ok_and(|view| view["role"] == "leader");
    views.iter().find(leads).map(status::route)
}
