//! The flags of `barque master` and its subcommands.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::admin::backup_store::args::SiteArgs;
use crate::flags::AdministratorOptions;
use crate::logging::LogArgs;
use crate::output::Output;

/// `barque master`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct MasterArgs {
    /// Configuration file; see config/master.yaml for a commented example
    #[arg(long, required = true)]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogArgs,
    /// What to do instead of running a master.
    #[command(subcommand)]
    pub command: Option<MasterCommand>,
}

/// `barque master …`.
#[derive(Debug, Subcommand)]
pub enum MasterCommand {
    /// Permanently remove a master, running or not; a leader transfers leadership first
    Remove(MasterRemoveArgs),
    /// Force a new cluster from one stopped master after permanent loss of quorum
    Rebuild(MasterRebuildArgs),
    /// Restore a backup to an empty master after the loss of all masters
    Restore(MasterRestoreArgs),
}

/// `barque master remove`.
#[derive(Debug, Args)]
pub struct MasterRemoveArgs {
    /// Name of the master, or its ID if the name is ambiguous
    pub name: String,
    /// Check that the master can be removed and show the remaining members, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Treat the master's disk as compromised and also replace all keys that it holds
    #[arg(long)]
    pub untrusted: bool,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque master rebuild`.
#[derive(Debug, Args)]
pub struct MasterRebuildArgs {
    /// Configuration file of the surviving master
    #[arg(long)]
    pub config: PathBuf,
    /// Name of a permanently lost master; repeat for each of the other masters
    #[arg(long)]
    pub lost: Vec<String>,
    /// Proceed even if the cluster was rebuilt or restored without this master; all later changes are lost
    #[arg(long)]
    pub accept_older_data: bool,
    /// Show the data that the rebuilt cluster would have, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque master restore`.
#[derive(Debug, Args)]
pub struct MasterRestoreArgs {
    /// Configuration file of the new master; its data directory must be empty
    #[arg(long)]
    pub config: PathBuf,
    /// Backup file
    #[arg(long, required_unless_present = "recovery_file")]
    pub backup: Option<PathBuf>,
    /// Key file written by `barque backup file keys`
    #[arg(long, required_unless_present = "recovery_file")]
    pub keys: Option<PathBuf>,
    /// Restore the state and all claims from the backup store instead, for new machines
    #[arg(long, value_name = "FILE", conflicts_with_all = ["backup", "keys"])]
    pub recovery_file: Option<PathBuf>,
    #[command(flatten)]
    pub site: SiteArgs,
    /// Check that the backup can be restored, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}
