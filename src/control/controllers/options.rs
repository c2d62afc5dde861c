//! Options of the controllers, and the status that they report.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use identity::{DataKeys, Seal};
use objects::Status;
use objects::allocation::Network;
use serde_json::Value;
use state::{HistoryLimits, Revision};

use crate::framework::backlog::{Activities, Backlog};
use crate::framework::first_pass::SchedulerProgress;
use crate::{RealTime, Signer};

/// Proposes to compact the history up to a revision; consensus implements it.
pub type Compact = Arc<dyn Fn(Revision) -> BoxFuture<'static, Result<(), store::Error>> + Send + Sync>;

/// The API URLs of the current masters, as `https://10.0.0.1:6443`; consensus implements it.
pub type MasterUrls = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Gets the JSON at a path from the agent of a Node; the API server implements it.
pub type AskAgent = Arc<dyn Fn(Value, String) -> BoxFuture<'static, Result<Value, Status>> + Send + Sync>;

/// Reads the wall clock.
pub type Clock = Arc<dyn Fn() -> jiff::Timestamp + Send + Sync>;

/// Settings of the controllers.
#[derive(Clone)]
pub struct Options {
    /// The CA by which pods verify the API server, as PEM; published in every namespace as `kube-root-ca.crt`.
    pub root_ca_pem: Arc<str>,
    /// Encrypts the keys that sign tokens of service accounts; from [`identity::Authority::signing_seal`].
    pub seal: Arc<Seal>,
    /// The data keys that seal Secrets, shared with the state's sealer; without them nothing is sealed.
    pub data_keys: Option<Arc<DataKeys>>,
    /// Signs approved CertificateSigningRequests; without it none is signed.
    pub signer: Option<Arc<dyn Signer>>,
    /// The number of the cluster's epoch.
    pub epoch: u64,
    /// How long a node may be without a heartbeat before it is unreachable. Agents send one every second.
    pub node_grace: Duration,
    /// The clock by which taints and tolerations are timed; tests simulate it.
    pub node_clock: Clock,
    /// Corrects timestamps for jumps of the wall clock.
    pub real_time: RealTime,
    /// Whether Jobs wait before they replace a failed pod. In a plan they do not.
    pub job_backoff: bool,
    /// How long a pod outlives the Node object it is bound to (upstream: `podgc/gc_controller.go`, `quarantineTime`).
    pub orphan_grace: Duration,
    /// Terminated pods that are kept; beyond it the oldest are deleted. Upstream's default.
    pub ended_pods_max: usize,
    /// How long an event is kept after it was last counted. Upstream's default.
    pub event_ttl: Duration,
    /// Events that are kept; beyond it the oldest are deleted.
    pub events_max: usize,
    /// How much history is kept when it is compacted.
    pub history: HistoryLimits,
    /// Proposes a compaction.
    pub compact: Compact,
    /// The endpoints of the Service `kubernetes`.
    pub master_urls: MasterUrls,
    /// Reads the last log lines of pods that are rolled back; without it none are kept.
    pub ask_agent: Option<AskAgent>,
    /// Address ranges of pods and Services for a new cluster; the controllers see those that the cluster has.
    pub network: Network,
    /// Data of the ConfigMap `extension-apiserver-authentication`, which is not published while this is empty.
    pub extension_authentication: BTreeMap<String, String>,
    /// The controllers' first pass waits for this scheduler, if there is one.
    pub scheduler: Option<SchedulerProgress>,
    /// Where the controllers report their status.
    pub status: Arc<ControllerStatus>,
}

impl Options {
    /// The defaults, for a cluster with this CA, this seal and this way to compact: without masters.
    pub fn new(root_ca_pem: impl Into<Arc<str>>, seal: Arc<Seal>, compact: Compact) -> Self {
        Self {
            root_ca_pem: root_ca_pem.into(),
            seal,
            data_keys: None,
            signer: None,
            epoch: 0,
            node_grace: Duration::from_secs(4),
            node_clock: Arc::new(base::clock::now),
            real_time: RealTime::default(),
            job_backoff: true,
            orphan_grace: Duration::from_secs(40),
            ended_pods_max: 12_500,
            event_ttl: Duration::from_secs(3600),
            events_max: 20_000,
            history: HistoryLimits::default(),
            compact,
            master_urls: Arc::new(Vec::new),
            ask_agent: None,
            network: Network::DEFAULT,
            extension_authentication: BTreeMap::new(),
            scheduler: None,
            status: Arc::default(),
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Options")
            .field("node_grace", &self.node_grace)
            .field("orphan_grace", &self.orphan_grace)
            .field("history", &self.history)
            .finish_non_exhaustive()
    }
}

/// The status of the controllers, as a master's own status and metrics show it.
#[derive(Debug, Default)]
pub struct ControllerStatus {
    evictions_held: AtomicBool,
    activities: Mutex<Weak<Activities>>,
}

impl ControllerStatus {
    /// Whether taint eviction is paused, because so many nodes became unreachable at once that the network or the
    /// masters are more likely at fault than the nodes.
    pub fn evictions_held(&self) -> bool {
        self.evictions_held.load(Ordering::Relaxed)
    }

    /// The work that the controllers have left; `None` while they do not run on this master.
    pub fn backlog(&self) -> Option<Backlog> {
        let activities = self.activities.lock().unwrap_or_else(PoisonError::into_inner).upgrade()?;
        Some(activities.backlog())
    }

    pub(crate) fn set_activities(&self, activities: &Arc<Activities>) {
        *self.activities.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(activities);
    }

    pub(crate) fn set_evictions_held(&self, held: bool) {
        self.evictions_held.store(held, Ordering::Relaxed);
    }
}
