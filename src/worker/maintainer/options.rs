//! What a master or an agent provides to its maintainer.

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use maintenance_model::Standing;
use maintenance_model::orders::{Allowed, Order};
use maintenance_model::package::Package;

/// The hidden command that runs a job. One release starts it in the program of another, so it must not change.
pub const JOB_COMMAND: &str = "maintenance-job";

/// The hidden command that runs after a service on trial has exited. It must not change either.
pub const EXIT_COMMAND: &str = "maintenance-exit";

/// The hidden command with which a staged program checks that it can run on this machine. Its arguments are the cluster's
/// level, and then `master=FILE` and `node=FILE` for the machine's configuration files. It prints its release. One release
/// starts it in the program of another, so it must not change.
pub const CHECK_COMMAND: &str = "maintenance-check";

/// The process that a maintainer runs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A master.
    Master,
    /// A node's agent.
    Node,
}

impl Role {
    /// The systemd unit of the role.
    pub fn unit(self) -> &'static str {
        match self {
            Self::Master => "barque-master.service",
            Self::Node => "barque-node.service",
        }
    }
}

/// The settings in the machine's configuration files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The stricter setting of the machine's master and agent.
    pub allowed: Allowed,
    /// The setting while the agent's unit is neither active nor enabled. The agent's file can then only make it stricter.
    pub allowed_without_agent: Allowed,
    /// The name of the machine's node, if it has joined.
    pub node: Option<String>,
}

/// The options of a maintainer.
#[derive(Clone)]
pub struct Options {
    /// The process that it runs in.
    pub role: Role,
    /// Reads the configuration files, so that a change needs no restart. A process without one carries out no orders.
    pub read_settings: Option<Arc<dyn Fn() -> Settings + Send + Sync>>,
}

/// A machine's access to its cluster.
pub trait Cluster: Send + Sync {
    /// Reads this machine's present order, linearizably.
    fn order(&self) -> BoxFuture<'_, Result<Option<Order>, String>>;

    /// Reads the standing of this machine's trial, linearizably. An agent cannot read the operation, so by default this
    /// only proves that the order can be read.
    fn standing(&self) -> BoxFuture<'_, Result<Standing, String>> {
        Box::pin(async { self.order().await.map(|_| Standing::Unwatched) })
    }

    /// Writes a package to the file `to`, from any master that has it, and at most `package.bytes` of it. The caller sets
    /// the deadline and verifies the digest.
    fn download<'a>(&'a self, package: &'a Package, to: &'a Path) -> BoxFuture<'a, Result<(), String>>;
}
