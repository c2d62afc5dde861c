//! The flags of `barque up` and `barque down`, which run a whole cluster on one machine.

use std::path::PathBuf;

use clap::Args;
use config_model::RuntimeChoice;

use crate::logging::LogArgs;

/// `barque up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// Number of masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub masters: u8,
    /// Number of node agents
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(0..=50))]
    pub nodes: u8,
    /// Data directory of the local cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// Container runtime
    #[arg(long, value_enum, default_value_t = RuntimeChoice::Auto)]
    pub runtime: RuntimeChoice,
    /// Create the cluster as dual-stack (IPv4 and IPv6)
    #[arg(long)]
    pub ipv6: bool,
    /// Timers for new masters, in the format of `timers` in master.yaml: '{electionMsMin: 1000, electionMsMax: 2000}'
    #[arg(long, env = "BARQUE_TIMERS", value_name = "YAML")]
    pub timers: Option<String>,
    /// Apply Docker's default seccomp profile to containers that specify none; false runs them unconfined, as
    /// Kubernetes does [default: true, or the previous setting]
    #[arg(long, value_name = "BOOL")]
    pub seccomp_default: Option<bool>,
    /// Exit once all nodes are Ready instead of showing live status
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub log: LogArgs,
}

/// `barque down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    /// Data directory of the local cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// Also delete the cluster's data; other files in the directory are kept
    #[arg(long, alias = "purge")]
    pub delete_data: bool,
}
