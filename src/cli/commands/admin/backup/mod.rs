//! `barque backup`: dispatches its subcommands, and implements `barque backup file create`.
//!
//! There are two kinds of backups. A *backup file* has the cluster's state, and each master writes such files to its own
//! disk; restoring one needs the cluster's keys, which `barque backup file keys` exports. The *backup store* is outside the
//! cluster and also has the data of claims; its commands are in [`backup_store`].

mod list;
mod table;

use std::path::Path;
use std::time::Duration;

use client::{Address, Call, Client};
use http::Method;
use hyper::body::Bytes;
use serde_json::json;

use crate::admin::{backup_store, quorum};
use crate::args::{AdministratorOptions, BackupArgs, BackupCommand, BackupCreateArgs, BackupFileCommand, Output};
use crate::progress::Progress;
use crate::{Error, Host, MachineCommand, kubeconfig};

/// The API path of a master's backup files.
const PATH: &str = "/barque/v1/backups";
/// How long a master may take to write or to send a backup file.
const DEADLINE: Duration = Duration::from_secs(300);

pub async fn run(args: BackupArgs, host: Host) -> Result<(), Error> {
    match args.command {
        BackupCommand::Store(command) => Box::pin(backup_store::run(command, host)).await,
        // The subject is `pvc/NAME` or `state`, and limits the list to those backups in the store.
        BackupCommand::List(args) => match &args.subject {
            Some(subject) => backup_store::list::backups(subject, &args).await,
            None => list::run(args).await,
        },
        // `FormerFile` is the older spelling of the same commands, without the word `file`.
        BackupCommand::File { command } | BackupCommand::FormerFile(command) => run_file_command(command, host).await,
    }
}

async fn run_file_command(command: BackupFileCommand, host: Host) -> Result<(), Error> {
    match command {
        BackupFileCommand::Create(BackupCreateArgs { to: None, options }) => create(options).await,
        BackupFileCommand::Create(BackupCreateArgs { to: Some(to), options }) => {
            host.run(MachineCommand::DownloadBackupFile { to, options }).await
        }
        BackupFileCommand::Verify(args) => host.run(MachineCommand::VerifyBackupFile(args)).await,
        BackupFileCommand::Keys(args) => host.run(MachineCommand::SaveKeys(args)).await,
    }
}

/// `barque backup file create` without `--to`.
async fn create(options: AdministratorOptions) -> Result<(), Error> {
    let (client, _) = kubeconfig::administrator(&kubeconfig::places(options.kubeconfig))?;
    let mut progress = Progress::new();
    let file = BackupFile::create(&client, &mut progress).await?;
    progress.done();
    file.print(options.output, None);
    Ok(())
}

/// A backup file that a master has just written.
pub struct BackupFile {
    pub name: String,
    /// The address that has answered, which may be that of a proxy on this machine.
    address: Address,
    /// The master's name. Masters of earlier releases do not send it.
    master: Option<String>,
}

impl BackupFile {
    /// Has a master write a backup file.
    pub async fn create(client: &Client, progress: &mut Progress) -> Result<Self, Error> {
        progress.begin("creating a backup");
        // The request may be repeated, because a second backup does no harm.
        let call = Call::new(Method::POST, PATH).deadline(DEADLINE).repeatable();
        // The guard gives up early if the masters have no Raft quorum.
        let response = quorum::guard(client, client.request(call)).await?;
        let answer = response.json("the backup")?;
        Ok(Self {
            name: answer["name"].as_str().unwrap_or_default().to_owned(),
            address: response.master,
            master: answer["master"].as_str().map(str::to_owned),
        })
    }

    /// Downloads the file from its master, without verifying it.
    pub async fn download(&self, client: &Client) -> Result<Bytes, Error> {
        let call = Call::get(format!("{PATH}?name={}", self.name)).deadline(DEADLINE);
        let response = client.request_to(&self.address, call).await?;
        if !response.status.is_success() {
            return Err(response.refusal().into());
        }
        Ok(response.body)
    }

    /// Prints where the file is stored. `copy` is the path to which it was downloaded.
    pub fn print(&self, output: Output, copy: Option<&Path>) {
        let name = &self.name;
        let stored_on = match &self.master {
            Some(master) => format!("master {master}"),
            None => self.address.to_string(),
        };
        match (output, copy) {
            (Output::Json, _) => println!("{}", json!({"name": name, "master": self.address, "to": copy})),
            (Output::Text, Some(copy)) => println!("{name} is stored on {stored_on} and in {}.", copy.display()),
            (Output::Text, None) => println!("{name} is stored on {stored_on}."),
        }
    }
}
