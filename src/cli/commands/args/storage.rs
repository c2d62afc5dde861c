//! The flags of `barque volume` and `barque backup`. Those for the backup store are in `admin/backup_store/args.rs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::admin::backup_store::args::{SelectionArgs, StoreCommand};
use crate::flags::AdministratorOptions;
use crate::output::Output;

/// `barque volume …`.
#[derive(Debug, Subcommand)]
pub enum VolumeCommand {
    /// List the claims' volumes, the nodes with their copies, and what is wrong with them
    List {
        /// Only the claims of this namespace
        #[arg(short, long)]
        namespace: Option<String>,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Continue with a copy that lacks writes, after the current copy of a replicated volume is lost
    Promote {
        /// The claim, as NAME or pvc/NAME
        claim: String,
        /// Namespace of the claim
        #[arg(short, long, default_value = "default")]
        namespace: String,
        /// The node whose copy is kept [default: the only one that is up and has a copy]
        #[arg(long)]
        node: Option<String>,
        /// Give up the writes that this copy lacks. Without it, the command only says what would be lost
        #[arg(long)]
        accept_data_loss: bool,
        #[command(flatten)]
        options: AdministratorOptions,
    },
    /// Make a new claim of the copy that a promotion has replaced. Its node keeps that copy for a day
    Recover {
        /// The claim, as NAME or pvc/NAME
        claim: String,
        /// Namespace of the claim
        #[arg(short, long, default_value = "default")]
        namespace: String,
        /// The node that had the copy
        #[arg(long)]
        node: String,
        /// The name of the new claim
        #[arg(long = "as", value_name = "NAME")]
        new_claim: String,
        #[command(flatten)]
        options: AdministratorOptions,
    },
}

/// `barque backup`.
#[derive(Debug, Args)]
#[command(mut_subcommands = hide_former_spelling)]
pub struct BackupArgs {
    #[command(subcommand)]
    pub command: BackupCommand,
}

fn hide_former_spelling(command: clap::Command) -> clap::Command {
    let is_former = BackupFileCommand::has_subcommand(command.get_name());
    command.hide(is_former)
}

/// `barque backup …`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    #[command(flatten)]
    Store(StoreCommand),
    /// List the backups on each master and in the store
    List(SelectionArgs),
    /// Create and verify the masters' backup files of the state, which need no store
    File {
        #[command(subcommand)]
        command: BackupFileCommand,
    },
    // The former spellings of these commands, without the word `file`. `BackupArgs` hides them.
    #[command(flatten)]
    FormerFile(BackupFileCommand),
}

/// `barque backup file …`.
#[derive(Debug, Subcommand)]
pub enum BackupFileCommand {
    /// Create a backup of the state on a master now, in addition to the scheduled ones
    Create(BackupCreateArgs),
    /// Verify that a backup is complete and can be restored
    Verify(BackupVerifyArgs),
    /// Export the keys needed to restore backups; store the file separately from the backups
    Keys(BackupKeysArgs),
}

/// `barque backup file create`.
#[derive(Debug, Args)]
pub struct BackupCreateArgs {
    /// Also download the backup to this file; only overwrites an earlier backup of the same cluster
    #[arg(long)]
    pub to: Option<PathBuf>,
    #[command(flatten)]
    pub options: AdministratorOptions,
}

/// `barque backup file verify`.
#[derive(Debug, Args)]
pub struct BackupVerifyArgs {
    /// Backup file
    pub file: PathBuf,
    /// Key file written by `barque backup file keys`; also verifies that every Secret can be decrypted
    #[arg(long)]
    pub keys: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,
}

/// `barque backup file keys`.
#[derive(Debug, Args)]
pub struct BackupKeysArgs {
    /// Data directory of a master on this machine
    #[arg(long, default_value = "/var/lib/barque/master")]
    pub dir: PathBuf,
    /// Output file; an existing file with different content is not overwritten
    #[arg(long)]
    pub to: PathBuf,
}
