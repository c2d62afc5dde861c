//! The flags of `barque status`, `barque upgrade`, `barque drain`, `barque rebalance` and `barque leave`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::operations::UpgradeApplyArgs;
use crate::flags::{self, AdministratorOptions};
use crate::output::Output;

/// `barque status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Data directory of a local cluster
    #[arg(long, default_value = ".barque")]
    pub dir: PathBuf,
    /// Kubeconfig of a remote cluster, instead of --dir [default: kubectl's, if there is no local cluster]
    #[arg(long, conflicts_with = "dir")]
    pub kubeconfig: Option<PathBuf>,
    /// Exit with 1 if there is a finding of this severity or higher [default: warning]
    #[arg(long, value_enum, value_name = "SEVERITY", num_args = 0..=1, default_missing_value = "warning")]
    pub check: Option<CheckLevel>,
    /// Let --check also fail for findings about workloads, such as an application that is down
    #[arg(long, requires = "check")]
    pub workloads: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// The lowest severity that fails `barque status --check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum CheckLevel {
    /// Fault tolerance or recoverability is reduced
    Warning,
    /// The cluster is down, or risks an outage or data loss
    Critical,
}

/// `barque rebalance`.
#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// Turn automatic rebalancing on or off, instead of rebalancing once
    #[arg(value_enum)]
    pub switch: Option<RebalanceSwitch>,
    /// List the moves and what is skipped, but change nothing
    #[arg(long, conflicts_with = "switch")]
    pub dry_run: bool,
    /// Also try the Deployments and nodes that are left alone after a failed move
    #[arg(long, conflicts_with_all = ["switch", "dry_run"])]
    pub retry: bool,
    /// How long to wait for the moves. The cluster continues afterwards
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = flags::duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// The argument of `barque rebalance`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RebalanceSwitch {
    /// Rebalance whenever a node has joined or returned
    Enable,
    /// Turn it off, and stop a running rebalancing
    Disable,
}

/// `barque upgrade`.
#[derive(Debug, Args)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    pub command: UpgradeCommand,
}

/// `barque upgrade …`.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Upgrade every machine, and take the release back if it fails
    ///
    /// Every machine first verifies and unpacks its package, and checks disk space, dependencies and its configuration.
    /// The leader backs up the state. Then the machines run the release on trial: masters one at a time, then one node,
    /// then up to a tenth of the nodes together. The first master must also lead for a minute. No container restarts.
    ///
    /// If one machine fails its trial, all return to the installed release. Once all have passed, each installs the
    /// package, keeping its configuration files and respecting a hold. Nodes that are down are skipped and named: apply
    /// the same packages again later.
    ///
    /// A machine refuses a package if it has a whole unit of Barque in `/etc`, a drop-in with `ExecStart`, a hold or
    /// version lock, missing dependencies, or less free space than six times the package and 128 MiB. It also refuses
    /// if its installed release is not the running one, or if the new release does not accept its configuration, its
    /// data format or the cluster's level.
    ///
    /// A trial runs the program in `/usr/local/lib/barque`, from units in `/run/systemd/system`. The machine returns by
    /// itself if a service exits, even for a restart by hand, or if the leader does not confirm the trial within three
    /// minutes (four with a master). `journalctl -u barque-maintenance` has the log of that guard and of the
    /// installation.
    ///
    /// An upgrade has at most six packages, of 512 MiB each. They are uploaded to one master, which keeps them in
    /// `packages` in its data directory, and removes unused ones after three hours.
    ///
    /// Only a full administrator may upgrade. The leader does the work, so closing this command stops nothing. It exits
    /// with 3 if the upgrade cannot start, also with --dry-run; with 4 if it halts; and with 5 if it was taken back or
    /// cancelled.
    Apply(UpgradeApplyArgs),
    /// Show which machine to upgrade next and what blocks the upgrade; exits with 1 if it is blocked
    ///
    /// It also lists the stored NetworkPolicies that take effect with `finish`, and the nodes that will not enforce
    /// them; pods that lack the handler of their RuntimeClass; and nodes without `portAddresses`.
    Check(AdministratorOptions),
    /// Enable this release's new features once all masters run it; downgrading is not possible afterwards
    ///
    /// It is refused until a rolling upgrade has ended. A master of an older release that joins meanwhile exits, and
    /// must be removed.
    Finish(AdministratorOptions),
}

/// `barque drain`.
#[derive(Debug, Args)]
pub struct DrainArgs {
    /// Node to drain
    pub node: String,
    /// Show what would happen to the workloads, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Drain even though pods without a controller, or the data of emptyDir volumes on disk, are lost
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Evict a pod even though its replacement has failed to start
    #[arg(long)]
    pub accept_outage: bool,
    /// How long to wait for the pods to leave; 0s waits without a limit
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = flags::duration)]
    pub timeout: Duration,
    /// Accepted for kubectl's sake: the pods of DaemonSets always stay
    #[arg(long, hide = true)]
    pub ignore_daemonsets: bool,
    /// Administrator's kubeconfig [default: $KUBECONFIG, else .barque/kubeconfig, else /etc/barque/kubeconfig, else ~/.kube/config]
    #[arg(long)]
    pub kubeconfig: Option<PathBuf>,
}

/// `barque leave`.
#[derive(Debug, Args)]
pub struct LeaveArgs {
    /// Run the checks and list the steps, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Leave even though pods without a controller, local volumes, last good replicas, or the last copies of images are
    /// lost to the cluster
    #[arg(long, alias = "accept-loss")]
    pub accept_data_loss: bool,
    /// Leave even if the cluster is unreachable, this is its last master, or the drain times out; implies
    /// --accept-data-loss. Without a reachable cluster, only this machine is cleaned
    #[arg(long)]
    pub force: bool,
    /// Delete volumes, keys, backups and configuration instead of archiving them; after leaving, delete the archives
    #[arg(long)]
    pub delete_data: bool,
    /// How long to wait for the pods to move or be evicted
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = flags::duration)]
    pub timeout: Duration,
    /// Only stop the services and remove containers, router, rules and mounts; for the package's removal
    #[arg(long, hide = true, exclusive = true)]
    pub stop_only: bool,
}
