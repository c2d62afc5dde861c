//! `barque backup enable`, `disable` and `credentials`.

use std::path::Path;

use backup_model::api::{Configuration, Request, Selection};
use backup_model::credentials::Credentials;
use backup_model::{Destination, Location, Policy, Subject, Task};
use identity::CaBundle;

use super::args::{ClusterArgs, CredentialsArgs, EnableArgs};
use super::connection::{Connection, refused};
use super::recovery_file::{RecoveryFile, read};
use super::runs;
use crate::Error;
use crate::admin::status;
use crate::progress::Progress;

pub async fn enable(args: EnableArgs) -> Result<(), Error> {
    let (store, file) = (destination(&args)?, RecoveryFile::check(&args.recovery_file)?);
    let (connection, mut progress) = (Connection::open(&args.cluster)?, Progress::new());
    let before = connection.overview().await?;
    let policy = policy(&args, before.as_ref().map(|store| store.policy).unwrap_or_default());
    progress.begin("Checking the store");
    let wanted = Configuration { store, policy, existing: file.existing.clone(), take_over: args.take_over };
    file.write(&connection.ask(Request::Configure(Box::new(wanted))).await?)?;
    check_masters(&connection, &mut progress).await?;
    connection.ask::<()>(Request::Enable(true)).await?;
    progress.begin("Backing up the cluster's state");
    if let Some(reason) = runs::complete(&connection, Task::Backup, Selection::State, &mut progress).await?.failure() {
        return Err(refused(format!("backups are enabled, but the first one failed: {reason}")));
    }
    progress.done();
    let store = connection.store().await?;
    println!("{}", store.headline());
    if before.is_none_or(|store| !store.enabled) {
        connection.ask::<Vec<Subject>>(Request::Run(Task::Backup, Selection::Claims(None))).await?;
        println!("Claims are backed up now, and then daily. `barque backup list` shows the progress.");
    }
    if store.through_masters {
        println!("Nodes upload through the masters, because this store cannot keep them from overwriting files.");
    }
    println!(
        "\n{} restores the cluster on new machines, and gives full control of it.\n\
         Move it to a safe place outside the cluster: without it, these backups cannot be decrypted.",
        args.recovery_file.display()
    );
    Ok(())
}

fn destination(args: &EnableArgs) -> Result<Destination, Error> {
    let location =
        Location::parse(&args.store, args.endpoint.as_deref(), args.region.as_deref()).map_err(Error::Usage)?;
    if matches!(location, Location::S3 { .. }) != args.credentials.is_some() {
        return Err(Error::Usage("--credentials is required for an s3:// store, and only for that".into()));
    }
    let parse_ca = |text: &str| CaBundle::from_pem(text).map(|_| text.to_owned()).map_err(|error| error.to_string());
    Ok(Destination {
        location,
        credentials: args.credentials.as_deref().map(credentials).transpose()?,
        ca: args.ca_file.as_deref().map(|path| read("CA file", path, parse_ca)).transpose()?,
    })
}

fn credentials(path: &Path) -> Result<Credentials, Error> {
    read("credentials file", path, Credentials::parse)
}

fn policy(args: &EnableArgs, mut policy: Policy) -> Policy {
    for (setting, flag) in [
        (&mut policy.retention.last, args.keep_last),
        (&mut policy.retention.hourly, args.keep_hourly),
        (&mut policy.retention.daily, args.keep_daily),
        (&mut policy.retention.weekly, args.keep_weekly),
        (&mut policy.retention.monthly, args.keep_monthly),
        (&mut policy.deleted_days, args.keep_deleted_days),
        (&mut policy.drill_days, args.drill_days),
    ] {
        *setting = flag.unwrap_or(*setting);
    }
    policy
}

/// Any master may become the leader, or get a node's requests.
async fn check_masters(connection: &Connection, progress: &mut Progress) -> Result<(), Error> {
    for (name, address, _) in status::masters(&connection.client).await {
        let name = name.unwrap_or_else(|| address.authority());
        let answer = connection.client.request_to(&address, Connection::call(&Request::Check)).await;
        match answer.and_then(|answer| answer.json("the check")) {
            Ok(_) => {}
            Err(client::Error::Api { code: 409 | 424, message, .. }) => {
                return Err(refused(format!("master {name} cannot use the store: {message}")));
            }
            Err(_) => {
                progress.note(&format!("Master {name} does not answer, so its access to the store was not checked."))
            }
        }
    }
    Ok(())
}

pub async fn disable(args: ClusterArgs) -> Result<(), Error> {
    let connection = Connection::open(&args)?;
    connection.ask::<()>(Request::Enable(false)).await?;
    println!("{} The existing ones stay, and can be restored.", connection.store().await?.headline());
    Ok(())
}

pub async fn replace_credentials(args: CredentialsArgs) -> Result<(), Error> {
    let (credentials, file) = (credentials(&args.file)?, RecoveryFile::check(&args.recovery_file)?);
    let (connection, shown) = (Connection::open(&args.cluster)?, args.recovery_file.display());
    let id = connection.store().await?.id;
    if file.existing.as_ref().is_some_and(|recovery| recovery.key.id() != id) {
        return Err(refused(format!(
            "{shown} has the key of other backups, and is not overwritten: choose another file"
        )));
    }
    file.write(&connection.ask(Request::Credentials(credentials)).await?)?;
    println!("The cluster uses the new credentials. Replace your copies of the recovery file with {shown}.");
    Ok(())
}
