//! The flags of `barque doctor`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::paths;

/// `barque doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Check for one role only [default: the configured roles, or both if there is no configuration]
    #[arg(long, value_enum)]
    pub role: Option<Role>,
    /// Directory with master.yaml and node.yaml
    #[arg(long, value_name = "DIR", default_value = paths::CONFIG_DIR)]
    pub config_dir: PathBuf,
    /// Kubeconfig with which to check the cluster [default: the credentials of this machine's master or node]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Enable Docker's live-restore first, so that pods survive a restart of Docker; no container is restarted
    #[arg(long)]
    pub live_restore: bool,
    /// Also write logs and state, without secrets, to a tar.gz file for a bug report [default: barque-bundle-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<Option<PathBuf>>,
}

/// What a machine does in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Stores the cluster's state and serves the API
    Master,
    /// Runs pods
    Node,
}

impl Role {
    /// Its name, which is also that of its subcommand and configuration file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Node => "node",
        }
    }

    /// Its systemd unit.
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Master => "barque-master.service",
            Self::Node => "barque-node.service",
        }
    }
}
