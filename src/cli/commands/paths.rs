//! The standard paths on a machine of a cluster, and of a local cluster.

/// Directory of the configuration files.
pub const CONFIG_DIR: &str = "/etc/barque";
/// The configuration file that `barque-master.service` reads.
pub const MASTER_CONFIG: &str = "/etc/barque/master.yaml";
/// The configuration file that `barque-node.service` reads.
pub const NODE_CONFIG: &str = "/etc/barque/node.yaml";
/// The member's own kubeconfig.
pub const KUBECONFIG: &str = "/etc/barque/kubeconfig";
/// Default data directory of a master.
pub const MASTER_DIR: &str = "/var/lib/barque/master";
/// Default data directory of a node.
pub const NODE_DIR: &str = "/var/lib/barque/node";
/// Default directory of a local cluster, below the current one.
pub const LOCAL_CLUSTER_DIR: &str = ".barque";
