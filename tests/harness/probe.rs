//! A client that writes without pause and records when each write was acknowledged; the longest gap between two writes
//! is the outage that users see.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use client::{Call, Client};
use http::Method;
use serde_json::json;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

/// How long one attempt may take before the next is made, as an impatient client would.
const ATTEMPT: Duration = Duration::from_millis(1_000);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(5);
/// Time between two writes of a steady writer: twenty a second.
const STEADY_PAUSE: Duration = Duration::from_millis(50);
/// How long a steady writer repeats one write.
const STEADY_ATTEMPT: Duration = Duration::from_secs(10);

/// How a probe writes.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// Deadline of one write.
    attempt: Duration,
    /// Pause after it; of a steady writer the time from one write to the next.
    pause: Duration,
    /// Whether the writer is steady, and repeats a write until its deadline, as clients do.
    repeated: bool,
}

/// One write that was acknowledged.
#[derive(Debug, Clone)]
pub struct Written {
    /// Name of the ConfigMap.
    pub name: String,
    /// When its attempt began.
    pub began: Instant,
    /// When it was acknowledged.
    pub acknowledged: Instant,
}

/// The state that a probe shares with its writer task.
#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    failures: AtomicU64,
    written: Mutex<Vec<Written>>,
    /// Held during each write, and while the probe is paused.
    writing: Arc<Mutex<()>>,
}

/// Writes in the background until it is stopped.
pub struct Probe {
    shared: Arc<Shared>,
    task: tokio::task::JoinHandle<()>,
}

impl Probe {
    /// Starts writing ConfigMaps `PREFIX-N` into the namespace `default`.
    pub fn start(client: Client, prefix: &str) -> Self {
        Self::paced(client, prefix, Pace { attempt: ATTEMPT, pause: PAUSE, repeated: false })
    }

    /// The same with twenty writes a second, each repeated for ten seconds as clients do: only then it counts as failed.
    pub fn steady(client: Client, prefix: &str) -> Self {
        Self::paced(client, prefix, Pace { attempt: STEADY_ATTEMPT, pause: STEADY_PAUSE, repeated: true })
    }

    fn paced(client: Client, prefix: &str, pace: Pace) -> Self {
        let shared = Arc::new(Shared::default());
        let task = tokio::spawn(write(client, prefix.to_owned(), pace, shared.clone()));
        Self { shared, task }
    }

    /// Waits for the write in progress. No other begins until the guard is dropped.
    pub async fn pause(&self) -> OwnedMutexGuard<()> {
        self.shared.writing.clone().lock_owned().await
    }

    /// How many attempts have failed so far.
    pub fn failures(&self) -> u64 {
        self.shared.failures.load(Ordering::SeqCst)
    }

    /// How many writes have been acknowledged so far.
    pub async fn count(&self) -> usize {
        self.shared.written.lock().await.len()
    }

    /// The first acknowledgement of an attempt that began after `since`; waits for it.
    ///
    /// # Errors
    /// [`crate::Error::Late`] when there is none in time.
    pub async fn first_after(&self, since: Instant, patience: Duration) -> Result<Duration, crate::Error> {
        let first =
            async || self.shared.written.lock().await.iter().rev().take_while(|one| one.began > since).last().cloned();
        let first =
            testkit::Wait::new("a write after the fault").within(patience).every(PAUSE).poll_async(first).await?;
        Ok(first.acknowledged - since)
    }

    /// Stops, and returns what was acknowledged and how many attempts failed.
    pub async fn finish(self) -> (Vec<Written>, u64) {
        self.shared.stop.store(true, Ordering::SeqCst);
        // A writer that panicked has been reported by the runtime; what it wrote before counts.
        let _ = self.task.await;
        let written = std::mem::take(&mut *self.shared.written.lock().await);
        (written, self.shared.failures.load(Ordering::SeqCst))
    }
}

/// The longest time between two acknowledgements.
pub fn longest(written: &[Written]) -> Duration {
    written.windows(2).map(|pair| pair[1].acknowledged - pair[0].acknowledged).max().unwrap_or_default()
}

async fn write(client: Client, prefix: String, pace: Pace, shared: Arc<Shared>) {
    let mut number = 0_u64;
    while !shared.stop.load(Ordering::SeqCst) {
        number += 1;
        let name = format!("{prefix}-{number}");
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"n": "1"}});
        let writing = shared.writing.lock().await;
        let began = Instant::now();
        let call = Call::new(Method::POST, "/api/v1/namespaces/default/configmaps").json(&body).deadline(pace.attempt);
        let outcome = client.json(if pace.repeated { call.repeatable() } else { call }).await;
        // It exists when the answer to an earlier attempt was lost.
        if outcome.as_ref().map_or_else(|error| pace.repeated && error.is_already_exists(), |_| true) {
            shared.written.lock().await.push(Written { name, began, acknowledged: Instant::now() });
        } else {
            shared.failures.fetch_add(1, Ordering::SeqCst);
        }
        drop(writing);
        let next = if pace.repeated { began } else { Instant::now() } + pace.pause;
        tokio::time::sleep_until(next).await;
    }
}
