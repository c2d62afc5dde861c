//! `barque backup dump`: downloads the output of a dump command through a master.

use std::sync::Arc;

use backup_model::RepositoryRef;
use backup_model::api::Request;
use backup_model::job::{Data, Operation};
use bucket::Relay;

use super::args::DumpArgs;
use super::connection::{Connection, newest, refused};
use crate::Error;

pub async fn run(args: DumpArgs) -> Result<(), Error> {
    let connection = Connection::open(&args.cluster)?;
    let claim = connection.claim(args.namespace.as_deref(), &args.claim);
    let mut records = connection.records(&claim).await?;
    newest(&records, &claim, args.at)?;
    records.iter_mut().for_each(|record| record.backups.retain(|backup| backup.dump.is_some()));
    let none =
        |_| refused("none of these backups has a dump: annotate the claim's pod with dump.backup.barque/command");
    let (record, backup) = newest(&records, &claim, args.at).map_err(none)?;
    eprintln!("The dump of {} is of {:.0}.", record.subject, backup.time);
    let password = connection.ask(Request::Password(record.subject.clone())).await?;
    let source = RepositoryRef { subject: record.subject.clone(), generation: backup.generation, password };
    let operation = Operation::Restore { snapshot: backup.dump.clone().unwrap_or_default(), target: Some(Data::Dump) };
    let (files, runtime) = (Box::new(Relay::new(connection.client, "", None)), tokio::runtime::Handle::current());
    let download =
        move || repository::execute(files, &source, operation, Box::new(std::io::empty()), (runtime, &Arc::default()));
    base::blocking(download).await.map(drop).map_err(refused)
}
