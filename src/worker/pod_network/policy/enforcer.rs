//! Keeps the kernel's rules up to date with the model and the node's sandboxes, and saves the model.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, TaskGroup};
use ipnet::IpNet;
use network_model::view::View;
use pods::observed::RuntimeSnapshot;
use router::kernel::Router;
use router::policy::Enforcement;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::follow::{Message, follow};
use super::gate::{Link, Progress};
use super::model::{Changed, Model};
use super::resolve::{Holder, Holders, Resolver, Site};
use super::saved::{self, Saved};
use crate::context::Context;
use crate::{Mode, Routed, v4};

/// Most updates that wait for the enforcer. It applies all of them at once.
const QUEUE_MAX: usize = 64;
/// How long a starting agent waits for the masters before it applies saved peers, which may be older than the kernel's.
const START_GRACE: Duration = Duration::from_secs(2);
/// The shortest interval between two saves that nothing waits for: with policies, and without.
const SAVE_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// The pause after the kernel has refused the rules.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// How often the kernel is probed before pods start without policies, and the longest pause between later probes.
const PROBES_AT_START: u32 = 4;
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The Service whose endpoints are the masters.
const API: &str = "default/kubernetes";

/// Starts the tasks that enforce policies on a router.
pub(crate) fn spawn(tasks: &TaskGroup, context: &Arc<Context>, routed: &Arc<Routed>) {
    // What was cleared on a former router does not count.
    context.network.policies.progress.send_replace(Progress::default());
    let (context, routed) = (context.clone(), routed.clone());
    tasks.spawn("NetworkPolicies", Box::pin(run(context, routed)));
}

async fn run(context: Arc<Context>, routed: Arc<Routed>) {
    let path = context.state_file.with_file_name("policies.json");
    let saved = saved::load(path.clone()).await;
    // A kernel that has enforced policies before can do so, whatever a probe says.
    if !saved.had_policies() {
        let mut pause = Backoff::doubling(PAUSE.0, PROBE_PAUSE_MAX);
        if let Some(reason) = probe(&mut pause, PROBES_AT_START).await {
            tokio::select! {
                () = enforce(context.clone(), routed.clone(), path.clone(), Saved::Nothing, Some(reason)) => return,
                _ = probe(&mut pause, u32::MAX) => {}
            }
            context.network.policies.progress.send_replace(Progress::default());
        }
    }
    enforce(context, routed, path, saved, None).await;
}

/// Why the kernel cannot enforce policies. A probe also fails for want of memory or processes, so it is repeated.
async fn probe(pause: &mut Backoff, attempts: u32) -> Option<String> {
    let mut reason = None;
    for _ in 0..attempts {
        if pause.attempts() > 0 || reason.is_some() {
            pause.wait().await;
        }
        let outcome = base::spawn_blocking(Router::policies_missing).await;
        reason = Some(outcome.unwrap_or_else(|error| Some(error.to_string()))?);
    }
    reason
}

/// Enforces policies, or only lets pods start if they are `unsupported` for this reason.
async fn enforce(context: Arc<Context>, routed: Arc<Routed>, path: PathBuf, saved: Saved, unsupported: Option<String>) {
    let (sender, messages) = mpsc::channel(QUEUE_MAX);
    let following = unsupported.is_none().then(|| follow(context.clone(), sender));
    let (is_lost, saved) = match saved {
        Saved::Model(model) => (false, Some(*model)),
        other => (other == Saved::Lost, None),
    };
    let enforcer = Enforcer {
        link: if unsupported.is_none() { Link::Down } else { Link::Unused },
        is_informed: saved.is_some(),
        is_lost,
        changed: saved.as_ref().map(Changed::all).unwrap_or_default(),
        model: saved.unwrap_or_default(),
        resolver: Resolver::default(),
        in_kernel: BTreeMap::new(),
        refusal: unsupported,
        error: None,
        path,
        is_unsaved: false,
        saved_at: Instant::now(),
        save_error: None,
        context,
        routed,
    };
    tokio::join!(enforcer.run(messages), futures::future::OptionFuture::from(following));
}

struct Enforcer {
    context: Arc<Context>,
    routed: Arc<Routed>,
    link: Link,
    model: Model,
    /// Whether the model is from the masters or from disk. Until then the rules of the last agent stay.
    is_informed: bool,
    /// Whether the saved model could not be read.
    is_lost: bool,
    changed: Changed,
    resolver: Resolver,
    /// The addresses that the kernel's rules name, with the uids of their pods.
    in_kernel: BTreeMap<Ipv4Addr, String>,
    /// Why no policies are received.
    refusal: Option<String>,
    /// Why the kernel is not up to date.
    error: Option<String>,
    path: PathBuf,
    is_unsaved: bool,
    saved_at: Instant,
    save_error: Option<String>,
}

impl Enforcer {
    async fn run(mut self, mut messages: mpsc::Receiver<Message>) {
        let context = self.context.clone();
        let (mut snapshots, mut view) = (context.snapshots.clone(), context.network.view.subscribe());
        let (mut admitted, mut mode) = (context.network.policies.admitted.subscribe(), context.network.changes());
        // Without the list of sandboxes, their rules would be removed.
        if snapshots.wait_for(|snapshot| snapshot.covers > 0).await.is_err() {
            return;
        }
        if !self.model.policies.is_empty() {
            self.routed.router.inherit(self.saved_enforcement()).await;
            if let Ok(Some(message)) = timeout(START_GRACE, messages.recv()).await {
                self.receive(message);
            }
        }
        let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
        loop {
            for _ in 0..QUEUE_MAX {
                let Ok(message) = messages.try_recv() else { break };
                self.receive(message);
            }
            let site = self.site();
            self.sync(&site).await;
            if self.error.is_none() {
                pause.reset();
            }
            let retry = self.error.as_ref().map(|_| Instant::now() + pause.next_delay());
            let due = retry.into_iter().chain(self.save_due()).min();
            tokio::select! {
                Some(message) = messages.recv() => self.receive(message),
                Ok(()) = snapshots.changed() => {}
                Ok(()) = admitted.changed() => {}
                Ok(()) = mode.changed() => {}
                true = masters_changed(&mut view, &site.masters), if !self.model.policies.is_empty() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                else => return,
            }
        }
    }

    fn receive(&mut self, message: Message) {
        self.refusal = None;
        match message {
            Message::Update { changes, is_first } => {
                self.model.update(changes, is_first, &mut self.changed);
                (self.link, self.is_informed, self.is_unsaved) = (Link::Up, true, true);
            }
            Message::Interrupted => self.link = Link::Down,
            // Policies exist only once all masters serve them.
            Message::Refused(_) if !self.model.summary.in_use && self.model.policies.is_empty() => {
                self.link = Link::Unused;
            }
            Message::Refused(reason) => {
                self.link = Link::Down;
                self.refusal = Some(format!("failed to watch NetworkPolicies, the last known ones hold: {reason}"));
            }
            Message::NotServed => {
                self.link = Link::Unused;
                self.is_unsaved |= std::mem::take(&mut self.model) != Model::default();
                self.changed = Changed::all(&self.model);
            }
        }
    }

    /// Applies the model, and tells waiting pods.
    async fn sync(&mut self, site: &Site) {
        let (snapshot, gate) = (self.context.snapshot(), &self.context.network.policies);
        let admitted = gate.admitted.borrow().clone();
        let has_sandbox = |uid: &str| {
            snapshot.pods.get(uid).is_some_and(|(_, observed)| !observed.sandboxes.is_empty())
                || admitted.values().any(|holder| holder.uid == uid)
        };
        self.model.prune(has_sandbox, &mut self.changed);
        let mut holders = self.holders(&snapshot);
        holders.extend(admitted);
        let changed = std::mem::take(&mut self.changed);
        self.is_unsaved |= self.is_informed && (changed.pods || changed.policies);
        // Before the kernel, so that the next agent isolates the same pods. Peers are saved afterwards.
        if self.is_unsaved && (changed.policies || (changed.pods && !self.model.policies.is_empty())) {
            self.save().await;
        }
        let enforcement = self.resolver.resolve(&self.model, changed, &holders, site);
        let outcome = if self.is_informed { self.routed.router.enforce(enforcement).await } else { Ok(()) };
        let error = outcome.err().map(|error| format!("failed to apply NetworkPolicies: {error}"));
        if error.is_some() && error != self.error {
            tracing::warn!(error, "failed to apply NetworkPolicies, retrying");
        }
        self.error = error;
        self.publish(holders);
        if self.save_due().is_some_and(|due| due <= Instant::now()) {
            self.save().await;
        }
    }

    /// The pods whose sandboxes have addresses of this router.
    fn holders(&self, snapshot: &RuntimeSnapshot) -> Holders {
        let mut holders = Holders::new();
        for (uid, (_, observed)) in &snapshot.pods {
            for sandbox in &observed.sandboxes {
                let address = sandbox.address.and_then(v4).filter(|one| self.routed.settings.pods.contains(one));
                holders.extend(address.map(|address| (address, Holder { uid: uid.clone(), ipv6: sandbox.ipv6 })));
            }
        }
        holders
    }

    /// What the last agent enforced, as long as the model is the saved one.
    fn saved_enforcement(&self) -> Enforcement {
        let holders = self.holders(&self.context.snapshot());
        Resolver::default().resolve(&self.model, Changed::all(&self.model), &holders, &self.site()).clone()
    }

    fn publish(&mut self, holders: Holders) {
        let mut cleared: BTreeMap<Ipv4Addr, String> =
            holders.into_iter().map(|(address, holder)| (address, holder.uid)).collect();
        let pods = &self.model.pods;
        if self.error.is_none() {
            self.in_kernel.clone_from(&cleared);
            let is_named =
                |uid: &str| pods.get(uid).is_some_and(|pod| !pod.policies.is_empty() || !pod.groups.is_empty());
            self.in_kernel.retain(|_, uid| is_named(uid));
        } else {
            // Pods that need no rules go on, unless they would get those of another pod.
            cleared.retain(|address, uid| {
                pods.get(uid).is_none_or(|pod| pod.policies.is_empty())
                    && self.in_kernel.get(address).is_none_or(|former| former == uid)
            });
        }
        let (gate, summary) = (&self.context.network.policies, &self.model.summary);
        let (known, is_lost) = (pods.keys().cloned().collect(), self.is_lost && !self.is_informed);
        set(
            &gate.progress,
            Progress { link: self.link, in_use: summary.in_use, is_lost, known, cleared, error: self.error.clone() },
        );
        self.report();
    }

    fn site(&self) -> Site {
        if self.model.policies.is_empty() {
            return Site::default();
        }
        // The router may have got an IPv6 range since this task began.
        let routed = match &*self.context.network.mode.borrow() {
            Mode::Routed(routed) => routed.clone(),
            Mode::Pending(_) | Mode::NoRange(_) | Mode::Bridge(_) => self.routed.clone(),
        };
        let settings = &routed.settings;
        Site {
            ranges: std::iter::once(IpNet::V4(settings.pods)).chain(settings.ipv6_pods.map(IpNet::V6)).collect(),
            dns: Some(settings.dns.into()),
            masters: masters(&self.context.network.view().unwrap_or_default()),
        }
    }

    fn save_due(&self) -> Option<Instant> {
        let interval = if self.model.policies.is_empty() { SAVE_INTERVAL.1 } else { SAVE_INTERVAL.0 };
        self.is_unsaved.then(|| self.saved_at + interval)
    }

    /// An error does not stop the enforcement.
    async fn save(&mut self) {
        let outcome = saved::save(self.path.clone(), &self.model).await;
        if let Err(error) = &outcome
            && self.save_error.is_none()
        {
            tracing::warn!(error, "failed to save NetworkPolicies, retrying");
        }
        (self.is_unsaved, self.saved_at) = (outcome.is_err(), Instant::now());
        self.save_error = outcome
            .err()
            .map(|error| format!("pods would not start after a reboot without masters: {error}; free disk space"));
        self.report();
    }

    /// Publishes the most serious problem.
    fn report(&self) {
        let unsaved = self.save_error.as_ref().filter(|_| !self.model.policies.is_empty());
        let problem = self.error.as_ref().or(self.refusal.as_ref()).or(self.model.summary.problem.as_ref()).or(unsaved);
        set(&self.context.network.policies.problem, problem.cloned());
    }
}

/// Waits until the masters are others than `known`, which is all that policies need of the view. False if there will
/// be no further view.
async fn masters_changed(views: &mut watch::Receiver<Option<View>>, known: &[SocketAddr]) -> bool {
    views.wait_for(|view| view.as_ref().is_some_and(|view| masters(view) != known)).await.is_ok()
}

/// The addresses and ports of the masters.
fn masters(view: &View) -> Vec<SocketAddr> {
    let slices = view.slices.range(API.to_owned()..).take_while(|(name, _)| name.starts_with(API));
    let mut all = Vec::new();
    for (_, slice) in slices.filter(|(_, slice)| slice.service == API) {
        for port in slice.ports.iter().filter_map(|port| port.port) {
            all.extend(slice.endpoints.iter().map(|endpoint| SocketAddr::new(endpoint.address, port)));
        }
    }
    all
}

/// Wakes the receivers only if the value is new.
fn set<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        let is_new = *known != value;
        *known = value;
        is_new
    });
}
