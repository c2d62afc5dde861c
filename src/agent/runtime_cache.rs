//! A cache of the sandboxes and containers in the container runtime, shared by all pod workers.
//!
//! It is relisted on every event of the runtime, on request, and every few seconds in case an event was lost. A worker
//! that has changed something requests a relist and waits for it: an older snapshot does not show the change.

use crate::limits::{ENGINE_BUSY_MAX, ENGINE_SILENCE_MAX, RELIST_EVENTS_MAX, RELIST_INTERVAL, RELIST_PAUSE};
use base::Backoff;
use futures::{FutureExt, StreamExt};
use pods::observed::{ObservedPod, RuntimeSnapshot};
use runtime::Runtime;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// A cache of the sandboxes and containers in the container runtime.
#[derive(Debug)]
pub(crate) struct RuntimeCache {
    /// The number of the last request.
    requested: AtomicU64,
    wake: Notify,
    snapshots: watch::Sender<Arc<RuntimeSnapshot>>,
}

impl RuntimeCache {
    pub fn new() -> Self {
        Self { requested: AtomicU64::new(0), wake: Notify::new(), snapshots: watch::Sender::new(Arc::default()) }
    }

    /// Requests a relist. Snapshots whose `covers` is at least the returned number are newer than this call.
    pub fn request_relist(&self) -> u64 {
        let number = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        self.wake.notify_one();
        number
    }

    /// The last snapshot.
    pub fn snapshot(&self) -> Arc<RuntimeSnapshot> {
        self.snapshots.borrow().clone()
    }

    /// Receives every new snapshot.
    pub fn subscribe(&self) -> watch::Receiver<Arc<RuntimeSnapshot>> {
        self.snapshots.subscribe()
    }

    /// Waits until none of these instances of a pod runs.
    pub async fn until_exited(&self, uid: &str, ids: &[String]) {
        let (needed, mut snapshots) = (self.request_relist(), self.subscribe());
        let exited = |snapshot: &Arc<RuntimeSnapshot>| {
            let mut instances = snapshot.pods.get(uid).into_iter().flat_map(|(_, pod)| &pod.containers);
            snapshot.covers >= needed && !instances.any(|it| it.state.is_running() && ids.contains(&it.id))
        };
        // `self` keeps the sender.
        let _ = snapshots.wait_for(exited).await;
    }

    /// Lists without end. The runtime counts as down when it refuses connections for `timeout`; one that is only slow
    /// gets much longer.
    pub async fn run(&self, runtime: &dyn Runtime, timeout: Duration) {
        let mut events = runtime.events();
        let mut pause = Backoff::doubling(RELIST_PAUSE.0, RELIST_PAUSE.1);
        // The agent starts only when the runtime has answered.
        let mut health = Health::listed(Instant::now());
        loop {
            // One list covers all events that wait: a list for each would keep a busy engine busy.
            for _ in 0..RELIST_EVENTS_MAX {
                if events.next().now_or_never().flatten().is_none() {
                    break;
                }
            }
            let covers = self.requested.load(Ordering::SeqCst);
            match runtime.list().await {
                Ok(listing) => {
                    pause.reset();
                    health = Health::listed(Instant::now());
                    let covers = covers.max(1);
                    let snapshot = RuntimeSnapshot { covers, pods: ObservedPod::group(listing), error: None };
                    self.snapshots.send_replace(Arc::new(snapshot));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to list containers, retrying");
                    let ping = runtime.ping().await;
                    health.pinged(&ping, Instant::now());
                    let error = health.is_down(Instant::now(), timeout).then(|| error.to_string());
                    let last = self.snapshot();
                    let snapshot = RuntimeSnapshot { covers: last.covers, pods: last.pods.clone(), error };
                    self.snapshots.send_replace(Arc::new(snapshot));
                    pause.wait().await;
                    continue;
                }
            }
            tokio::select! {
                () = self.wake.notified() => {}
                Some(_) = events.next() => {}
                () = tokio::time::sleep(RELIST_INTERVAL) => {}
            }
        }
    }
}

/// Tells a runtime that is down from one that is busy.
#[derive(Debug, Clone, Copy)]
struct Health {
    /// The last successful list.
    listed: Instant,
    /// The last answer of any kind.
    answered: Instant,
    /// The last time that it accepted a connection.
    connected: Instant,
    /// Whether it was found to be down. Only a successful list ends that.
    down: bool,
}

impl Health {
    fn listed(now: Instant) -> Self {
        Self { listed: now, answered: now, connected: now, down: false }
    }

    /// Records the result of the ping after a failed list.
    fn pinged(&mut self, result: &runtime::Result<()>, now: Instant) {
        match result {
            Err(runtime::Error::EngineUnreachable { .. }) => {}
            Err(runtime::Error::Timeout { .. }) => self.connected = now,
            _ => (self.connected, self.answered) = (now, now),
        }
    }

    fn is_down(&mut self, now: Instant, timeout: Duration) -> bool {
        let limits = [(self.connected, timeout), (self.answered, ENGINE_SILENCE_MAX), (self.listed, ENGINE_BUSY_MAX)];
        self.down |= limits.into_iter().any(|(last, limit)| now.saturating_duration_since(last) >= limit);
        self.down
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ENGINE_TIMEOUT;
    use runtime::sim::{Sim, SimOptions};

    /// The seconds until a runtime that lists nothing and answers pings like this is down.
    fn seconds_until_down(ping: &runtime::Result<()>) -> Option<u64> {
        let start = Instant::now();
        let mut health = Health::listed(start);
        (0..1000).find(|second| {
            let now = start + Duration::from_secs(*second);
            health.pinged(ping, now);
            health.is_down(now, ENGINE_TIMEOUT)
        })
    }

    #[test]
    fn a_busy_runtime_gets_more_time_than_a_silent_or_absent_one() {
        let refused = runtime::Error::EngineUnreachable { reason: String::new(), remedy: String::new() };
        let silent = runtime::Error::Timeout { what: String::new(), after: Duration::ZERO };
        assert_eq!(seconds_until_down(&Err(refused)), Some(30));
        assert_eq!(seconds_until_down(&Err(silent)), Some(120));
        assert_eq!(seconds_until_down(&Ok(())), Some(480));
    }

    #[tokio::test(start_paused = true)]
    async fn lists_that_time_out_do_not_make_the_runtime_down() {
        let sim = Sim::open(runtime::Scope::new("c", "n").unwrap(), SimOptions::default()).unwrap();
        // Also when the agent starts in the middle of it.
        sim.set_busy(true);
        let cache = RuntimeCache::new();
        let watching = async {
            let (start, mut snapshots) = (Instant::now(), cache.subscribe());
            snapshots.wait_for(|snapshot| snapshot.error.is_some()).await.unwrap();
            assert!(start.elapsed() >= ENGINE_BUSY_MAX, "{:?} on the paused clock", start.elapsed());
            sim.set_busy(false);
            snapshots.wait_for(|snapshot| snapshot.error.is_none()).await.unwrap();
        };
        tokio::select! {
            biased;
            () = watching => {}
            () = cache.run(&sim, ENGINE_TIMEOUT) => unreachable!("it lists without end"),
        }
    }
}
