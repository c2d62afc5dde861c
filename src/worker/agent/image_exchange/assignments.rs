//! Fetches the images that the masters assign to this node, one at a time, so that pods' own fetches find a turn.

use std::sync::Arc;

use image_model::api::Sources;
use image_model::{Assignment, Digest, Purpose};
use tokio::time::Instant;

use super::exchange::Exchange;
use super::limits::SOURCE_CHECK_INTERVAL;
use super::outcome::FetchError;
use crate::context::Context;
use crate::images::pull_copy;

/// After so many attempts at which every source has failed, the masters are told, since another node may reach them.
const ATTEMPTS_BEFORE_REPORT: u32 = 3;

/// Follows the instructions, and retries failed assignments for as long as they stand.
pub(super) async fn fulfill(context: Arc<Context>) {
    let exchange = &context.exchange;
    let mut instructions = exchange.assignments.subscribe();
    loop {
        let next = next_assignment(exchange, &instructions.borrow_and_update());
        if let Some((assignment, sources)) = next {
            attempt(&context, &assignment, &sources).await;
            continue;
        }
        let retry_at = exchange.state().setbacks.values().map(|setback| setback.retry_at).min();
        let retry = async {
            match retry_at {
                Some(retry_at) => tokio::time::sleep_until(retry_at).await,
                None => std::future::pending().await,
            }
            // The sources change with the health of nodes, which the version of the instructions does not show.
            exchange.request_instructions();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = instructions.changed() => {}
            () = retry => {}
        }
    }
}

/// The assignment to work on now. Imports come first: no registry has them.
fn next_assignment(exchange: &Exchange, assignments: &[(Assignment, Sources)]) -> Option<(Assignment, Sources)> {
    let state = exchange.state();
    let is_due = |(assignment, sources): &&(Assignment, Sources)| {
        let digest = &assignment.image.digest;
        let has_source = sources.is_backed_up || sources.peers.iter().any(|peer| peer.node != exchange.node);
        let may_try = match state.setbacks.get(digest) {
            Some(setback) => setback.retry_at <= Instant::now() || (setback.lacked_source && has_source),
            None => true,
        };
        may_try && !state.copy_ids.contains_key(digest)
    };
    assignments.iter().filter(is_due).min_by_key(|(assignment, _)| assignment.purpose != Purpose::Import).cloned()
}

/// Why an assignment is not fulfilled.
struct Unfulfilled {
    error: FetchError,
    /// The message of `error`, and that of the registry if it was asked.
    reason: String,
}

/// Fetches the image from other nodes. If all of them fail, a public image is pulled from its registry.
async fn obtain(context: &Context, assignment: &Assignment, sources: &Sources) -> Result<(), Unfulfilled> {
    let Err(error) = context.exchange.fetch(&assignment.image, sources, None, |_| {}).await else { return Ok(()) };
    let mut reason = error.to_string();
    if matches!(error, FetchError::Sources(_))
        && let Some(name) = &sources.public_name
    {
        match Box::pin(pull_copy(context, name, &assignment.image.digest)).await {
            Ok(()) => return Ok(()),
            Err(failure) => reason = format!("{reason}; from the registry: {failure}"),
        }
    }
    Err(Unfulfilled { error, reason })
}

async fn attempt(context: &Context, assignment: &Assignment, sources: &Sources) {
    let exchange = &context.exchange;
    let digest = &assignment.image.digest;
    let outcome = tokio::select! {
        outcome = obtain(context, assignment, sources) => outcome,
        () = until_withdrawn(exchange, digest) => return,
    };
    let Err(Unfulfilled { error, reason }) = outcome else { return };
    tracing::warn!(image = %assignment.name, %digest, reason, "failed to fetch an assigned image, retrying");
    let mut state = exchange.state();
    let setback = state.record_setback(digest);
    match error {
        // No other node would do better.
        FetchError::NoSource => {
            setback.lacked_source = true;
            setback.retry_at = setback.retry_at.min(Instant::now() + SOURCE_CHECK_INTERVAL);
        }
        FetchError::Sources(_) if setback.backoff.attempts() < ATTEMPTS_BEFORE_REPORT => {}
        FetchError::Sources(_) | FetchError::Local(_) => setback.reason = Some(reason),
    }
    exchange.reports_wake.notify_one();
}

async fn until_withdrawn(exchange: &Exchange, digest: &Digest) {
    let is_withdrawn = |all: &Vec<(Assignment, Sources)>| all.iter().all(|(other, _)| other.image.digest != *digest);
    // The exchange keeps the sender.
    drop(exchange.assignments.subscribe().wait_for(is_withdrawn).await);
}
