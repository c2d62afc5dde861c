//! `barque site resume`: ends a cluster's *withdrawal*.
//!
//! After a restore from a backup, two copies of a cluster may be running. Only one may serve clients, so the other
//! *withdraws*: it announces no floating addresses, the IP addresses that move between its machines.
//!
//! - The original withdraws when it finds that a *successor* was restored elsewhere. Its CronJobs stop too.
//! - A *rehearsal*, a copy that was restored only as a test, is withdrawn from the start.

use backup_model::Withdrawal;
use backup_model::api::Request;

use super::args::SiteCommand;
use super::connection::Connection;
use crate::Error;

/// Ends the withdrawal. This works even while the backup store is unreachable.
pub async fn run(command: SiteCommand) -> Result<(), Error> {
    let SiteCommand::Resume(cluster) = command;
    let connection = Connection::open(&cluster)?;
    let ended: Option<Withdrawal> = connection.ask(Request::ResumeSite).await?;
    match ended {
        None => println!("This cluster has not withdrawn. Nothing was changed."),
        Some(Withdrawal::Rehearsal) => println!("This rehearsal now announces the floating addresses of its Services."),
        Some(Withdrawal::Successor(other)) => {
            println!("This cluster announces its floating addresses and runs its CronJobs again.");
            println!("Make sure that all machines of {other} are off, or both will take writes.");
            // Ending the withdrawal does not take the backup store back from the successor.
            if connection.store().await?.superseded_by.is_some() {
                println!("Backups stay stopped until you run `barque backup enable` with --take-over.");
            }
        }
    }
    Ok(())
}
