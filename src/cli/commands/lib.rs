//! The `barque` command: arguments in, exit code out.

mod access;
mod admin;
mod args;
#[path = "../machine/daemons/mod.rs"]
mod daemons;
mod docs;
mod error;
mod flags;
mod insight;
mod kubeconfig;
#[path = "../machine/local/mod.rs"]
mod local;
mod logging;
#[path = "../machine/mod.rs"]
mod machine;
mod manual;
mod output;
mod progress;
#[cfg(test)]
#[path = "../machine/reference/mod.rs"]
mod reference;
mod text_file;
mod user;
mod version;

use std::process::ExitCode;
use std::time::Duration;

use client::refusal;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::args::{Command, MasterCommand};
pub(crate) use crate::error::Error;

/// Stack of a worker thread: addresses, of which only what is used takes memory.
const STACK_BYTES: usize = 8 << 20;

/// How long an idle thread of the blocking pool is kept. Jobs go to the idle threads in turn, so with tokio's 10 s a few jobs
/// a second keep every thread of an earlier burst alive, each with its stack and its heap.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Exit code of a master that was removed, has diverged or is a clone, and of the clone of a node: its service is not
/// to be started again (config/barque-master.service, config/barque-node.service).
const NO_RESTART: u8 = 3;

/// Exit code of `barque why` and `barque plan` with problems, so that scripts can tell them from a failure to ask.
const PROBLEMS_FOUND: u8 = 3;

/// Runs the command that the arguments of this process name. `commit` is the one that the program was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    version::set_commit(commit);
    if std::env::args_os().nth(1).is_some_and(|first| first == backup_model::job::COMMAND) {
        raise_file_limit();
        return repository::serve();
    }
    let cli = args::help::parse();
    machine::program::ensure_system_path();
    // Elections wait for masters, and every client for the gateway.
    daemons::session::begin(cli.command.is_waited_for());
    raise_file_limit();
    let outcome = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .worker_threads(cli.command.threads())
        // Room for what is nested as deeply as it may be, also in builds without optimization.
        .thread_stack_size(STACK_BYTES)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .build()
        .map_err(|source| Error::File { action: "start the runtime of", path: "barque".into(), source })
        .and_then(|runtime| runtime.block_on(run(cli.command)));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(Error::ProblemsFound) => ExitCode::from(PROBLEMS_FOUND),
        Err(error) => {
            logging::report_failure(&error);
            match error {
                Error::Usage(_) => ExitCode::from(2),
                Error::Master(error) if error.forbids_restart() => ExitCode::from(NO_RESTART),
                Error::Node(node::Error::Cloned { .. }) => ExitCode::from(NO_RESTART),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

/// Shells allow 1,024 open files, which is too few for a database and thousands of connections. A failure is ignored.
fn raise_file_limit() {
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
}

async fn run(command: Command) -> Result<(), Error> {
    match command {
        Command::Init(args) => Box::pin(machine::setup::init::run(args)).await,
        Command::Join(args) => Box::pin(machine::setup::join::run(args)).await,
        Command::Up(args) => local::up::run(args).await,
        Command::Leave(args) => Box::pin(machine::leave::run(args)).await,
        Command::Drain(args) => Box::pin(admin::drain::command::run(args)).await,
        Command::Rebalance(args) => Box::pin(admin::rebalance::run(args)).await,
        Command::Down(args) => local::down::run(args).await,
        Command::Status(args) => admin::status::run(args).await,
        Command::Why(args) => Box::pin(insight::why::run(args)).await,
        Command::Plan(args) => Box::pin(insight::plan::run(args)).await,
        Command::History(args) => Box::pin(insight::history::run(args)).await,
        Command::Undelete(args) => Box::pin(insight::undelete::run(args)).await,
        Command::Dashboard(args) => Box::pin(insight::dashboard::run(args)).await,
        Command::Master(args) => match args.command {
            Some(MasterCommand::Remove(args)) => admin::removal::run(args).await,
            Some(MasterCommand::Rebuild(args)) => admin::rebuild::run(args).await,
            Some(MasterCommand::Restore(args)) => Box::pin(admin::restore::run(args)).await,
            None => daemons::master::run(args).await,
        },
        Command::Node(args) => daemons::node::run(args).await,
        Command::Gateway(args) => daemons::gateway::run(args).await,
        Command::Hollow(args) => Box::pin(daemons::hollow::run(args)).await,
        Command::Token(args) => admin::token::run(args).await,
        Command::Keys(args) => admin::keys::run(args).await,
        Command::ApiAddress { command } => Box::pin(admin::api_address::run(command)).await,
        Command::ApiName { command } => Box::pin(admin::api_names::run(command)).await,
        Command::Notify { command } => Box::pin(admin::notify::run(command)).await,
        Command::Image { command } => Box::pin(admin::image::run(command)).await,
        Command::Ingress { command } => Box::pin(admin::ingress::run(command)).await,
        Command::Volume { command } => Box::pin(admin::volume::run(command)).await,
        Command::Backup(args) => admin::backup::run(args).await,
        Command::Restore(args) => Box::pin(admin::backup_store::restore::run(args)).await,
        Command::Site { command } => Box::pin(admin::backup_store::withdrawal::run(command)).await,
        Command::Doctor { args, output } => Box::pin(machine::doctor::run(args, output)).await,
        Command::Net(args) => admin::net::run(args).await,
        Command::Upgrade(args) => admin::upgrade::run(args).await,
        Command::User { command } => Box::pin(user::run(command)).await,
        Command::Kubeconfig(args) => match (&args.update, &args.user) {
            (Some(path), _) => kubeconfig::update::run(path, &args.servers).await,
            (None, Some(user)) => Box::pin(user::run_kubeconfig_flags(user, &args)).await,
            (None, None) if args.install => kubeconfig::member::run().await,
            (None, None) => Box::pin(kubeconfig::member::print_for_others(&args)).await,
        },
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
