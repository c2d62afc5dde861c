//! The boundary between the commands that only call the API, and those that need Linux and the code of masters and nodes.
//!
//! The full program implements [`Machine`], in the crate `machine`. The client for workstations has no implementation, and
//! fails wherever a command asks for one.

use std::path::{Path, PathBuf};

use backup_model::job::{Operation, Output};
use backup_model::{Destination, JobError, Progress, RepositoryRef};
use client::Client;
use futures::future::LocalBoxFuture;

use crate::admin::status::Report;
use crate::{Error, args};

/// The program that runs a command.
#[derive(Clone, Copy)]
pub enum Host {
    /// The client for workstations.
    Workstation,
    /// The full program.
    Machine(&'static dyn Machine),
}

/// The operations that only the full program has.
pub trait Machine: Sync {
    /// Runs a command to its end.
    fn run(&self, command: MachineCommand) -> LocalBoxFuture<'_, Result<(), Error>>;

    /// Returns the status of the local cluster in `dir`, or `None` if the cluster of the kubeconfig is meant instead.
    fn local_status<'a>(&self, dir: &'a Path) -> LocalBoxFuture<'a, Result<Option<Report>, Error>>;

    /// Reads a repository of the backup store. The inner result is the operation's; the outer error says that the
    /// operation could not be run.
    fn read_repository<'a>(
        &self,
        read: RepositoryRead,
        on_progress: &'a mut dyn FnMut(Progress),
    ) -> LocalBoxFuture<'a, Result<Result<Output, JobError>, Error>>;
}

/// An operation that reads a repository of the backup store through the masters.
pub struct RepositoryRead {
    pub client: Client,
    /// With `barque restore --from`: the store of another cluster, in place of this cluster's.
    pub foreign_store: Option<Destination>,
    pub repository: RepositoryRef,
    pub operation: Operation,
}

/// A command that only the full program can run.
pub enum MachineCommand {
    Init(args::InitArgs),
    Join(args::JoinArgs),
    Leave(args::LeaveArgs),
    Up(args::UpArgs),
    Down(args::DownArgs),
    Doctor { args: args::DoctorArgs, output: args::Output },
    Master(args::MasterArgs),
    RebuildMaster(args::MasterRebuildArgs),
    RestoreMaster(args::MasterRestoreArgs),
    Node(args::NodeArgs),
    Gateway(args::GatewayArgs),
    Hollow(args::HollowArgs),
    InstallKubeconfig,
    PrintKubeconfig(args::KubeconfigArgs),
    DownloadBackupFile { to: PathBuf, options: args::AdministratorOptions },
    VerifyBackupFile(args::BackupVerifyArgs),
    SaveKeys(args::BackupKeysArgs),
}

impl MachineCommand {
    /// The words after `barque` that select this command.
    fn name(&self) -> &'static str {
        match self {
            Self::Init(_) => "init",
            Self::Join(_) => "join",
            Self::Leave(_) => "leave",
            Self::Up(_) => "up",
            Self::Down(_) => "down",
            Self::Doctor { .. } => "doctor",
            Self::Master(_) => "master",
            Self::RebuildMaster(_) => "master rebuild",
            Self::RestoreMaster(_) => "master restore",
            Self::Node(_) => "node",
            Self::Gateway(_) => "gateway",
            Self::Hollow(_) => "hollow",
            Self::InstallKubeconfig => "kubeconfig --install",
            Self::PrintKubeconfig(_) => "kubeconfig",
            Self::DownloadBackupFile { .. } => "backup file create --to",
            Self::VerifyBackupFile(_) => "backup file verify",
            Self::SaveKeys(_) => "backup file keys",
        }
    }
}

impl Host {
    /// Returns the machine that `barque COMMAND` needs. Fails on a workstation.
    pub(crate) fn machine(self, command: &str) -> Result<&'static dyn Machine, Error> {
        match self {
            Self::Workstation => Err(needs_machine(command)),
            Self::Machine(machine) => Ok(machine),
        }
    }

    /// Runs a command on the machine. Fails on a workstation.
    pub(crate) async fn run(self, command: MachineCommand) -> Result<(), Error> {
        self.machine(command.name())?.run(command).await
    }
}

/// The error of `barque COMMAND` on a workstation.
pub(crate) fn needs_machine(command: &str) -> Error {
    Error::Usage(explain_refusal(command, cfg!(target_os = "linux")))
}

fn explain_refusal(command: &str, is_linux: bool) -> String {
    let need = if is_linux { "the full package for Linux" } else { "Linux" };
    let remedy = match command {
        "up" | "down" | "status --dir" | "init" | "join" if is_linux => "install the full package in its place",
        "up" | "down" | "status --dir" | "init" | "join" => "run the command on a Linux machine with the full package",
        _ => "run the command on a machine of the cluster",
    };
    let alternative = match command {
        "doctor" => ". From here, `barque status` and `barque why` check the cluster",
        "status --dir" => ". From here, select a cluster with --kubeconfig",
        "kubeconfig" | "kubeconfig --install" => ". For a kubeconfig here, use `barque login` or `barque user add`",
        "backup file create --to" => ". Without --to, the backup stays on a master",
        "restore" => ". Only --cancel, --volume, --without-data and --resume-cronjobs work from here",
        _ => "",
    };
    format!("`barque {command}` needs {need}, and this program is the client for workstations: {remedy}{alternative}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_on_other_systems_asks_for_linux_and_not_for_an_installation_here() {
        assert_eq!(
            explain_refusal("up", false),
            "`barque up` needs Linux, and this program is the client for workstations: run the command on a Linux \
             machine with the full package"
        );
        assert!(explain_refusal("up", true).ends_with("install the full package in its place"));
        assert!(explain_refusal("leave", false).ends_with("run the command on a machine of the cluster"));
    }
}
