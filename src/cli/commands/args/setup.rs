//! The flags of `barque init` and `barque join`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use objects::records::api_names::ApiName;

use crate::admin::backup_store::args::SiteArgs;

/// What a machine runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Roles {
    /// A master and a node
    Both,
    /// Only a master, which runs no pods
    Master,
    /// Only a node
    Node,
}

impl Roles {
    /// Whether the machine runs a master.
    pub fn has_master(self) -> bool {
        self != Self::Node
    }

    /// Whether the machine runs a node agent.
    pub fn has_node(self) -> bool {
        self != Self::Master
    }
}

/// The flags of both commands.
#[derive(Debug, Args)]
pub struct MachineArgs {
    /// IP address at which the other machines reach this one [default: detected]
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Name of this machine in the cluster [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// Enable Docker's live-restore, so that pods survive a restart of Docker [default: ask on a terminal]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub live_restore: Option<bool>,
}

/// `barque init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// What this machine runs: a master and a node, or only a master
    #[arg(long, default_value = "both", value_parser = founder_roles())]
    pub role: Roles,
    #[command(flatten)]
    pub machine: MachineArgs,
    /// Address range of pods; cannot be changed later [default: 10.244.0.0/15, or another free range]
    #[arg(long, value_name = "CIDR")]
    pub pod_range: Option<String>,
    /// Address range of Services; cannot be changed later [default: 10.96.0.0/16, or another free range]
    #[arg(long, value_name = "CIDR")]
    pub service_range: Option<String>,
    /// Floating address for the API, so that kubectl survives the loss of any machine: an unused address in the masters' network
    #[arg(long, value_name = "IP")]
    pub api_address: Option<IpAddr>,
    /// Public DNS name or address at which clients reach the API, as for `barque api-name add`; may be repeated
    #[arg(long = "api-name", value_delimiter = ',', value_name = "HOST[:PORT]")]
    pub api_names: Vec<ApiName>,
    /// Restore a lost cluster and its volumes with the recovery file from `barque backup enable`
    #[arg(long = "restore", value_name = "FILE", conflicts_with_all = ["pod_range", "service_range"])]
    pub recovery_file: Option<PathBuf>,
    #[command(flatten)]
    pub site: SiteArgs,
}

fn founder_roles() -> impl TypedValueParser<Value = Roles> {
    PossibleValuesParser::new(["both", "master"]).map(|role| if role == "both" { Roles::Both } else { Roles::Master })
}

/// `barque join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token from `barque init` or `barque token create --print-join-command`; - reads it from standard input
    #[arg(required_unless_present = "token_file")]
    pub token: Vec<String>,
    /// Read the token from a file, which keeps it out of the process list
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    pub token_file: Option<PathBuf>,
    /// What this machine runs [default: both with a token for masters, otherwise node]
    #[arg(long, value_enum)]
    pub role: Option<Roles>,
    #[command(flatten)]
    pub machine: MachineArgs,
    /// API addresses of masters, separated by commas, instead of those in the token
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
    pub masters: Vec<client::Address>,
}
