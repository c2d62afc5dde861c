//! `barque backup dump`: prints the stored output of a claim's dump command. That is a command such as `pg_dump`, which a
//! pod names in an annotation, and which runs with each backup.
//!
//! The backups are in the backup store, in encrypted repositories in restic's format. A *record* lists the backups of
//! one claim, its `subject`. A name has several records if its claim was deleted and created again.

use backup_model::RepositoryRef;
use backup_model::api::Request;
use backup_model::job::{Data, Operation};

use super::args::DumpArgs;
use super::connection::{Connection, newest_backup};
use super::errors::refused;
use crate::{Error, Host};

const NO_DUMP: &str = "none of these backups has a dump: annotate the claim's pod with dump.backup.barque/command";

pub async fn run(args: DumpArgs, host: Host) -> Result<(), Error> {
    let machine = host.machine("backup dump")?;
    let connection = Connection::open(&args.cluster)?;
    let claim = connection.claim_name(args.namespace.as_deref(), &args.claim);
    let mut records = connection.records(&claim).await?;
    // Only the error is used: it explains that the claim has no backup at all, which `NO_DUMP` would not.
    newest_backup(&records, &claim, args.at)?;

    for record in &mut records {
        record.backups.retain(|backup| backup.dump.is_some());
    }
    let (record, backup) = newest_backup(&records, &claim, args.at).map_err(|_| refused(NO_DUMP))?;
    eprintln!("The dump of {} is of {:.0}.", record.subject, backup.time);

    // The generation selects the repository: a claim gets a new one whenever damage is found in the previous one.
    let password = connection.ask(Request::Password(record.subject.clone())).await?;
    let repository = RepositoryRef { subject: record.subject.clone(), generation: backup.generation, password };

    // The target `Data::Dump` sends the data to standard output.
    let operation = Operation::Restore { snapshot: backup.dump.clone().unwrap_or_default(), target: Some(Data::Dump) };
    let result = machine.read_repository(connection.repository_read(repository, operation), &mut |_| ()).await?;
    result.map_err(|error| refused(error.message))?;
    Ok(())
}
