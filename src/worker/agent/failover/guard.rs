//! The enforcement of permits: stops the pods whose permit has expired, and feeds the watchdogs. It needs only the data
//! folder and the container runtime, so it starts before everything else and outlives the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, fs};

use base::{Stopping, blocking};
use client::{Call, Client};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use placement::failover::{PODS, RENEW_TIME, STOPPED_AFTER_MS};
use runtime::Runtime;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use volumes::PodFolders;

use super::options::FailoverOptions;
use super::permits::{Confirmation, Permit, Permits, is_requested};
use super::watchdog::{SYSFS, Watchdog};

/// The file with the permits, in the agent's data folder.
const FILE: &str = "failover.json";
/// The interval at which permits are checked. Timers do not count a suspension of the machine, so it is short.
const TICK: Duration = Duration::from_millis(250);
/// The interval without permits.
const IDLE_TICK: Duration = Duration::from_secs(1);
/// The interval at which a pod that was stopped is checked again.
const RECHECK: Duration = Duration::from_secs(2);
/// How long an agent that stops tries to withdraw its promise.
const WITHDRAWAL_DEADLINE: Duration = Duration::from_secs(5);

/// Enforces the failover leases of a node's pods.
pub struct FailoverGuard {
    pub(super) options: FailoverOptions,
    dir: PathBuf,
    runtime: Arc<dyn Runtime>,
    state: watch::Sender<State>,
    /// The content of the file. Locked while it is written, so that an older state never replaces a newer one.
    saved: Mutex<Permits>,
    /// The hardware watchdog, or why the configured one is unusable.
    watchdog: Option<Result<Mutex<Watchdog>, String>>,
    /// What the last event of each pod has said, by uid.
    pub(super) reported: Mutex<BTreeMap<String, String>>,
}

#[derive(Debug, Default)]
struct State {
    permits: Permits,
    /// For each pod, the expiry after which none of its containers was found running.
    stopped: BTreeMap<String, Duration>,
    /// For each pod, a token of which each start in progress has a copy.
    starts: BTreeMap<String, Arc<()>>,
    /// Whether the agent has ended with nothing left to guard.
    is_finished: bool,
}

impl State {
    /// The permits that have expired at `now`, and whose pods may still run.
    fn unenforced(&self, now: Duration) -> impl Iterator<Item = &Permit> {
        let all = self.permits.pods.iter();
        all.filter(move |(uid, permit)| !permit.is_valid(now) && self.stopped.get(*uid) != Some(&permit.expires))
            .map(|(_, permit)| permit)
    }
}

impl fmt::Debug for FailoverGuard {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("FailoverGuard").field("options", &self.options).finish_non_exhaustive()
    }
}

impl FailoverGuard {
    /// Enforces the permits in the agent's data folder `dir` until `stopping`. Returns when the pods whose permit has
    /// expired are stopped, so that an agent that fails later in its start has still kept its promise.
    pub async fn start(
        options: FailoverOptions,
        dir: &Path,
        runtime: Arc<dyn Runtime>,
        stopping: Stopping,
    ) -> Arc<Self> {
        let watchdog = options.watchdog_device.as_ref().map(|path| Watchdog::inspect(path, Path::new(SYSFS)));
        Self::start_with(options, dir, runtime, watchdog, stopping).await
    }

    async fn start_with(
        options: FailoverOptions,
        dir: &Path,
        runtime: Arc<dyn Runtime>,
        mut watchdog: Option<Result<Watchdog, String>>,
        stopping: Stopping,
    ) -> Arc<Self> {
        let saved = load(dir);
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let permits = saved.clone().in_boot(boot.trim());
        if permits.pods.is_empty() {
            watchdog = watchdog.map(|found| found.and_then(|mut device| device.stop().map(|()| device)));
        }
        if let Some(Err(reason)) = &watchdog {
            tracing::error!(reason, "this node takes no failover leases");
        }
        let guard = Arc::new(Self {
            options,
            dir: dir.to_owned(),
            runtime,
            state: watch::Sender::new(State { permits, ..State::default() }),
            saved: Mutex::new(saved),
            watchdog: watchdog.map(|found| found.map(Mutex::new)),
            reported: Mutex::default(),
        });
        let enforcing = guard.clone();
        base::task::spawn("failover", async move {
            stopping.unless(Box::pin(enforcing.enforce())).await;
        });
        guard.until_enforced().await;
        guard
    }

    /// Whether any pod runs under a lease.
    pub fn holds_pods(&self) -> bool {
        !self.state.borrow().permits.pods.is_empty()
    }

    /// Ends all leases of an agent that has stopped and may not come back. If no master confirms that, or without a
    /// `client`, the pods are stopped.
    pub async fn finish(self: &Arc<Self>, client: Option<&Client>, node: &str) {
        if let Some(client) = client.filter(|_| self.holds_pods()) {
            let now = objects::time::format_micro(base::clock::now());
            let annotations = json!({PODS: null, STOPPED_AFTER_MS: null, RENEW_TIME: null});
            // The new time makes it a write in any case, after which every delayed renewal is a conflict.
            let patch = json!({"metadata": {"annotations": annotations}, "spec": {"renewTime": now}});
            let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}");
            let call = Call::new(Method::PATCH, path).body("application/merge-patch+json", patch.to_string());
            match client.json(call.deadline(WITHDRAWAL_DEADLINE).repeatable()).await {
                Ok(_) => self.confirm(client, Confirmation::default()).await,
                Err(error) => tracing::warn!(%error, "failed to release the failover lease, stopping its pods"),
            }
        }
        self.state.send_modify(|state| state.permits.limit(uptime(), self.options.grace));
        self.save().await;
        let is_enforced = self.until_enforced().await;
        // An older release knows no permits, and would start these pods from their checkpoints.
        for uid in self.held() {
            let _ = fs::remove_file(self.pod_dir(&uid).join("pod.json"));
        }
        self.state.send_modify(|state| state.is_finished = is_enforced);
        if let Err(reason) = self.tend_watchdog() {
            tracing::error!(reason, "failed to stop the hardware watchdog");
        }
    }

    /// Permits the start of a container; the token is to be kept until the runtime has answered.
    ///
    /// # Errors
    /// With a message for users, when the pod's permit has expired.
    pub(crate) fn begin_start(&self, uid: &str) -> Result<Arc<()>, String> {
        let mut outcome = Ok(Arc::new(()));
        self.state.send_if_modified(|state| {
            match state.permits.pods.get(uid).map(|permit| permit.is_valid(uptime())) {
                None => {}
                Some(true) => outcome = Ok(state.starts.entry(uid.to_owned()).or_default().clone()),
                Some(false) => {
                    let message = "the node's failover lease has expired, so the pod may run on another node. It starts \
                                   again when the masters confirm that it does not";
                    outcome = Err(message.to_owned());
                }
            }
            false
        });
        outcome
    }

    /// The uids of the pods that have a permit.
    pub(super) fn held(&self) -> BTreeSet<String> {
        self.state.borrow().permits.pods.keys().cloned().collect()
    }

    pub(super) fn pod_dir(&self, uid: &str) -> PathBuf {
        PodFolders::unopened(&self.dir).pod_dir(uid)
    }

    /// The time after a renewal by which leased pods have stopped.
    ///
    /// # Errors
    /// With the reason why this agent cannot promise one.
    pub(super) fn stopped_after(&self) -> Result<Duration, String> {
        let device = self.watchdog.as_ref().map(Result::as_ref).transpose().map_err(String::clone)?;
        self.options.stopped_after(device.map(|device| lock(device).timeout))
    }

    /// Gives the `new` pods a permit until `expires`, and lets no other last longer. Returns the permits on disk.
    ///
    /// # Errors
    /// When the hardware watchdog does not start.
    pub(super) async fn grant(self: &Arc<Self>, new: &[Arc<Pod>], expires: Duration) -> Result<Permits, String> {
        let grace = self.options.grace;
        self.state.send_modify(|state| {
            for pod in new {
                let uid = pod.metadata.uid.clone().unwrap_or_default();
                state.permits.pods.entry(uid).or_insert_with(|| Permit::new(pod, expires, grace));
            }
            state.permits.limit(expires, grace);
        });
        self.tend_watchdog()?;
        Ok(self.save().await)
    }

    /// Applies a write of the Lease that was committed, after finding out which pods are retained.
    pub(super) async fn confirm(self: &Arc<Self>, client: &Client, mut write: Confirmation) {
        let (permits, now) = (self.state.borrow().permits.pods.clone(), uptime());
        let (valid, mut expired): (Vec<_>, Vec<_>) = permits.into_iter().partition(|(_, permit)| permit.is_valid(now));
        // No pod is handed over while its permit is valid.
        write.retained = valid.into_iter().map(|(uid, _)| uid).collect();
        self.apply(&write);
        expired.retain(|(uid, _)| !write.removed.contains(uid));
        let deadline = self.options.interval().max(Duration::from_secs(1));
        let found = join_all(expired.into_iter().map(|(uid, permit)| async move {
            let path = format!("/api/v1/namespaces/{}/pods/{}", permit.namespace, permit.name);
            let pod = Box::pin(client.json(Call::get(path).deadline(deadline))).await.ok()?;
            // Finalizers keep a pod that was handed over.
            (pod["metadata"]["uid"] == *uid && pod["metadata"]["deletionTimestamp"].is_null()).then_some(uid)
        }))
        .await;
        write.retained = found.into_iter().flatten().collect();
        self.apply(&write);
        self.save().await;
    }

    fn apply(&self, write: &Confirmation) {
        self.state.send_modify(|State { permits, stopped, starts, .. }| {
            permits.confirm(write);
            stopped.retain(|uid, _| permits.pods.contains_key(uid));
            starts.retain(|uid, _| permits.pods.contains_key(uid));
        });
    }

    /// Writes the permits if they have changed, and returns those on disk. After a failure these are older, and so
    /// expire earlier.
    async fn save(self: &Arc<Self>) -> Permits {
        let guard = self.clone();
        let saving = blocking(move || {
            let mut saved = lock(&guard.saved);
            let permits = guard.state.borrow().permits.clone();
            if *saved != permits && !(saved.pods.is_empty() && permits.pods.is_empty()) {
                match base::files::replace_file(&guard.dir.join(FILE), &serde_json::to_vec(&permits)?) {
                    Ok(()) => *saved = permits,
                    Err(error) => tracing::warn!(%error, "failed to save the failover lease"),
                }
            }
            Ok::<_, serde_json::Error>(saved.clone())
        });
        saving.await.unwrap_or_default()
    }

    /// Waits until the pods are stopped whose permit has expired by now. False if the runtime does not confirm it in time.
    async fn until_enforced(&self) -> bool {
        let (now, mut state) = (uptime(), self.state.subscribe());
        let enforced = async { state.wait_for(|state| state.unenforced(now).next().is_none()).await.is_ok() };
        let is_enforced = timeout(self.options.grace + self.options.margin, enforced).await == Ok(true);
        if !is_enforced {
            tracing::error!("failed to stop the pods of an expired failover lease in time: they may run twice");
        }
        is_enforced
    }

    /// Runs without end. The watchdogs are fed from here, so that they notice when this loop hangs.
    async fn enforce(&self) {
        let (mut stops, mut being_stopped) = (FuturesUnordered::new(), BTreeSet::new());
        let mut failure = None;
        loop {
            for uid in self.held() {
                if self.expired(&uid).is_some() && being_stopped.insert(uid.clone()) {
                    stops.push(self.keep_stopped(uid));
                }
            }
            let mut pause = if self.holds_pods() { TICK } else { IDLE_TICK };
            if let Some(supervisor) = self.options.supervisor {
                (supervisor.ping)();
                pause = pause.min(supervisor.timeout / 4);
            }
            let outcome = self.tend_watchdog().err();
            if let Some(reason) = outcome.as_ref().filter(|_| outcome != failure) {
                tracing::error!(reason, "failed to feed the hardware watchdog");
            }
            failure = outcome;
            tokio::select! {
                Some(uid) = stops.next() => {
                    being_stopped.remove(&uid);
                }
                () = sleep(pause) => {}
            }
        }
    }

    /// The pod's permit, if it has expired.
    fn expired(&self, uid: &str) -> Option<Permit> {
        self.state.borrow().permits.pods.get(uid).filter(|permit| !permit.is_valid(uptime())).cloned()
    }

    /// Stops the containers of a pod for as long as its permit is expired, and returns its uid.
    async fn keep_stopped(&self, uid: String) -> String {
        while let Some(permit) = self.expired(&uid) {
            // Read before the list, which may lack a container that is being started.
            let is_starting = self.state.borrow().starts.get(&uid).is_some_and(|token| Arc::strong_count(token) > 1);
            let pause = match self.stop_containers(&uid, &permit).await {
                Ok(0) if !is_starting => {
                    self.state.send_modify(|state| {
                        state.stopped.insert(uid.clone(), permit.expires);
                    });
                    RECHECK.min(self.options.interval())
                }
                Ok(0) => TICK,
                Ok(_) => TICK / 10,
                Err(error) => {
                    tracing::warn!(pod = permit.name, %error, "failed to stop a pod without a failover lease, retrying");
                    TICK
                }
            };
            sleep(pause).await;
        }
        uid
    }

    /// Stops the running containers of a pod, and returns how many there were.
    async fn stop_containers(&self, uid: &str, permit: &Permit) -> runtime::Result<usize> {
        let mut running = self.runtime.list_pod(uid).await?.containers;
        running.retain(|container| container.state.is_running());
        if !running.is_empty() && self.expired(uid).is_some() {
            tracing::warn!(namespace = permit.namespace, pod = permit.name, "failover lease expired, stopping pod");
            // The engine sends the SIGKILL, even if this process dies meanwhile.
            let grace = permit.grace_left(uptime());
            let stops = running.iter().map(|container| self.runtime.stop_container(&container.id, grace));
            join_all(stops).await.into_iter().collect::<runtime::Result<()>>()?;
        }
        Ok(running.len())
    }

    /// Keeps the hardware watchdog running while there are permits, and lets it reset the machine when a pod outlives
    /// its permit.
    fn tend_watchdog(&self) -> Result<(), String> {
        let Some(Ok(device)) = &self.watchdog else { return Ok(()) };
        let (mut device, state) = (lock(device), self.state.borrow());
        if state.is_finished || state.permits.pods.is_empty() {
            return if device.is_running() { device.stop() } else { Ok(()) };
        }
        let (now, patience) = (uptime(), self.options.margin / 2);
        if state.unenforced(now).any(|permit| now > permit.expires + permit.grace + patience) {
            return Err("a pod has outlived its failover lease, so the machine is about to be reset".to_owned());
        }
        device.feed()
    }
}

/// The time since the machine booted, including suspensions. If it cannot be read, every permit has expired.
pub(super) fn uptime() -> Duration {
    try_uptime().unwrap_or(Duration::from_secs(u32::MAX.into()))
}

/// As [`uptime`]; `None` if it cannot be read.
pub(crate) fn try_uptime() -> Option<Duration> {
    let text = fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split_whitespace().next()?.parse().ok()?).ok()
}

/// The saved permits. If their file is damaged, every saved pod that may have had one gets an expired one.
fn load(dir: &Path) -> Permits {
    let path = dir.join(FILE);
    let error = match fs::read(&path).map(|bytes| serde_json::from_slice(&bytes)) {
        Ok(Ok(permits)) => return permits,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Permits::default(),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(path = %path.display(), error, "failed to read the failover lease, treating it as expired");
    let folders = PodFolders::unopened(dir);
    let expired = |uid: String| {
        let pod: Pod = views::from_bytes(&fs::read(folders.pod_dir(&uid).join("pod.json")).ok()?).ok()?;
        is_requested(&pod).then(|| (uid, Permit::new(&pod, Duration::ZERO, Duration::ZERO)))
    };
    Permits { boot: String::new(), pods: folders.pod_uids().into_iter().filter_map(expired).collect() }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::sim::{Sim, SimOptions};

    #[tokio::test]
    async fn watchdog_is_not_fed_while_a_pod_may_be_running_past_its_failover_lease() {
        let dir = tempfile::tempdir().unwrap();
        let (device, sysfs) = (dir.path().join("watchdog0"), dir.path().join("sysfs"));
        fs::create_dir_all(sysfs.join("watchdog0")).unwrap();
        for (file, content) in [("watchdog0", ""), ("sysfs/watchdog0/timeout", "30"), ("sysfs/watchdog0/nowayout", "0")]
        {
            fs::write(dir.path().join(file), content).unwrap();
        }
        let sim = Sim::open(runtime::Scope::new("c", "n").unwrap(), SimOptions::default()).unwrap();
        let (options, watchdog) = (FailoverOptions::default(), Some(Watchdog::inspect(&device, &sysfs)));
        let guard = FailoverGuard::start_with(options, dir.path(), Arc::new(sim), watchdog, Stopping::never()).await;
        let written = || fs::read(&device).unwrap();
        assert_eq!((written(), guard.stopped_after()), (b"V".to_vec(), Ok(Duration::from_secs(65))));

        let pod: Pod = serde_json::from_value(json!({"metadata": {"uid": "u"}, "spec": {"containers": []}})).unwrap();
        guard.grant(&[Arc::new(pod)], uptime() + Duration::from_secs(3600)).await.unwrap();
        assert_eq!(written().last(), Some(&0));

        // A start that the engine does not answer may have left a container.
        let start = guard.begin_start("u").unwrap();
        guard.state.send_modify(|state| state.permits.limit(Duration::ZERO, Duration::ZERO));
        let before = written();
        assert!(guard.begin_start("u").is_err() && guard.tend_watchdog().is_err());
        assert_eq!(written(), before);

        drop(start);
        testkit::until_async("the watchdog is fed again", async || written().len() > before.len()).await;
        guard.finish(None, "n").await;
        assert_eq!(written().last(), Some(&b'V'));
    }

    #[test]
    fn corrupt_lease_file_expires_the_failover_lease_of_every_opted_in_pod() {
        let dir = tempfile::tempdir().unwrap();
        for (uid, annotations) in [("leased", json!({placement::failover::REQUESTED: "true"})), ("other", json!({}))] {
            let folder = PodFolders::unopened(dir.path()).pod_dir(uid);
            fs::create_dir_all(&folder).unwrap();
            let pod = json!({"metadata": {"uid": uid, "annotations": annotations}, "spec": {"containers": []}});
            fs::write(folder.join("pod.json"), pod.to_string()).unwrap();
        }
        assert_eq!(load(dir.path()), Permits::default());
        fs::write(dir.path().join(FILE), "{").unwrap();
        let found: Vec<_> = load(dir.path()).pods.into_iter().map(|(uid, permit)| (uid, permit.expires)).collect();
        assert_eq!(found, [("leased".to_owned(), Duration::ZERO)]);
    }
}
