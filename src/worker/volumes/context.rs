//! The state of a node's volumes, and what they need from the agent.

use crate::csi::Drivers;
use crate::local::{LocalVolumes, Place};
use crate::named_locks::NamedLocks;
use crate::pod_folders::PodFolders;
use crate::replicas::ReplicaOptions;
use client::Client;
use pods::events::{AgentEvent, EventRecorder};
use runtime::PodRef;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Mutex, broadcast, watch};

/// The options of a node's volumes.
#[derive(Debug, Clone)]
pub struct Options {
    /// The cluster's id.
    pub cluster: String,
    /// The node's name.
    pub node: String,
    /// The agent's data folder.
    pub dir: PathBuf,
    /// The folder for local volumes; `None` puts them into `dir`.
    pub volumes_dir: Option<PathBuf>,
    /// The bytes that local volumes may take in all; `None` means half of the disk.
    pub volumes_bytes: Option<u64>,
    /// The settings of replicas.
    pub replicas: ReplicaOptions,
    /// How many nodes share this machine.
    pub share: u32,
    /// The folder in which storage drivers look for the kubelet.
    pub kubelet_dir: PathBuf,
    /// The TLS configuration for calls to other agents; without it no volume is moved from this node.
    pub to_agents: Option<Arc<rustls::ClientConfig>>,
    /// Whether the container engine sees what this process mounts.
    pub engine_shares_mounts: bool,
}

/// The volumes of a node.
pub struct Context {
    pub(crate) node: String,
    pub(crate) to_agents: Option<Arc<rustls::ClientConfig>>,
    pub(crate) client: Arc<Client>,
    pub(crate) events: EventRecorder,
    pub(crate) folders: PodFolders,
    pub(crate) local: LocalVolumes,
    pub(crate) drivers: Drivers,
    /// The NFS and CSI mounts that are about to be unmounted. Each attempt sends its path again.
    pub(crate) unmounting: broadcast::Sender<PathBuf>,
    /// The version of DRBD, once it is known that this node can have replicas.
    pub(crate) drbd: watch::Sender<Option<String>>,
    /// Whether the machine is shutting down, and its pods have stopped.
    pub(crate) stops_replicas: watch::Sender<bool>,
    /// Has a receiver for each replica that is attached.
    pub(crate) attached_replicas: watch::Sender<()>,
    pub(crate) replica_options: ReplicaOptions,
    /// Held while a replica decides whether to start a comparison, so that the node runs one at a time.
    pub(crate) starting_comparison: Mutex<()>,
    /// Whether no other node shares this machine.
    owns_machine: bool,
    /// One lock for the volume files of each pod, by uid.
    files: NamedLocks,
}

impl Context {
    /// Opens the node's local volumes.
    pub async fn open(options: Options, folders: PodFolders, client: Arc<Client>, events: EventRecorder) -> Self {
        let place = match &options.volumes_dir {
            Some(disk) => Place::on_disk(disk, &options.cluster, &options.node, &options.dir),
            None => Place::own(&options.dir),
        };
        let local = LocalVolumes::open(place, options.volumes_bytes, options.share, options.engine_shares_mounts).await;
        let context = Self::new(options, local, folders, client, events);
        Box::pin(context.probe_drbd()).await;
        context
    }

    pub(crate) async fn probe_drbd(&self) {
        if self.owns_machine
            && self.local.unlimited_because().is_none()
            && let Ok(version) = crate::drbd::drbd_version().await
        {
            self.drbd.send_replace(Some(version));
        }
    }

    /// The version of DRBD, if this node can have replicas.
    pub fn drbd(&self) -> watch::Receiver<Option<String>> {
        self.drbd.subscribe()
    }

    /// As [`Self::open`] without any access to the machine, for a node that sets up no volumes.
    pub fn unopened(options: Options, folders: PodFolders, client: Arc<Client>, events: EventRecorder) -> Self {
        let local = LocalVolumes::new(Place::own(&options.dir), None, 1, None);
        Self::new(options, local, folders, client, events)
    }

    fn new(
        options: Options,
        local: LocalVolumes,
        folders: PodFolders,
        client: Arc<Client>,
        events: EventRecorder,
    ) -> Self {
        let drivers = Drivers::new(options.kubelet_dir);
        let Options { node, to_agents, share, replicas, .. } = options;
        let unmounting = broadcast::Sender::new(16);
        Self {
            node,
            to_agents,
            client,
            events,
            folders,
            local,
            drivers,
            unmounting,
            drbd: watch::Sender::default(),
            stops_replicas: watch::Sender::default(),
            attached_replicas: watch::Sender::default(),
            replica_options: replicas,
            starting_comparison: Mutex::default(),
            owns_machine: share <= 1,
            files: NamedLocks::default(),
        }
    }

    /// The bytes that local volumes may take in all. May block.
    ///
    /// # Errors
    /// When their disk cannot be measured.
    pub fn room(&self) -> std::io::Result<u64> {
        self.local.room()
    }

    /// The lock to hold while the files in the volumes of a pod are updated or mounted.
    pub fn files_lock(&self, uid: &str) -> Arc<Mutex<()>> {
        self.files.of(uid)
    }

    /// The volumes that must not be detached, as a Node's status names them.
    pub fn in_use(&self) -> watch::Receiver<BTreeSet<String>> {
        self.drivers.in_use.subscribe()
    }

    /// Notes that the Node's status is about to list only these volumes.
    pub fn retain_listed(&self, names: &BTreeSet<String>) {
        self.drivers.listed.send_modify(|listed| listed.retain(|name| names.contains(name)));
    }

    /// Notes that the Node's status lists these volumes.
    pub fn set_listed(&self, names: BTreeSet<String>) {
        self.drivers.listed.send_replace(names);
    }

    /// Whether the Node's status certainly lists exactly these volumes.
    pub fn are_listed(&self, names: &BTreeSet<String>) -> bool {
        *self.drivers.listed.borrow() == *names
    }

    /// Records an event about a pod.
    pub(crate) fn record_event(&self, pod: &PodRef, warning: bool, reason: &str, message: String) {
        let (object, reason) = (pod.clone().into(), reason.to_owned());
        self.events.record(AgentEvent { object, field_path: None, warning, reason, message });
    }
}
