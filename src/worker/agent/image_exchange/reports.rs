//! Reports the node's images to the masters, and takes their instructions. An idle node sends no report.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use image_model::api::{self, Instructions};

use super::exchange::{Exchange, bump, post};
use super::limits::{REPORT_DEADLINE, REPORT_PAUSE, REPORT_RETRY, REPORT_SPREAD};
use crate::steady_clock::steady_seconds;

/// Sends a report whenever one is due.
pub(super) async fn send_reports(exchange: Arc<Exchange>) {
    let mut backoff = Backoff::doubling(REPORT_RETRY.0, REPORT_RETRY.1);
    loop {
        exchange.reports_wake.notified().await;
        tokio::time::sleep(pause(&exchange)).await;
        let outcome = report_if_due(&exchange).await;
        exchange.save().await;
        match outcome {
            Ok(()) => backoff.reset(),
            Err(reason) => {
                tracing::warn!(reason, "failed to report the node's images, retrying");
                backoff.wait().await;
                exchange.reports_wake.notify_one();
            }
        }
    }
}

/// How long changes are collected before a report.
fn pause(exchange: &Exchange) -> Duration {
    let state = exchange.state();
    match &state.heartbeat {
        // An import changes the version on every node at once.
        Some(heartbeat) if state.is_outdated() => {
            base::random::jitter(REPORT_PAUSE..REPORT_SPREAD + 4 * heartbeat.slowdown)
        }
        _ => REPORT_PAUSE,
    }
}

async fn report_if_due(exchange: &Exchange) -> Result<(), String> {
    if !exchange.is_enabled() {
        return Ok(());
    }
    list_if_stale(exchange).await.map_err(|error| error.to_string())?;
    let Some(report) = exchange.state().due_report(steady_seconds()) else { return Ok(()) };
    let call = post(api::REPORT, &report).deadline(REPORT_DEADLINE);
    let answer = exchange.client.json(call).await.map_err(|error| error.to_string())?;
    let instructions: Instructions = serde_json::from_value(answer).map_err(|error| error.to_string())?;
    let mut state = exchange.state();
    // The next heartbeat will have this version too, and so will not show the change.
    if state.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.version != instructions.version) {
        bump(&exchange.arrivals);
    }
    state.record_instructions(report, &instructions, steady_seconds(), exchange.min_age);
    drop(state);
    exchange.assignments.send_replace(instructions.assignments);
    Ok(())
}

async fn list_if_stale(exchange: &Exchange) -> runtime::Result<()> {
    // Set before the list, so that a change during it calls for another one.
    if std::mem::replace(&mut exchange.state().is_listed, true) {
        return Ok(());
    }
    let images = exchange.inventory().await.inspect_err(|_| exchange.state().is_listed = false)?;
    exchange.state().record_list(&images, steady_seconds());
    Ok(())
}
