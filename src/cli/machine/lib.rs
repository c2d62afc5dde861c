//! The full `barque` program: the commands of the crate `commands`, and those that need Linux and the code of masters and
//! nodes. These set up a machine, run its processes, or read its files.

mod account;
mod daemons;
mod doctor;
mod error;
mod kubeconfig;
mod leave;
mod local;
mod maintenance;
mod member;
mod program;
mod recovery;
#[cfg(test)]
mod reference;
mod repository_reader;
mod root;
mod setup;
mod systemd;

use std::path::Path;
use std::process::ExitCode;

use backup_model::job::Output;
use backup_model::{JobError, Progress};
use commands::admin::status::Report;
use commands::{Host, Machine, MachineCommand, RepositoryRead, dispatch};
use futures::future::LocalBoxFuture;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

pub(crate) use crate::error::Error;

/// Runs the command that the arguments of this process name. `commit` is the one that the program was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    commands::version::set_commit(commit);
    if std::env::args_os().nth(1).is_some_and(|first| first == backup_model::job::COMMAND) {
        raise_file_limit();
        return repository::serve();
    }
    if let Some(exit_code) = std::env::args_os().nth(1).and_then(|first| maintenance::run(&first)) {
        return exit_code;
    }
    let cli = commands::args::help::parse();
    program::ensure_system_path();
    // Elections wait for masters, and every client for the gateway.
    daemons::session::begin(cli.command.is_waited_for());
    raise_file_limit();
    dispatch::finish(dispatch::execute(cli.command, Host::Machine(&ThisMachine)))
}

/// Shells allow 1,024 open files, which is too few for a database and thousands of connections. A failure is ignored.
fn raise_file_limit() {
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
}

struct ThisMachine;

impl Machine for ThisMachine {
    fn run(&self, command: MachineCommand) -> LocalBoxFuture<'_, Result<(), commands::Error>> {
        Box::pin(async { Ok(run(command).await?) })
    }

    fn local_status<'a>(&self, dir: &'a Path) -> LocalBoxFuture<'a, Result<Option<Report>, commands::Error>> {
        Box::pin(async { Ok(local::status::find(dir).await?) })
    }

    fn read_repository<'a>(
        &self,
        read: RepositoryRead,
        on_progress: &'a mut dyn FnMut(Progress),
    ) -> LocalBoxFuture<'a, Result<Result<Output, JobError>, commands::Error>> {
        Box::pin(repository_reader::run(read, on_progress))
    }
}

async fn run(command: MachineCommand) -> Result<(), Error> {
    match command {
        MachineCommand::Init(args) => Box::pin(setup::init::run(args)).await,
        MachineCommand::Join(args) => Box::pin(setup::join::run(args)).await,
        MachineCommand::Leave(args) => Box::pin(leave::run(args)).await,
        MachineCommand::Up(args) => local::up::run(args).await,
        MachineCommand::Down(args) => local::down::run(args).await,
        MachineCommand::Doctor { args, output } => Box::pin(doctor::run(args, output)).await,
        MachineCommand::Master(args) => daemons::master::run(args).await,
        MachineCommand::RebuildMaster(args) => recovery::rebuild::run(args).await,
        MachineCommand::RestoreMaster(args) => Box::pin(recovery::restore::run(args)).await,
        MachineCommand::Node(args) => daemons::node::run(args).await,
        MachineCommand::Gateway(args) => daemons::gateway::run(args).await,
        MachineCommand::Hollow(args) => Box::pin(daemons::hollow::run(args)).await,
        MachineCommand::InstallKubeconfig => kubeconfig::run().await,
        MachineCommand::PrintKubeconfig(args) => Box::pin(kubeconfig::print_for_others(&args)).await,
        MachineCommand::DownloadBackupFile { to, options } => recovery::backup_file::download(&to, options).await,
        MachineCommand::VerifyBackupFile(args) => recovery::backup_file::verify(&args),
        MachineCommand::SaveKeys(args) => recovery::backup_file::save_keys(&args),
    }
}
