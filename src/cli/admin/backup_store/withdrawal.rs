//! `barque site resume`.

use backup_model::Withdrawal;
use backup_model::api::Request;

use super::args::SiteCommand;
use super::connection::Connection;
use crate::Error;

/// Ends the cluster's withdrawal. The store is not involved, so this works while it is unreachable.
pub async fn run(SiteCommand::Resume(cluster): SiteCommand) -> Result<(), Error> {
    let connection = Connection::open(&cluster)?;
    let ended: Option<Withdrawal> = connection.ask(Request::ResumeSite).await?;
    match ended {
        None => println!("This cluster has not withdrawn. Nothing was changed."),
        Some(Withdrawal::Rehearsal) => println!("This rehearsal now announces the floating addresses of its Services."),
        Some(Withdrawal::Successor(other)) => {
            println!("This cluster announces its floating addresses and runs its CronJobs again.");
            println!("Make sure that all machines of {other} are off, or both will take writes.");
            if connection.store().await?.superseded_by.is_some() {
                println!("Backups stay stopped until you run `barque backup enable` with --take-over.");
            }
        }
    }
    Ok(())
}
