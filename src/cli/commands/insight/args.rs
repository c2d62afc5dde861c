//! The arguments of `why`, `dashboard`, `plan`, `history` and `undelete`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};

use crate::flags;
use crate::flags::AdministratorOptions;
use crate::output::Output;

/// The cluster and the output format.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque why`.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// The object, as in deployment/web, svc/web or node/node-1; without it, everything that is wrong
    #[arg(value_name = "KIND/NAME")]
    pub object: Option<String>,
    /// Namespace of the object, or the only one to examine [default: the kubeconfig's, else any with such an object]
    #[arg(short, long)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque dashboard`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DashboardArgs {
    #[command(subcommand)]
    pub command: Option<DashboardCommand>,
    /// Port on 127.0.0.1; 0 takes a free one
    #[arg(long, default_value_t = 0)]
    pub port: u16,
    /// Kubeconfig whose permissions the dashboard has [default: $KUBECONFIG, else .barque/kubeconfig, else
    /// /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// The dashboard at a URL.
#[derive(Debug, clap::Subcommand)]
pub enum DashboardCommand {
    /// Have the masters serve the dashboard through the Ingress controller, with each user's own permissions
    Enable {
        /// Its DNS name, with a port if browsers use another than 443
        #[arg(long, value_name = "NAME", value_parser = access_model::dashboard::parse_host)]
        host: String,
        /// The Secret in kube-system with its certificate [default: as before, else Traefik's default certificate]
        #[arg(long, value_name = "NAME")]
        tls_secret: Option<String>,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Stop serving the dashboard at a URL, and end the sessions of links
    Disable(AdministratorOptions),
    /// Print a one-time link that logs a browser in as the user of the kubeconfig
    Link(ClusterArgs),
}

/// The values of `barque plan --tool`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Tool {
    /// kubectl apply
    Kubectl,
    /// helm upgrade --install --create-namespace
    Helm,
}

/// `barque plan`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).args(["filename", "drain", "lose", "lose_each"]))]
pub struct PlanArgs {
    /// Manifests to apply: a file, a directory, or - for standard input; can be repeated
    #[arg(short, long, value_name = "PATH")]
    pub filename: Vec<PathBuf>,
    /// Also read the subdirectories of a directory
    #[arg(short = 'R', long, requires = "filename")]
    pub recursive: bool,
    /// Namespace of the manifests that name none [default: the kubeconfig's, else default]
    #[arg(short, long, requires = "filename")]
    pub namespace: Option<String>,
    /// Program that will apply the manifests [default: helm for the output of `helm template`, else kubectl]
    #[arg(long, value_enum, requires = "filename")]
    pub tool: Option<Tool>,
    /// Plan a server-side apply [default: false for kubectl; for Helm as the release was installed, else true]
    #[arg(long, value_name = "BOOL", requires = "filename")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub server_side: Option<bool>,
    /// Let a server-side apply take over the fields of other managers
    #[arg(long, requires = "filename")]
    pub force_conflicts: bool,
    /// Node to drain
    #[arg(long, value_name = "NODE")]
    pub drain: Option<String>,
    /// Nodes whose machines die at once
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub lose: Vec<String>,
    /// Try the loss of every node, one at a time
    #[arg(long)]
    pub lose_each: bool,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The object, which may be deleted; without it, all objects
    #[arg(value_name = "KIND/NAME")]
    pub object: Option<String>,
    /// Namespace of the object, or the only one to show
    #[arg(short, long)]
    pub namespace: Option<String>,
    /// Show only changes within this time, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    pub since: Option<Duration>,
    /// Number of changes to show, counted from the newest
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=500))]
    pub limit: u16,
    /// Show one line for each change
    #[arg(long)]
    pub no_diff: bool,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}

/// `barque undelete`.
#[derive(Debug, Args)]
pub struct UndeleteArgs {
    /// The deleted object, as in namespace/shop or deployment/web
    #[arg(value_name = "KIND/NAME")]
    pub object: String,
    /// Namespace of the object
    #[arg(short, long)]
    pub namespace: Option<String>,
    /// Only list what would be restored and what cannot be
    #[arg(long)]
    pub dry_run: bool,
    /// Continue if the data of a claim cannot be restored; the claim then gets an empty volume
    #[arg(long)]
    pub without_data: bool,
    /// Undo the deletion with this revision instead of the last one; --dry-run lists earlier deletions
    #[arg(long)]
    pub revision: Option<u64>,
    /// The PersistentVolume for a claim that has had several; repeat it for each such claim
    #[arg(long, value_name = "NAME")]
    pub volume: Vec<String>,
    #[command(flatten)]
    pub cluster: ClusterArgs,
}
