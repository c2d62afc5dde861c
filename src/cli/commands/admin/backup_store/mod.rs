//! The commands for the *backup store*: the S3 bucket or shared directory to which a cluster backs up its state and its
//! claims. They are most subcommands of `barque backup`, `barque restore` and `barque site`.
//!
//! The cluster does the work. The commands send it requests through a `Connection`, and poll for the result. A *subject* is
//! what is backed up, a claim or the state, and the cluster keeps one *record* of backups for each.

pub(crate) mod args;
mod cancel;
mod connection;
mod dump;
mod enable;
pub mod errors;
mod foreign;
pub mod images;
pub(crate) mod list;
pub(crate) mod overview;
pub mod recovery_file;
pub(crate) mod restore;
mod runs;
pub(crate) mod withdrawal;

use backup_model::Task;

use self::args::StoreCommand;
use crate::{Error, Host};

/// Runs one of the commands below `barque backup`.
pub async fn run(command: StoreCommand, host: Host) -> Result<(), Error> {
    match command {
        StoreCommand::Enable(args) => enable::enable(*args).await,
        StoreCommand::Disable(args) => enable::disable(args).await,
        StoreCommand::Credentials(args) => enable::replace_credentials(args).await,
        StoreCommand::Now(args) => runs::run(Task::Backup, args).await,
        StoreCommand::Drill(args) => runs::run(Task::Drill, args).await,
        StoreCommand::Prune(args) => runs::run(Task::Prune, args).await,
        StoreCommand::Cancel(args) => cancel::run(args).await,
        StoreCommand::Dump(args) => dump::run(args, host).await,
    }
}
