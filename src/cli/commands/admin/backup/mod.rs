//! `barque backup`: dispatches its subcommands, and implements those below `barque backup file`.
//!
//! There are two kinds of backups. A *backup file* has the cluster's state, and each master writes such files to its own
//! disk; restoring one needs the cluster's keys, which `barque backup file keys` exports. The *backup store* is outside the
//! cluster and also has the data of claims; its commands are in [`backup_store`].

mod list;
mod table;

use std::path::Path;
use std::time::Duration;

use backups::local::{self, Verified};
use client::{Address, Call, Client};
use http::Method;
use serde_json::json;

use crate::admin::{backup_store, quorum};
use crate::args::{
    BackupArgs, BackupCommand, BackupCreateArgs, BackupFileCommand, BackupKeysArgs, BackupVerifyArgs, Output,
};
use crate::progress::Progress;
use crate::{Error, kubeconfig};

/// The API path of a master's backup files.
const PATH: &str = "/barque/v1/backups";
/// How long a master may take to write or to send a backup file.
const DEADLINE: Duration = Duration::from_secs(300);

pub async fn run(args: BackupArgs) -> Result<(), Error> {
    match args.command {
        BackupCommand::Store(command) => Box::pin(backup_store::run(command)).await,
        // The subject is `pvc/NAME` or `state`, and limits the list to those backups in the store.
        BackupCommand::List(args) => match &args.subject {
            Some(subject) => backup_store::list::backups(subject, &args).await,
            None => list::run(args).await,
        },
        // `FormerFile` is the older spelling of the same commands, without the word `file`.
        BackupCommand::File { command } | BackupCommand::FormerFile(command) => run_file_command(command).await,
    }
}

async fn run_file_command(command: BackupFileCommand) -> Result<(), Error> {
    match command {
        BackupFileCommand::Create(args) => create(args).await,
        BackupFileCommand::Verify(args) => verify(&args),
        BackupFileCommand::Keys(args) => save_keys(&args),
    }
}

/// Has a master write a backup file, and with `--to` downloads it.
async fn create(args: BackupCreateArgs) -> Result<(), Error> {
    let BackupCreateArgs { to, options } = args;
    if let Some(to) = &to {
        // Fail early if `to` is a file other than a backup, which must not be overwritten.
        local::check_backup_target(to, None)?;
    }
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;

    let mut progress = Progress::new();
    progress.begin("creating a backup");
    // The request may be repeated, because a second backup does no harm.
    let call = Call::new(Method::POST, PATH).deadline(DEADLINE).repeatable();
    // The guard gives up early if the masters have no Raft quorum.
    let created = quorum::guard(&client, client.request(call)).await?;
    // `created` is the HTTP response, and `created.master` the address that has answered.
    let answer = created.json("the backup")?;
    let name = answer["name"].as_str().unwrap_or_default().to_owned();
    // Prefer the master's name, because the address that has answered may be that of a proxy on this machine. Masters
    // of earlier releases do not send their name.
    let stored_on = match answer["master"].as_str() {
        Some(master) => format!("master {master}"),
        None => created.master.to_string(),
    };
    if let Some(to) = &to {
        download(&client, &created.master, &name, to, &mut progress).await?;
    }
    progress.done();

    match (options.output, to) {
        (Output::Json, to) => println!("{}", json!({"name": name, "master": created.master, "to": to})),
        (Output::Text, Some(to)) => println!("{name} is stored on {stored_on} and in {}.", to.display()),
        (Output::Text, None) => println!("{name} is stored on {stored_on}."),
    }
    Ok(())
}

/// Downloads a backup file from a master. It is verified before it is saved, because it may replace an earlier backup.
async fn download(
    client: &Client,
    master: &Address,
    name: &str,
    to: &Path,
    progress: &mut Progress,
) -> Result<(), Error> {
    progress.begin("downloading the backup");
    let call = Call::get(format!("{PATH}?name={name}")).deadline(DEADLINE);
    let response = client.request_to(master, call).await?;
    if !response.status.is_success() {
        return Err(response.refusal().into());
    }

    progress.begin("verifying the backup");
    // Reads the whole file, which finds any damage. `None` means that no keys are given to decrypt its Secrets.
    let (head, _) =
        master::consensus_backup::read(&*response.body, to, None).map_err(|error| local::FileError::Unusable {
            path: name.into(),
            reason: format!("it was corrupted during the download and was not saved: {error}"),
        })?;
    // `head` is the backup's header. With it, the check also protects a newer backup, and one of another cluster.
    let target = local::check_backup_target(to, Some(&head))?;
    identity::files::write_private(&target, &response.body)?;
    Ok(())
}

/// Exports the cluster's keys from the data directory of a master on this machine.
fn save_keys(args: &BackupKeysArgs) -> Result<(), Error> {
    master::export_keys(&args.dir, &args.to)?;
    if let Err(error) = master::health::record_saved_keys(&args.dir, &args.to) {
        eprintln!("barque: failed to record the key export, so `barque status` will keep asking for one: {error}");
    }
    println!(
        "Saved the cluster's keys to {}. Store them separately from backups: together they expose every Secret.",
        args.to.display()
    );
    Ok(())
}

/// Reads a whole backup file, and with `--keys` also decrypts its Secrets.
fn verify(args: &BackupVerifyArgs) -> Result<(), Error> {
    let mut progress = Progress::new();
    progress.begin("reading the backup");
    // `head` is the file's header, `secrets` the number of its Secrets, and `opened` whether they were decrypted.
    let Verified { head, secrets, opened } = local::verify(&args.file, args.keys.as_deref())?;
    progress.done();
    if args.output == Output::Json {
        println!("{}", json!({"backup": head, "secrets": secrets, "opened": opened}));
        return Ok(());
    }
    let about_secrets = if opened {
        "all of which can be decrypted with these keys"
    } else {
        "which were not checked: pass --keys to check them"
    };
    println!(
        "The backup can be restored: {} objects of cluster {} as of {}, created by master {} with release {}. It \
         includes {secrets} Secrets, {about_secrets}.",
        head.objects, head.cluster, head.made, head.master, head.release
    );
    Ok(())
}
