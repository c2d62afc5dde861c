//! `barque backup enable`, `disable` and `credentials`: the commands that configure the backup store.
//!
//! `enable` and `credentials` also write the *recovery file*. It has the store's address, credentials and encryption key,
//! which is all that is needed to restore the cluster on new machines.
//!
//! The store is an S3 bucket or a shared directory. It gets backups of the cluster's *state* (all API objects) and of
//! its *claims* (PersistentVolumeClaims). `Connection::ask` sends a request to a master, which does the work.

use std::path::Path;

use backup_model::api::{Configuration, Request, Selection};
use backup_model::credentials::{self, Credentials};
use backup_model::{Destination, Location, Policy, Recovery, Subject, Task};
use client::{Address, Client};
use identity::CaBundle;

use super::args::{ClusterArgs, CredentialsArgs, EnableArgs};
use super::connection::Connection;
use super::errors::{fail_if_any, refused};
use super::recovery_file::{RecoveryFile, read_text_file};
use super::{images, runs};
use crate::Error;
use crate::admin::status;
use crate::progress::Progress;

/// Configures the store, writes the recovery file, and starts the first backups.
pub async fn enable(args: EnableArgs) -> Result<(), Error> {
    // The arguments and the path of the recovery file are checked before the cluster is changed.
    let destination = destination(&args)?;
    let recovery_file = RecoveryFile::check(&args.recovery_file)?;
    let connection = Connection::open(&args.cluster)?;
    let mut progress = Progress::new();
    // The store's settings before this command; `None` if the cluster has no store yet.
    let previous = connection.overview().await?;

    progress.begin("Checking the store");
    let configuration = Configuration {
        store: destination,
        policy: apply_policy_flags(&args, previous.as_ref().map(|store| store.policy).unwrap_or_default()),
        // The recovery file that will be overwritten may have the key of backups that are in the store already.
        existing: recovery_file.existing.clone(),
        // Whether to take the store from another copy of this cluster, whose backups then stop.
        take_over: args.take_over,
    };
    // The master checks the store, and answers with the content of the recovery file.
    let recovery = connection.ask(Request::Configure(Box::new(configuration))).await?;
    // A new store is still disabled here. Backups begin only once the administrator has their key, and every master is
    // known to reach the store.
    save_recovery_file(&recovery_file, &recovery)?;
    let masters_with_store_on_disk = check_masters(&connection, &mut progress).await?;
    connection.ask::<()>(Request::Enable(true)).await?;

    // The state does not wait for the images, which may take hours. It has the list of their copies, so it is backed up
    // again if that list has changed.
    let earlier_images = connection.store().await?.images;
    back_up_state(&connection, &mut progress, "the first one").await?;
    let images = images::wait(&connection, &mut progress).await?;
    if images.iter().any(|image| image.is_backed_up() && !earlier_images.contains(image)) {
        back_up_state(&connection, &mut progress, "the one that lists the imported images").await?;
    }

    let store = connection.store().await?;
    println!("{}", store.headline());
    print!("{}", images::count_line(&images));
    let was_enabled = previous.is_some_and(|store| store.enabled);
    if !was_enabled {
        // Start the backups of the claims in all namespaces, without waiting for them.
        connection.ask::<Vec<Subject>>(Request::Run(Task::Backup, Selection::Claims(None))).await?;
        println!("Claims are backed up now, and then daily. `barque backup list` shows the progress.");
    }
    if store.through_masters {
        println!("Nodes upload through the masters, because this store cannot keep them from overwriting files.");
    }
    for master in masters_with_store_on_disk {
        println!("Warning: the store is on the disk of master {master}, and is lost with it. Mount a share there.");
    }
    warn_of_session_token(&recovery);
    println!(
        "\n{} restores the cluster on new machines, and gives full control of it.\n\
         Move it to a safe place outside the cluster: without it, these backups cannot be decrypted.",
        args.recovery_file.display()
    );
    let mut errors = Vec::new();
    for (subject, reason) in images::failures(&images) {
        errors.push(refused(format!("backups are enabled, but that of {subject} failed: {reason}")));
    }
    fail_if_any(errors)
}

/// Requests a backup of the state, and waits for it. `which` names that backup in an error.
async fn back_up_state(connection: &Connection, progress: &mut Progress, which: &str) -> Result<(), Error> {
    progress.begin("Backing up the cluster's state");
    let results = runs::request_and_wait(connection, Task::Backup, Selection::State, progress).await?;
    if let Some(reason) = results.first_failure() {
        return Err(refused(format!("backups are enabled, but {which} failed: {reason}")));
    }
    progress.done();
    Ok(())
}

pub async fn disable(args: ClusterArgs) -> Result<(), Error> {
    let connection = Connection::open(&args)?;
    connection.ask::<()>(Request::Enable(false)).await?;
    println!("{} The existing ones stay, and can be restored.", connection.store().await?.headline());
    Ok(())
}

/// Gives the cluster new credentials for its store, and updates the recovery file.
pub async fn replace_credentials(args: CredentialsArgs) -> Result<(), Error> {
    let credentials = CredentialsFile::read(&args.file)?.credentials;
    let recovery_file = RecoveryFile::check(&args.recovery_file)?;
    let recovery_path = args.recovery_file.display();
    let connection = Connection::open(&args.cluster)?;
    let store = connection.store().await?;
    if recovery_file.existing.as_ref().is_some_and(|recovery| recovery.key.id() != store.id) {
        return Err(refused(format!(
            "{recovery_path} has the key of other backups, and is not overwritten: choose another file"
        )));
    }

    let recovery = connection.ask(Request::Credentials(credentials)).await?;
    save_recovery_file(&recovery_file, &recovery)?;
    // A provider may accept an access key only from some addresses, so each master has to try it.
    // That is skipped while backups are off, or another cluster has taken the store over (`superseded_by`).
    if store.enabled && store.superseded_by.is_none() {
        check_masters(&connection, &mut Progress::new()).await?;
    }

    warn_of_session_token(&recovery);
    println!("The cluster uses the new credentials. Replace your copies of the recovery file with {recovery_path}.");
    Ok(())
}

/// Returns the store's address, credentials and CA certificates, from the flags and the files that they name.
fn destination(args: &EnableArgs) -> Result<Destination, Error> {
    let location =
        Location::parse(&args.store, args.endpoint.as_deref(), args.region.as_deref()).map_err(Error::Usage)?;
    let is_s3 = matches!(location, Location::S3 { .. });
    if is_s3 != args.credentials.is_some() {
        return Err(Error::Usage("--credentials is required for an s3:// store, and only for that".into()));
    }

    let mut destination = Destination { location, credentials: None, ca: None };
    if let Some(path) = &args.credentials {
        let file = CredentialsFile::read(path)?;
        destination.credentials = Some(file.credentials);
        if args.region.is_none()
            && let Some(region) = file.region
        {
            // A region in the endpoint's host name wins over the one from the file.
            destination.location.suggest_region(region);
        }
    }
    if let Some(path) = &args.ca_file {
        destination.ca = Some(read_ca_file(path)?);
    }
    Ok(destination)
}

/// The content of the file in which an S3 provider hands out an access key.
struct CredentialsFile {
    credentials: Credentials,
    region: Option<String>,
}

impl CredentialsFile {
    fn read(path: &Path) -> Result<Self, Error> {
        read_text_file("credentials file", path, |text| {
            Ok(Self { credentials: Credentials::parse(text)?, region: credentials::region(text) })
        })
    }
}

/// Returns the PEM text of a file with valid CA certificates.
fn read_ca_file(path: &Path) -> Result<String, Error> {
    read_text_file("CA file", path, |text| {
        CaBundle::from_pem(text).map_err(|error| error.to_string())?;
        Ok(text.to_owned())
    })
}

/// Overrides the settings of `policy` for which a flag was given.
fn apply_policy_flags(args: &EnableArgs, mut policy: Policy) -> Policy {
    for (setting, flag) in [
        (&mut policy.retention.last, args.keep_last),
        (&mut policy.retention.hourly, args.keep_hourly),
        (&mut policy.retention.daily, args.keep_daily),
        (&mut policy.retention.weekly, args.keep_weekly),
        (&mut policy.retention.monthly, args.keep_monthly),
        (&mut policy.deleted_days, args.keep_deleted_days),
        (&mut policy.drill_days, args.drill_days),
    ] {
        if let Some(value) = flag {
            *setting = value;
        }
    }
    policy
}

/// Writes the recovery file after the cluster has accepted new settings.
fn save_recovery_file(file: &RecoveryFile, recovery: &Recovery) -> Result<(), Error> {
    file.write(recovery).map_err(|error| {
        refused(format!(
            "the cluster has the new settings, but the recovery file was not written ({error}): remove the cause, and \
             repeat the command"
        ))
    })
}

fn warn_of_session_token(recovery: &Recovery) {
    if recovery.store.credentials.as_ref().is_some_and(|key| key.session_token.is_some()) {
        println!(
            "Warning: these credentials are temporary. When their session token expires, backups fail, and the recovery \
             file needs new ones.\nReplace them before then with `barque backup credentials`, or use a permanent key."
        );
    }
}

/// Checks that every master can use the store, because any of them may become the leader or get a node's requests. Returns
/// the names of the masters that have the store on their own disk.
async fn check_masters(connection: &Connection, progress: &mut Progress) -> Result<Vec<String>, Error> {
    let mut with_store_on_disk = Vec::new();
    for (name, address) in master_addresses(&connection.client).await {
        let name = name.unwrap_or_else(|| address.authority());
        let response = connection.client.request_to(&address, Connection::call(&Request::Check)).await;
        match response.and_then(|response| response.json("the check")) {
            // The answer is a JSON value, hence the comparison.
            Ok(is_on_own_disk) if is_on_own_disk == true => with_store_on_disk.push(name),
            Ok(_) => {}
            // 503 says nothing about the store: that master has lost contact with the others.
            Err(client::Error::Api { code, message, .. }) if code != 503 => {
                return Err(refused(format!("master {name} cannot use the store: {message}")));
            }
            Err(_) => {
                progress.note(&format!("Master {name} does not answer, so its access to the store was not checked."));
            }
        }
    }
    Ok(with_store_on_disk)
}

/// Returns the address of each master, with its name if that is known.
async fn master_addresses(client: &Client) -> Vec<(Option<String>, Address)> {
    let mut addresses = Vec::new();
    match status::masters(client).await {
        Ok(masters) => {
            for master in masters {
                // Behind NAT, this machine reaches a master at another address than the master's own.
                let address = status::route(&master);
                let (name, ..) = master;
                addresses.push((name, address));
            }
        }
        // A user who may manage backups need not be allowed to list the masters. Use those in the kubeconfig then.
        Err(_) => addresses.extend(client.endpoints().addresses().into_iter().map(|address| (None, address))),
    }
    addresses
}
