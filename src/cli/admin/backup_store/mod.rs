//! The commands for backups to a store, and for restores from it.

pub(crate) mod args;
mod cancel;
mod connection;
mod dump;
mod enable;
mod foreign;
pub(crate) mod list;
pub(crate) mod overview;
mod recovery_file;
pub(crate) mod restore;
mod runs;
pub(crate) mod site;
pub(crate) mod withdrawal;

use backup_model::Task;

use self::args::StoreCommand;
use crate::Error;

/// Runs one of the commands below `barque backup`.
pub async fn run(command: StoreCommand) -> Result<(), Error> {
    match command {
        StoreCommand::Enable(args) => enable::enable(*args).await,
        StoreCommand::Disable(args) => enable::disable(args).await,
        StoreCommand::Credentials(args) => enable::replace_credentials(args).await,
        StoreCommand::Now(args) => runs::run(Task::Backup, args).await,
        StoreCommand::Drill(args) => runs::run(Task::Drill, args).await,
        StoreCommand::Prune(args) => runs::run(Task::Prune, args).await,
        StoreCommand::Cancel(args) => cancel::run(args).await,
        StoreCommand::Dump(args) => dump::run(args).await,
    }
}
