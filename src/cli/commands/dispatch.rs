//! Runs a parsed command, and turns its outcome into an exit code.

use std::process::ExitCode;
use std::time::Duration;

use crate::args::{Command, KubeconfigArgs, MasterArgs, MasterCommand};
use crate::host::{Host, MachineCommand};
use crate::{Error, access, admin, insight, kubeconfig, logging, manual, user, version};

/// Stack of a worker thread: addresses, of which only what is used takes memory.
pub(crate) const STACK_BYTES: usize = 8 << 20;

/// How long an idle thread of the blocking pool is kept. Jobs go to the idle threads in turn, so with tokio's 10 s a few jobs
/// a second keep every thread of an earlier burst alive, each with its stack and its heap.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Runs a command to its end, on a runtime of its own.
pub fn execute(command: Command, host: Host) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .worker_threads(command.threads())
        // Room for what is nested as deeply as it may be, also in builds without optimization.
        .thread_stack_size(STACK_BYTES)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .build()
        .map_err(|source| Error::File { action: "start the runtime of", path: "barque".into(), source })?;
    runtime.block_on(run(command, host))
}

/// Reports a failure, and returns the code with which the process exits.
pub fn finish(outcome: Result<(), Error>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    // The problems were shown already.
    if !matches!(error, Error::ProblemsFound) {
        logging::report_failure(&error);
    }
    ExitCode::from(error.exit_code())
}

async fn run(command: Command, host: Host) -> Result<(), Error> {
    match command {
        Command::Init(args) => host.run(MachineCommand::Init(args)).await,
        Command::Join(args) => host.run(MachineCommand::Join(args)).await,
        Command::Leave(args) => host.run(MachineCommand::Leave(args)).await,
        Command::Up(args) => host.run(MachineCommand::Up(args)).await,
        Command::Down(args) => host.run(MachineCommand::Down(args)).await,
        Command::Doctor { args, output } => host.run(MachineCommand::Doctor { args, output }).await,
        Command::Node(args) => host.run(MachineCommand::Node(args)).await,
        Command::Gateway(args) => host.run(MachineCommand::Gateway(args)).await,
        Command::Hollow(args) => host.run(MachineCommand::Hollow(args)).await,

        // These need a machine only with some subcommands or flags.
        Command::Master(args) => Box::pin(run_master(args, host)).await,
        Command::Kubeconfig(args) => Box::pin(run_kubeconfig(args, host)).await,
        Command::Status(args) => admin::status::run(args, host).await,
        Command::Backup(args) => admin::backup::run(args, host).await,
        Command::Restore(args) => Box::pin(admin::backup_store::restore::run(args, host)).await,

        Command::Drain(args) => Box::pin(admin::drain::command::run(args)).await,
        Command::Rebalance(args) => Box::pin(admin::rebalance::run(args)).await,
        Command::Why(args) => Box::pin(insight::why::run(args)).await,
        Command::Plan(args) => Box::pin(insight::plan::run(args)).await,
        Command::History(args) => Box::pin(insight::history::run(args)).await,
        Command::Undelete(args) => Box::pin(insight::undelete::run(args)).await,
        Command::Dashboard(args) => Box::pin(insight::dashboard::run(args)).await,
        Command::Token(args) => admin::token::run(args).await,
        Command::Keys(args) => admin::keys::run(args).await,
        Command::ApiAddress { command } => Box::pin(admin::api_address::run(command)).await,
        Command::ApiName { command } => Box::pin(admin::api_names::run(command)).await,
        Command::Notify { command } => Box::pin(admin::notify::run(command)).await,
        Command::Image { command } => Box::pin(admin::image::run(command)).await,
        Command::Ingress { command } => Box::pin(admin::ingress::run(command)).await,
        Command::Volume { command } => Box::pin(admin::volume::run(command)).await,
        Command::Site { command } => Box::pin(admin::backup_store::withdrawal::run(command)).await,
        Command::Net(args) => admin::net::run(args).await,
        Command::Upgrade(args) => admin::upgrade::run(args).await,
        Command::Reboot(args) => Box::pin(admin::maintenance::reboot::run(args)).await,
        Command::Maintenance { command } => Box::pin(admin::maintenance::run(command)).await,
        Command::User { command } => Box::pin(user::run(command)).await,
        Command::Access(args) => Box::pin(access::list::run(args)).await,
        Command::Revoke(args) => Box::pin(access::revoke::run(args)).await,
        Command::Auth { command } => Box::pin(access::auth::run(command)).await,
        Command::Login(args) => Box::pin(access::login::run(args)).await,
        Command::Logout(args) => Box::pin(access::login::log_out(args)).await,
        Command::Version(args) => version::run(&args),
        Command::Completion(args) => manual::completion(&args),
        Command::Man(args) => manual::man(&args),
    }
}

async fn run_master(args: MasterArgs, host: Host) -> Result<(), Error> {
    match args.command {
        Some(MasterCommand::Remove(args)) => admin::removal::run(args).await,
        Some(MasterCommand::Rebuild(args)) => host.run(MachineCommand::RebuildMaster(args)).await,
        Some(MasterCommand::Restore(args)) => host.run(MachineCommand::RestoreMaster(args)).await,
        None => host.run(MachineCommand::Master(args)).await,
    }
}

async fn run_kubeconfig(args: KubeconfigArgs, host: Host) -> Result<(), Error> {
    match (&args.update, &args.user) {
        (Some(path), _) => kubeconfig::update::run(path, &args.servers).await,
        (None, Some(user)) => Box::pin(user::run_kubeconfig_flags(user, &args)).await,
        (None, None) if args.install => host.run(MachineCommand::InstallKubeconfig).await,
        (None, None) => host.run(MachineCommand::PrintKubeconfig(args)).await,
    }
}
