//! The node agent (a kubelet): runs the pods that are bound to this node, and reports their status and that of the
//! node.
//!
//! One worker for each pod (`pod_workers`) calls a pure function (`pod::sync`) after every event. It compares the pod's
//! desired state with its observed state in the container runtime and returns the next actions. Beside the workers run
//! probes, heartbeats, the registration of the Node object, and a server for logs, exec, attach and port-forward.
//!
//! The agent fails static: it stops a container only when its pod is deleted, has ended, or is missing in a list that
//! is at least as new as everything the agent has seen. Masters that do not answer, have lost their state or lag behind
//! stop nothing. When the whole cluster has gone back, the pods that it has forgotten run on.
//!
//! Not here: the scheduling of pods, the decision whether a node is alive (the leader, from heartbeats), and the
//! execution of containers (`runtime`).

mod blocking;
mod certificates;
mod config;
mod context;
mod csi;
mod data_folder;
mod decoders;
mod error;
mod events;
mod images;
mod limits;
mod local_volumes;
mod mounts;
mod named_locks;
mod node;
mod options;
mod pod;
mod pod_network;
mod pod_workers;
mod probes;
mod programs;
mod run;
mod runtime_cache;
mod server;
mod volumes;

pub use certificates::{Authorities, Certificates, StoredCertificate, Trust};
pub use data_folder::{
    MemoryFolders, delete_memory_volumes, forget_authorities, mount_points, read_authorities, read_epoch, read_masters,
    unmount_local_volumes, unmount_subpaths, unmount_volumes,
};
pub use decoders::Decoders;
pub use error::Error;
pub use node::{StopCause, announce_stop};
pub use options::{GatewayOptions, NetworkOptions, Options};
pub use pod_network::{
    EndpointFindings, NodeFindings, PeerFindings, PodLink, PortFindings, Probe, RouterFindings, Warning, WayFindings,
    remove_router,
};
pub use run::run;

#[cfg(test)]
mod scenarios;
