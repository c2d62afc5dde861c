//! A cache of the sandboxes and containers in the container runtime, shared by all pod workers.
//!
//! A pod is relisted on each of its events and on request; everything is relisted every few seconds in case an event was
//! lost. A worker that has changed something requests a relist and waits for it: an older snapshot does not show the
//! change.

use crate::instruments::{RELIST_INTERVALS, RELISTS};
use crate::limits::{
    ENGINE_BUSY_MAX, ENGINE_SILENCE_MAX, RELIST_EVENTS_MAX, RELIST_PAUSE, RELIST_PODS_DIVISOR, RELIST_PODS_MAX,
};
use base::Backoff;
use futures::future::try_join_all;
use futures::{FutureExt, StreamExt};
use pods::observed::{ObservedPod, RuntimeSnapshot};
use runtime::{Event, Runtime};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// A cache of the sandboxes and containers in the container runtime.
#[derive(Debug)]
pub(crate) struct RuntimeCache {
    requests: Mutex<Requests>,
    wake: Notify,
    snapshots: watch::Sender<Arc<RuntimeSnapshot>>,
    /// The workers to wake, by pod uid.
    subscribers: Mutex<HashMap<String, Weak<Notify>>>,
}

#[derive(Debug)]
struct Requests {
    /// The number of the last request.
    number: u64,
    /// The uids of the pods to relist.
    pods: BTreeSet<String>,
    /// Whether everything is to be relisted, and every worker woken.
    everything: bool,
}

impl RuntimeCache {
    /// The `covers` of the first list.
    pub const FIRST_LIST: u64 = 1;

    pub fn new() -> Self {
        Self {
            requests: Mutex::new(Requests { number: Self::FIRST_LIST, pods: BTreeSet::new(), everything: true }),
            wake: Notify::new(),
            snapshots: watch::Sender::new(Arc::default()),
            subscribers: Mutex::default(),
        }
    }

    /// Requests a relist of a pod, which wakes its worker. Snapshots whose `covers` is at least the returned number have
    /// a state of the pod that is newer than this call.
    pub fn request_relist(&self, uid: &str) -> u64 {
        let mut requests = lock(&self.requests);
        requests.number += 1;
        requests.pods.insert(uid.to_owned());
        self.wake.notify_one();
        requests.number
    }

    /// The last snapshot.
    pub fn snapshot(&self) -> Arc<RuntimeSnapshot> {
        self.snapshots.borrow().clone()
    }

    /// Receives every new snapshot.
    pub fn subscribe(&self) -> watch::Receiver<Arc<RuntimeSnapshot>> {
        self.snapshots.subscribe()
    }

    /// For the worker of a pod: notified after each snapshot that concerns the pod.
    pub fn subscribe_pod(&self, uid: &str) -> Arc<Notify> {
        let (notify, mut subscribers) = (Arc::new(Notify::new()), lock(&self.subscribers));
        if subscribers.len() == subscribers.capacity() {
            subscribers.retain(|_, subscriber| subscriber.strong_count() > 0);
        }
        subscribers.insert(uid.to_owned(), Arc::downgrade(&notify));
        notify
    }

    /// Waits until none of these instances of a pod runs.
    pub async fn until_exited(&self, uid: &str, ids: &[String]) {
        let (needed, mut snapshots) = (self.request_relist(uid), self.subscribe());
        let exited = |snapshot: &Arc<RuntimeSnapshot>| {
            let mut instances = snapshot.pods.get(uid).into_iter().flat_map(|(_, pod)| &pod.containers);
            snapshot.covers >= needed && !instances.any(|it| it.state.is_running() && ids.contains(&it.id))
        };
        // `self` keeps the sender.
        let _ = snapshots.wait_for(exited).await;
    }

    /// Lists without end, everything after each pause of `interval`. The runtime counts as down when it refuses
    /// connections for `timeout`; one that is only slow gets much longer.
    pub async fn run(&self, runtime: &dyn Runtime, interval: Duration, timeout: Duration) {
        let mut events = runtime.events();
        let mut pause = Backoff::doubling(RELIST_PAUSE.0, RELIST_PAUSE.1);
        // The agent starts only when the runtime has answered.
        let mut health = Health::listed(Instant::now());
        let (mut due, mut last_start) = (Instant::now(), None);
        loop {
            // One list covers all events that wait: a list for each would keep a busy engine busy.
            for _ in 0..RELIST_EVENTS_MAX {
                let Some(event) = events.next().now_or_never().flatten() else { break };
                self.record(event);
            }
            let mut requests = self.take_requests();
            requests.everything |= Instant::now() >= due;
            let start = Instant::now();
            let outcome = self.relist(runtime, &requests).await;
            if requests.everything {
                RELISTS.observe((), start.elapsed());
                if let Some(last) = last_start.replace(start) {
                    RELIST_INTERVALS.observe((), start - last);
                }
            }
            match outcome {
                Ok(()) => {
                    // Counted from the end of the list, so that a slow engine gets a pause.
                    if requests.everything {
                        due = Instant::now() + interval;
                    }
                    pause.reset();
                    health = Health::listed(Instant::now());
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to list containers, retrying");
                    let ping = runtime.ping().await;
                    health.pinged(&ping, Instant::now());
                    let error = health.is_down(Instant::now(), timeout).then(|| error.to_string());
                    self.snapshots.send_modify(|snapshot| Arc::make_mut(snapshot).error = error);
                    lock(&self.requests).everything = true;
                    pause.wait().await;
                    continue;
                }
            }
            tokio::select! {
                () = self.wake.notified() => {}
                Some(event) = events.next() => self.record(event),
                () = tokio::time::sleep_until(due) => {}
            }
        }
    }

    fn record(&self, event: Event) {
        let mut requests = lock(&self.requests);
        match event {
            Event::Resync => requests.everything = true,
            Event::Changed { pod, .. } => drop(requests.pods.insert(pod.uid)),
        }
    }

    fn take_requests(&self) -> Requests {
        let mut requests = lock(&self.requests);
        let none = Requests { number: requests.number, pods: BTreeSet::new(), everything: false };
        std::mem::replace(&mut *requests, none)
    }

    /// Publishes a snapshot that serves the requests, and wakes the workers that it concerns.
    async fn relist(&self, runtime: &dyn Runtime, requests: &Requests) -> runtime::Result<()> {
        let Requests { number: covers, pods: requested, everything } = requests;
        let mut changed = Vec::new();
        let one_by_one_max = RELIST_PODS_MAX.max(self.snapshot().pods.len() / RELIST_PODS_DIVISOR);
        if *everything || requested.len() > one_by_one_max {
            let pods = ObservedPod::group(runtime.list().await?);
            let snapshot = Arc::new(RuntimeSnapshot { covers: *covers, pods, error: None });
            let last = self.snapshots.send_replace(snapshot.clone());
            let differs = |uid: &&String| *everything || last.pods.get(*uid) != snapshot.pods.get(*uid);
            changed.extend(lock(&self.subscribers).keys().filter(differs).cloned());
        } else if !requested.is_empty() {
            let listings = try_join_all(requested.iter().map(|uid| runtime.list_pod(uid))).await?;
            self.snapshots.send_modify(|snapshot| {
                // Copies only while a reader holds the last snapshot.
                let snapshot = Arc::make_mut(snapshot);
                snapshot.covers = *covers;
                for (uid, listing) in requested.iter().zip(listings) {
                    snapshot.pods.remove(uid);
                    snapshot.pods.extend(ObservedPod::group(listing));
                }
            });
        }
        let subscribers = lock(&self.subscribers);
        for worker in requested.iter().chain(&changed).filter_map(|uid| subscribers.get(uid)?.upgrade()) {
            worker.notify_one();
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
    use crate::limits::{ENGINE_TIMEOUT, RELIST_INTERVAL};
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
    fn busy_runtime_is_marked_down_later_than_an_unresponsive_or_unreachable_one() {
        let refused = runtime::Error::EngineUnreachable { reason: String::new(), remedy: String::new() };
        let silent = runtime::Error::Timeout { what: String::new(), after: Duration::ZERO };
        assert_eq!(seconds_until_down(&Err(refused)), Some(30));
        assert_eq!(seconds_until_down(&Err(silent)), Some(120));
        assert_eq!(seconds_until_down(&Ok(())), Some(480));
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_wakes_only_the_worker_of_its_pod() {
        let sim = Sim::open(runtime::Scope::new("c", "n").unwrap(), SimOptions::default()).unwrap();
        let cache = RuntimeCache::new();
        let start = async |uid: &str| {
            let pod = runtime::PodRef { namespace: "ns".into(), name: uid.into(), uid: uid.into() };
            sim.run_sandbox(runtime::SandboxSpec { pod, ..Default::default() }).await.unwrap()
        };
        let changing = async {
            let (changed, other) = (cache.subscribe_pod("changed"), cache.subscribe_pod("other"));
            tokio::join!(changed.notified(), other.notified());
            let sandbox = start("changed").await;
            changed.notified().await;
            assert_eq!(cache.snapshot().pods["changed"].1.sandboxes[0], sandbox);
            // So many at once are found by a list of everything.
            for index in 0..=RELIST_PODS_MAX {
                start(&format!("burst-{index}")).await;
            }
            sim.remove_sandbox(&sandbox.id).await.unwrap();
            changed.notified().await;
            assert_eq!(cache.snapshot().pods.len(), RELIST_PODS_MAX + 1);
            assert_eq!(other.notified().now_or_never(), None);
            // The periodic list wakes everybody.
            other.notified().await;
        };
        tokio::select! {
            biased;
            () = changing => {}
            () = cache.run(&sim, RELIST_INTERVAL, ENGINE_TIMEOUT) => unreachable!("it lists without end"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn list_timeouts_mark_the_runtime_down_only_after_the_busy_limit() {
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
            () = cache.run(&sim, RELIST_INTERVAL, ENGINE_TIMEOUT) => unreachable!("it lists without end"),
        }
    }
}
