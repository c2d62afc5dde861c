//! Closes the connections of clients that do not read or send, while other requests wait for their memory.
//!
//! A whole connection is closed because hyper cannot reset a stream whose body it has stopped polling, and because the
//! buffers of TLS and of the kernel belong to the connection.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::LogLimit;
use tracing::warn;

use super::budget::Budget;
use super::rules::{self, Claim, OBSERVATION};
use super::usage::{Connection, lock};
use crate::metrics::Metrics;

/// The counters of a connection at the start of an observation.
struct Sample {
    connection: Arc<Connection>,
    held: usize,
    transferred: u64,
}

/// Never returns. It does no work while the budget suffices.
pub async fn evict_stalled_clients(budget: &Budget, metrics: &Metrics) {
    let log = LogLimit::default();
    loop {
        if budget.needs().is_empty() {
            budget.pressure.notified().await;
        }
        let samples: Vec<Sample> = budget.connections().into_iter().filter_map(sample).collect();
        tokio::time::sleep(OBSERVATION).await;
        let stalled = samples.into_iter().filter_map(stalled_since).collect();
        for connection in rules::victims(stalled, &budget.needs()) {
            let user = Arc::clone(&lock(&connection.holder).name);
            let bytes = connection.held.load(Relaxed);
            log.line(|left_out| warn!(%user, bytes, left_out, "closing a stalled connection to free its memory"));
            metrics.evicted();
            connection.evict();
        }
    }
}

fn sample(connection: Arc<Connection>) -> Option<Sample> {
    let held = connection.held.load(Relaxed);
    if held == 0 || connection.is_evicted() {
        return None;
    }
    Some(Sample { held, transferred: connection.transferred.load(Relaxed), connection })
}

/// The connection and its memory, if it is stalled.
fn stalled_since(sample: Sample) -> Option<(Claim, Arc<Connection>)> {
    let connection = sample.connection;
    let bytes = connection.held.load(Relaxed).min(sample.held);
    if !rules::is_stalled(bytes, connection.transferred.load(Relaxed) - sample.transferred) {
        return None;
    }
    let holder = Arc::clone(&lock(&connection.holder));
    // The connection of a proxy also holds memory of other callers than its latest.
    let caller_held = holder.held.load(Relaxed).max(bytes);
    Some((Claim { caller: Arc::clone(&holder.name), caller_held, bytes }, connection))
}
