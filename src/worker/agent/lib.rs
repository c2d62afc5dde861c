//! The node agent (a kubelet): runs the pods that are bound to this node, and reports their status and that of the
//! node.
//!
//! One worker for each pod (`pod_workers`) calls a pure function (`pod::sync`) after every event. It compares the pod's
//! desired state with its observed state in the container runtime and returns the next actions. Beside the workers run
//! probes, heartbeats, the registration of the Node object, and a server for logs, exec, attach and port-forward.
//!
//! The agent fails static: it stops a container only when its pod is deleted, has ended, or is missing in a list that
//! is at least as new as everything the agent has seen. Masters that do not answer, have lost their state or lag behind
//! stop nothing. When the whole cluster has gone back, the pods that it has forgotten run on. The one exception
//! are pods that have opted in to a lease (`failover`).
//!
//! Not here: the scheduling of pods, the decision whether a node is alive (the leader, from heartbeats), the
//! execution of containers (`runtime`), their network (`pod_network`), their volumes (`volumes`), and their devices
//! (`devices`).

mod backups;
mod certificates;
mod context;
mod data_folder;
mod decoders;
mod error;
mod failover;
mod hollow;
mod image_exchange;
mod images;
mod instruments;
mod limits;
mod log_links;
mod managed_fields;
mod network_context;
mod node;
mod options;
mod pod;
mod pod_secrets;
mod pod_workers;
mod pressure;
mod probes;
mod replica_host;
mod reservation;
mod run;
mod runtime_cache;
mod runtime_class;
mod self_check;
mod server;
mod shared_limits;
mod shutdown;
mod stats;
mod status_patch;
mod steady_clock;
mod usage;

pub use certificates::{Authorities, Certificates, StoredCertificate, Trust, issue_node_credential};
pub use data_folder::{forget_authorities, read_authorities, read_epoch, read_masters};
pub use decoders::Decoders;
pub use devices::{CDI_DIRS, ConfiguredDevice, check_configured as check_devices};
pub use error::Error;
pub use failover::{FailoverGuard, FailoverOptions, Supervisor};
pub use hollow::{FullTraffic, HollowOptions, run_hollow};
pub use log_links::remove_stale_log_links;
pub use network_context::remove_router;
pub use node::{CloneSigns, announce_restart};
pub use options::{GatewayOptions, ImageCleanupOptions, Options};
pub use pod_network::NetworkOptions;
pub use pressure::{Amount, EvictionOptions, Signal};
pub use reservation::budget::Reserved;
pub use run::run;
pub use shared_limits::SharedLimits;
pub use shutdown::state::{MachineStop, ShutdownOptions};
pub use volumes::{MemoryFolders, ReplicaOptions};

#[cfg(test)]
mod scenarios;
