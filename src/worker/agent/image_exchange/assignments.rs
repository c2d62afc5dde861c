//! Fetches the images that the masters assign to this node, one at a time, so that pods' own fetches find a turn.

use std::sync::Arc;

use image_model::api::Sources;
use image_model::{Assignment, Digest, Purpose, Reference};
use tokio::time::Instant;

use super::exchange::Exchange;
use super::limits::{FETCH_QUEUE_WAIT, SOURCE_CHECK_INTERVAL};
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
        may_try && !state.has_copy_for(digest, assignment.purpose)
    };
    assignments.iter().filter(is_due).min_by_key(|(assignment, _)| assignment.purpose != Purpose::Import).cloned()
}

async fn attempt(context: &Context, assignment: &Assignment, sources: &Sources) {
    let exchange = &context.exchange;
    let digest = &assignment.image.digest;
    let outcome = tokio::select! {
        outcome = exchange.fetch(&assignment.image, sources, None, |_| {}) => outcome,
        () = until_withdrawn(exchange, digest) => return,
    };
    let Err(error) = outcome else {
        exchange.state().setbacks.remove(digest);
        return;
    };

    let mut reason = error.to_string();
    let public_name = if matches!(error, FetchError::Local(_)) { None } else { sources.public_name.as_ref() };
    if let Some(name) = public_name {
        let pulled = tokio::select! {
            pulled = Box::pin(pull(context, name, assignment)) => pulled,
            () = until_withdrawn(exchange, digest) => return,
            () = until_import_is_due(exchange) => return,
        };
        let Err(failure) = pulled else { return };
        reason = format!("{reason}; from the registry: {failure}");
    }

    tracing::warn!(image = %assignment.name, %digest, reason, "failed to fetch an assigned image, retrying");
    let mut state = exchange.state();
    let setback = state.record_setback(digest);
    setback.lacked_source = error == FetchError::NoSource;
    match error {
        // No other node would do better.
        FetchError::NoSource if public_name.is_none() => {
            setback.retry_at = setback.retry_at.min(Instant::now() + SOURCE_CHECK_INTERVAL);
        }
        FetchError::NoSource => {}
        FetchError::Sources(_) if setback.backoff.attempts() < ATTEMPTS_BEFORE_REPORT => {}
        FetchError::Sources(_) | FetchError::Local(_) => setback.reason = Some(reason),
    }
    exchange.reports_wake.notify_one();
}

/// Pulls a public image that no other node can send, if the disk has room for it.
async fn pull(context: &Context, name: &Reference, assignment: &Assignment) -> Result<(), String> {
    let image = &assignment.image;
    let admitted = context.exchange.admit(image.size_bytes, FETCH_QUEUE_WAIT).await;
    let _admission = admitted.map_err(|error| error.to_string())?;
    pull_copy(context, name, &image.digest).await
}

/// Waits until an imported image is to be fetched, which must not wait for a slow registry.
async fn until_import_is_due(exchange: &Exchange) {
    let mut instructions = exchange.assignments.subscribe();
    loop {
        let next = next_assignment(exchange, &instructions.borrow_and_update());
        if next.is_some_and(|(assignment, _)| assignment.purpose == Purpose::Import) {
            return;
        }
        // A failed import becomes due again without new instructions.
        drop(tokio::time::timeout(SOURCE_CHECK_INTERVAL, instructions.changed()).await);
    }
}

async fn until_withdrawn(exchange: &Exchange, digest: &Digest) {
    let is_withdrawn = |all: &Vec<(Assignment, Sources)>| all.iter().all(|(other, _)| other.image.digest != *digest);
    // The exchange keeps the sender.
    drop(exchange.assignments.subscribe().wait_for(is_withdrawn).await);
}
