//! Closed-loop load: each client sends its next request when the last one is answered.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Error, interruption};

/// The percentiles by which a latency distribution is recorded.
pub const PERCENTILES: [f64; 8] = [1.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9];

/// The latencies at [`PERCENTILES`] in milliseconds; zeros without readings.
pub fn distribution(latencies: &mut [Duration]) -> [f64; PERCENTILES.len()] {
    latencies.sort_unstable();
    PERCENTILES.map(|percentile| percentile_ms(latencies, percentile))
}

fn percentile_ms(sorted: &[Duration], percentile: f64) -> f64 {
    let at = (percentile * sorted.len().saturating_sub(1) as f64 / 100.0) as usize;
    sorted.get(at).map_or(0.0, |latency| latency.as_secs_f64() * 1_000.0)
}

/// What one measurement gave.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outcome {
    /// Acknowledged requests per second.
    pub rate: f64,
    /// Median latency.
    pub p50_ms: f64,
    /// 99th percentile of latency.
    pub p99_ms: f64,
    /// Latencies at [`PERCENTILES`].
    pub distribution_ms: [f64; PERCENTILES.len()],
    /// Requests that failed.
    pub failed: u64,
}

/// One client's request, by number; true when it was acknowledged.
pub trait Requests: Send + 'static {
    /// Sends request `number` and waits for its answer.
    fn send(&mut self, number: u64) -> impl Future<Output = bool> + Send;
}

/// Drives all clients for a while.
///
/// # Errors
/// [`Error::Answer`] when a client's task fell over, and [`Error::Aborted`] after an [`interruption`].
pub async fn drive<R: Requests>(clients: Vec<R>, duration: Duration) -> Result<Outcome, Error> {
    interruption::check()?;
    let began = Instant::now();
    let running: Vec<_> = clients.into_iter().map(|client| tokio::spawn(one(client, began + duration))).collect();
    let (mut latencies, mut failed) = (Vec::new(), 0);
    for task in running {
        let (mut own, own_failed) =
            task.await.map_err(|error| Error::Answer(format!("a client has ended: {error}")))?;
        latencies.append(&mut own);
        failed += own_failed;
    }
    let seconds = began.elapsed().as_secs_f64();
    let distribution_ms = distribution(&mut latencies);
    let (p50_ms, p99_ms) = (percentile_ms(&latencies, 50.0), percentile_ms(&latencies, 99.0));
    Ok(Outcome { rate: latencies.len() as f64 / seconds, p50_ms, p99_ms, distribution_ms, failed })
}

async fn one<R: Requests>(mut client: R, end: Instant) -> (Vec<Duration>, u64) {
    let (mut latencies, mut failed) = (Vec::new(), 0);
    let mut number = 0;
    while Instant::now() < end {
        let began = Instant::now();
        if client.send(number).await {
            latencies.push(began.elapsed());
        } else {
            failed += 1;
        }
        number += 1;
    }
    (latencies, failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_percentiles_are_computed_from_unsorted_samples() {
        let mut latencies: Vec<Duration> = (0..=1_000).rev().map(Duration::from_secs).collect();
        let seconds = distribution(&mut latencies).map(|ms| ms / 1_000.0);
        assert_eq!(seconds, [10.0, 250.0, 500.0, 750.0, 900.0, 950.0, 990.0, 999.0]);
        assert_eq!(distribution(&mut []), [0.0; PERCENTILES.len()]);
    }
}
