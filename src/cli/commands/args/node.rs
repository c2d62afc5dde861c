//! The flags of `barque node` and `barque gateway`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use config_model::RuntimeChoice;

use crate::flags;
use crate::logging::LogArgs;

/// `barque node`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Configuration file, which flags override; see config/node.yaml for a commented example
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Comma-separated API addresses of the masters, in any order
    #[arg(long, value_delimiter = ',')]
    pub masters: Vec<String>,
    /// Node join token; only needed for the first start
    #[arg(long)]
    pub token: Option<String>,
    /// Node name [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Data directory [default: /var/lib/barque/node]
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Address advertised to masters and other nodes [default: the address of the default route]
    #[arg(long)]
    pub address: Option<IpAddr>,
    /// Public address of a node behind NAT; shown in the status of LoadBalancer Services
    #[arg(long)]
    pub external_address: Option<IpAddr>,
    /// Container runtime
    #[arg(long, value_enum)]
    pub runtime: Option<RuntimeChoice>,
    /// How long to try to join the cluster, from 1s to 24h
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = join_timeout)]
    join_timeout: Duration,
    /// The former spelling of --join-timeout, in seconds
    #[arg(long, hide = true, conflicts_with = "join_timeout")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    join_seconds: Option<u64>,
    #[command(flatten)]
    pub log: LogArgs,
}

impl NodeArgs {
    /// How long the node tries to join, in either spelling.
    pub fn join_timeout(&self) -> Duration {
        self.join_seconds.map_or(self.join_timeout, Duration::from_secs)
    }
}

fn join_timeout(text: &str) -> Result<Duration, String> {
    let timeout = flags::duration(text)?;
    let allowed = Duration::from_secs(1)..=Duration::from_hours(24);
    if allowed.contains(&timeout) { Ok(timeout) } else { Err("choose between 1s and 24h".into()) }
}

/// `barque gateway`.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// Comma-separated API addresses of the masters, in any order [default: the servers in --kubeconfig]
    #[arg(long, value_delimiter = ',', required_unless_present = "kubeconfig")]
    pub masters: Vec<String>,
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:7443")]
    pub listen: SocketAddr,
    /// Kubeconfig with the cluster's CA and credentials for discovering masters. Without it, the list of masters is
    /// static and health checks do not verify certificates (clients still do). Rebuilds and restores of the cluster are
    /// recorded in KUBECONFIG.epoch
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogArgs,
}
