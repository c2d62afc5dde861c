//! The shared state of an agent: its options, its connections to the cluster and the container runtime, caches, and its
//! pods.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use client::{Client, RevisionFloor};
use devices::Devices;
use k8s_openapi::api::core::v1::{Node, Pod};
use placement::Amounts;
use pod_network::PodNetwork;
use pods::config::{ConfigCache, TokenCache};
use pods::env::DownwardValues;
use pods::events::{AgentEvent, EventRecorder, Involved};
use pods::failure::Failure;
use pods::redaction::Redactor;
use pods::{app_armor, view};
use runtime::{PodRef, Runtime, Sandbox};
use tokio::sync::{Semaphore, watch};

use crate::Options;
use crate::certificates::Authorities;
use crate::data_folder::{DataFolder, UnknownPods};
use crate::failover::is_requested;
use crate::image_exchange::Exchange;
use crate::images::Images;
use crate::limits::{STARTS_PARALLEL, STATUS_WRITES_PARALLEL, VOLUME_UPDATES_PARALLEL};
use crate::pod::admission::{admit, check_supported, counted_resources};
use crate::pod::resize;
use crate::pod::termination::Eviction;
use crate::pressure::Conditions;
use crate::runtime_cache::RuntimeCache;
use crate::self_check::SelfCheck;
use crate::shutdown::state::ShutdownState;
use crate::stats::Stats;

/// The shared state of an agent.
pub(crate) struct Context {
    pub options: Options,
    pub runtime: Arc<dyn Runtime>,
    /// What the container engine enforces.
    pub features: runtime::Features,
    /// The engine's runtime handlers, if they were read again since the agent's start.
    pub runtime_handlers: watch::Sender<Option<Vec<String>>>,
    /// Whether pods are refused if their runtime handler is missing; `None` until a master has answered.
    pub enforces_handlers: watch::Sender<Option<bool>>,
    pub client: Arc<Client>,
    /// The highest revision that this agent has seen.
    pub floor: RevisionFloor,
    /// Has the Lease renewed at once.
    pub lease_due: tokio::sync::Notify,
    pub data_folder: DataFolder,
    pub runtime_cache: RuntimeCache,
    /// The resource usage of the node and its pods.
    pub stats: Stats,
    pub configs: ConfigCache,
    pub tokens: TokenCache,
    pub events: EventRecorder,
    /// How pods get their network.
    pub network: Arc<PodNetwork>,
    /// The node's resources for pods.
    pub allocatable: Amounts,
    /// The message of the node's condition ReservationNotEnforced; `None` while it does not hold.
    pub reservation_problem: watch::Sender<Option<String>>,
    pub shutdown: ShutdownState,
    pub self_check: SelfCheck,
    /// The node's pressure conditions.
    pub pressure: watch::Sender<Conditions>,
    /// Set when the kernel has killed a container for lack of the node's memory, until that has become a condition.
    pub ran_out_of_memory: AtomicBool,
    /// Pods that run here and that the cluster does not know since it was rebuilt or restored.
    pub unknown_pods: watch::Sender<UnknownPods>,
    /// The authorities that this agent trusts, if the cluster has replaced those with which the node has joined.
    pub authorities: watch::Sender<Authorities>,
    /// The masters and nodes that may no longer call this agent.
    pub revocations: watch::Sender<access_model::MemberRevocations>,
    /// Whether the last write of the list of masters failed.
    pub masters_unsaved: AtomicBool,
    /// The master that accepted the last heartbeat, if it accepts usage reports too.
    pub usage_recipient: watch::Sender<Option<UsageRecipient>>,
    /// The volumes of this node.
    pub volumes: Arc<volumes::Context>,
    /// The devices of this node.
    pub devices: Arc<Devices>,
    /// The names of the backups, drills and restores that masters have assigned to this node.
    pub backup_runs: watch::Sender<Vec<String>>,
    /// The images of this node.
    pub images: Images,
    /// The images that this node exchanges with others.
    pub exchange: Arc<Exchange>,
    /// Permits for starting containers and sandboxes.
    pub starts: Semaphore,
    /// Permits for updating the files of pods' volumes.
    pub volume_updates: Semaphore,
    /// Permits for writing pod statuses.
    pub status_writes: Arc<Semaphore>,
    pods: Mutex<BTreeMap<String, PodEntry>>,
}

/// A pod of this node.
#[derive(Debug, Clone)]
struct PodEntry {
    pod: Arc<Pod>,
    /// Whether the pod was admitted and has not ended, so that its resources are in use.
    uses_resources: bool,
    /// Whether its volumes and other files are deleted.
    cleaned_up: bool,
    /// Set when the pod was evicted.
    eviction: Option<Box<Eviction>>,
    /// The id of the instance that the newest status has as each container's `lastState`, by name.
    previous: BTreeMap<String, String>,
    secrets: PodSecrets,
}

impl PodEntry {
    fn new(pod: &Arc<Pod>, uses_resources: bool) -> Self {
        Self {
            pod: pod.clone(),
            uses_resources,
            cleaned_up: false,
            eviction: None,
            previous: BTreeMap::new(),
            secrets: PodSecrets::default(),
        }
    }
}

/// The Secrets that one pod has received from this agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodSecrets(Arc<Mutex<Redactor>>);

impl PodSecrets {
    pub fn lock(&self) -> MutexGuard<'_, Redactor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A master that accepts usage reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UsageRecipient {
    pub master: client::Address,
    /// The least time between two reports, which grows with the cluster.
    pub interval: std::time::Duration,
}

impl Context {
    pub fn new(
        options: Options,
        (runtime, features): (Arc<dyn Runtime>, runtime::Features),
        client: Arc<Client>,
        data_folder: DataFolder,
        events: EventRecorder,
        allocatable: Amounts,
        volumes: volumes::Context,
    ) -> Self {
        Self {
            exchange: Arc::new(Exchange::new(&options, runtime.clone(), client.clone(), data_folder.clone())),
            network: Arc::new(PodNetwork::new(options.network.is_some())),
            devices: Arc::new(Devices::new(options.devices(features))),
            options,
            runtime,
            features,
            runtime_handlers: watch::Sender::new(None),
            enforces_handlers: watch::Sender::new(None),
            configs: ConfigCache::new(client.clone()),
            tokens: TokenCache::new(client.clone()),
            client,
            floor: RevisionFloor::default(),
            lease_due: tokio::sync::Notify::new(),
            volumes: Arc::new(volumes),
            backup_runs: watch::Sender::default(),
            images: Images::new(data_folder.pulled_images(), data_folder.own_images(), data_folder.private_pulls()),
            unknown_pods: watch::Sender::new(data_folder.unknown_pods()),
            authorities: watch::Sender::new(data_folder.authorities()),
            revocations: watch::Sender::new(data_folder.revocations()),
            data_folder,
            runtime_cache: RuntimeCache::new(),
            stats: Stats::default(),
            events,
            allocatable,
            reservation_problem: watch::Sender::new(None),
            shutdown: ShutdownState::default(),
            self_check: SelfCheck::new(),
            pressure: watch::Sender::new(Conditions::default()),
            ran_out_of_memory: AtomicBool::new(false),
            masters_unsaved: AtomicBool::new(false),
            usage_recipient: watch::Sender::new(None),
            starts: Semaphore::new(STARTS_PARALLEL),
            volume_updates: Semaphore::new(VOLUME_UPDATES_PARALLEL),
            status_writes: Arc::new(Semaphore::new(STATUS_WRITES_PARALLEL)),
            pods: Mutex::default(),
        }
    }

    /// Adds a pod, or replaces it by a newer version.
    pub fn update_pod(&self, pod: &Arc<Pod>) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let mut pods = self.lock_pods();
        match pods.get_mut(&uid) {
            Some(entry) => {
                if is_requested(&entry.pod) != is_requested(pod) {
                    self.lease_due.notify_one();
                }
                entry.pod = pod.clone();
            }
            None => {
                pods.insert(uid, PodEntry::new(pod, false));
            }
        }
    }

    /// Admits a pod if it fits beside those admitted before. One that runs already is always admitted. Extended resources
    /// are those of `node`, if it was read.
    pub fn admit(&self, pod: &Arc<Pod>, runs_already: bool, node: Option<&Node>) -> Result<(), Failure> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let mut pods = self.lock_pods();
        if !runs_already {
            check_supported(pod, &self.options.allowed_unsafe_sysctls)?;
            app_armor::check_enforceable(pod, || {
                !self.features.ignores_apparmor
                    && std::fs::read(app_armor::ENABLED_FILE).is_ok_and(|enabled| enabled.starts_with(b"Y"))
            })?;
            self.pressure.borrow().admit(pod)?;
            let others = pods.values().filter(|entry| entry.uses_resources).map(|entry| entry.pod.as_ref());
            let other = node.map(counted_resources).unwrap_or_default();
            admit(pod, others, &Amounts { other, ..self.allocatable.clone() })?;
        }
        pods.insert(uid, PodEntry::new(pod, true));
        Ok(())
    }

    /// Decides whether a running pod may get the resources in its spec now.
    pub fn check_resize(&self, pod: &Pod) -> Result<(), Failure> {
        let pods = self.lock_pods();
        let others = pods.values().filter(|entry| entry.uses_resources).map(|entry| entry.pod.as_ref());
        resize::check_resize(pod, others, &self.allocatable)
    }

    /// Permits the start of a container unless its pod's failover lease has expired; see
    /// [`crate::FailoverGuard::begin_start`].
    pub fn begin_start(&self, uid: &str) -> Result<Option<Arc<()>>, String> {
        self.options.failover.as_ref().map(|guard| guard.begin_start(uid)).transpose()
    }

    /// Frees the resources of a pod that has ended.
    pub fn release_resources(&self, uid: &str) {
        if let Some(entry) = self.lock_pods().get_mut(uid) {
            entry.uses_resources = false;
        }
    }

    /// Marks a pod as evicted. Its worker then ends it. A second eviction can only shorten the grace period.
    pub fn evict(&self, uid: &str, eviction: Eviction) {
        if let Some(entry) = self.lock_pods().get_mut(uid) {
            let grace_seconds_max = eviction.grace_seconds_max;
            let first = entry.eviction.get_or_insert_with(|| Box::new(eviction));
            first.grace_seconds_max = first.grace_seconds_max.min(grace_seconds_max);
        }
        // The next snapshot wakes its worker.
        self.runtime_cache.request_relist(uid);
    }

    /// The pods that were admitted, and have neither ended nor been evicted.
    pub fn evictable_pods(&self) -> Vec<Arc<Pod>> {
        let pods = self.lock_pods();
        pods.values().filter(|it| it.uses_resources && it.eviction.is_none()).map(|it| it.pod.clone()).collect()
    }

    /// Records that a pod's volumes and other files are deleted.
    pub fn set_cleaned_up(&self, uid: &str) {
        if let Some(entry) = self.lock_pods().get_mut(uid) {
            entry.cleaned_up = true;
        }
    }

    /// The pod with this uid, until its files are deleted.
    pub fn pod_with_files(&self, uid: &str) -> Option<Arc<Pod>> {
        self.lock_pods().get(uid).filter(|entry| !entry.cleaned_up).map(|entry| entry.pod.clone())
    }

    /// Why a pod was evicted, if it was.
    pub fn eviction(&self, uid: &str) -> Option<Box<Eviction>> {
        self.lock_pods().get(uid).and_then(|entry| entry.eviction.clone())
    }

    /// Records which instance each container of a pod has as its `lastState`.
    pub fn set_previous_instances(&self, uid: &str, previous: BTreeMap<String, String>) {
        if let Some(entry) = self.lock_pods().get_mut(uid) {
            entry.previous = previous;
        }
    }

    /// The id of the instance that a container has as its `lastState`.
    pub fn previous_instance(&self, uid: &str, container: &str) -> Option<String> {
        self.lock_pods().get(uid)?.previous.get(container).cloned()
    }

    /// The Secrets that a pod has received.
    pub fn secrets(&self, pod: &Pod) -> PodSecrets {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.lock_pods().get(uid).map(|entry| entry.secrets.clone()).unwrap_or_default()
    }

    /// Removes a pod and its tokens.
    pub fn remove_pod(&self, uid: &str) {
        self.lock_pods().remove(uid);
        crate::instruments::PROBES.retain(|series| series.pod.uid != uid);
        self.tokens.remove(uid);
        self.network.release(uid);
    }

    /// The pod of this name. If there are several, one that is not being deleted.
    pub fn pod_by_name(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let pods = self.lock_pods();
        let named = pods.values().map(|entry| &entry.pod).filter(|pod| {
            pod.metadata.namespace.as_deref() == Some(namespace) && pod.metadata.name.as_deref() == Some(name)
        });
        named.min_by_key(|pod| view::is_deleted(pod)).cloned()
    }

    /// The running sandbox of a pod, from the last snapshot of the runtime.
    pub fn sandbox(&self, uid: &str) -> Option<Sandbox> {
        self.runtime_cache.snapshot().pods.get(uid).and_then(|(_, observed)| observed.sandbox().cloned())
    }

    /// All pods of this node.
    pub fn pods(&self) -> Vec<Arc<Pod>> {
        self.lock_pods().values().map(|entry| entry.pod.clone()).collect()
    }

    /// The address at which pods reach this node: its own, unless that is a loopback address and it has a router.
    pub fn host_address(&self) -> IpAddr {
        self.network.local_address().map_or(self.options.address, IpAddr::V4)
    }

    /// This node's addresses: its host address, and an IPv6 address beside it if it has one and the cluster uses IPv6.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let ipv6 = self.network.host_ipv6().map(IpAddr::V6);
        std::iter::once(self.host_address()).chain(ipv6).collect()
    }

    /// The values of the downward API for a pod with these addresses.
    pub fn downward_values(&self, address: Option<IpAddr>, ipv6: Option<Ipv6Addr>) -> DownwardValues {
        DownwardValues {
            node: self.options.node.clone(),
            hosts: self.addresses(),
            addresses: address.into_iter().chain(ipv6.map(IpAddr::V6)).collect(),
            allocatable: (self.allocatable.cpu_milli, self.allocatable.memory, self.allocatable.ephemeral_storage),
        }
    }

    /// Records an event about a pod.
    pub fn record_event(&self, pod: &PodRef, container: Option<&str>, warning: bool, reason: &str, message: String) {
        let field_path = container.map(|name| {
            let list = self.lock_pods().get(&pod.uid).map_or("containers", |entry| view::list_of(&entry.pod, name));
            format!("spec.{list}{{{name}}}")
        });
        let (object, reason) = (pod.clone().into(), reason.to_owned());
        self.events.record(AgentEvent { object, field_path, warning, reason, message });
    }

    /// Records an event about this node. As with a kubelet's, its uid is the node's name.
    pub fn record_node_event(&self, warning: bool, reason: &str, message: String) {
        let name = self.options.node.clone();
        let object = Involved { kind: "Node", namespace: String::new(), uid: name.clone(), name };
        self.events.record(AgentEvent { object, field_path: None, warning, reason: reason.to_owned(), message });
    }

    fn lock_pods(&self) -> MutexGuard<'_, BTreeMap<String, PodEntry>> {
        self.pods.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
