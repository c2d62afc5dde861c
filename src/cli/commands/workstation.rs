//! The client for workstations: the same command line as the full program's, without the commands that need a machine.

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches};

use crate::args::{Cli, help};
use crate::host::{self, Host};
use crate::{Error, dispatch, kubeconfig, version};

/// The commands that need a machine and have required arguments. Nobody is asked for those only to be refused afterwards.
const REFUSED_WITHOUT_ARGUMENTS: &[&str] = &[
    "join",
    "master",
    "master rebuild",
    "master restore",
    "gateway",
    "hollow",
    "backup dump",
    "backup file verify",
    "backup file keys",
];

/// Runs the command that the arguments of this process name. `commit` is the one that the program was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    version::set_commit(commit);
    // On Windows, the main thread has only 1 MiB of stack.
    let thread = std::thread::Builder::new().name("main".to_owned()).stack_size(dispatch::STACK_BYTES).spawn(run);
    let outcome = match thread {
        Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(source) => Err(Error::File { action: "start a thread of", path: "barque".into(), source }),
    };
    dispatch::finish(outcome)
}

fn run() -> Result<(), Error> {
    let cli = parse()?;
    dispatch::execute(cli.command, Host::Workstation).map_err(with_workstation_advice)
}

/// Parses the arguments of this process. Exits after printing the help, or with 2 after wrong usage.
fn parse() -> Result<Cli, Error> {
    // The program's file may have another name, such as that of its platform.
    let definition = || help::for_terminal().bin_name("barque");
    let error = match definition().try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => return Ok(cli),
        Err(error) => error,
    };
    if error.kind() == ErrorKind::MissingRequiredArgument
        && let Ok(matches) = definition().ignore_errors(true).try_get_matches()
    {
        let command = command_name(&matches);
        if REFUSED_WITHOUT_ARGUMENTS.contains(&command.as_str()) {
            return Err(host::needs_machine(&command));
        }
    }
    error.exit()
}

/// The words after `barque` that select a command, as in `master rebuild`.
fn command_name(mut matches: &ArgMatches) -> String {
    let mut words = Vec::new();
    while let Some((word, below)) = matches.subcommand() {
        words.push(word);
        matches = below;
    }
    words.join(" ")
}

/// Adds to a missing kubeconfig how a person at a workstation gets one.
fn with_workstation_advice(error: Error) -> Error {
    let Error::Client(client::Error::NoKubeconfig(places)) = error else { return error };
    let places: Vec<String> =
        kubeconfig::places_on_workstation(places).iter().map(|path| path.display().to_string()).collect();
    Error::Access(format!(
        "no kubeconfig found at {}: run `barque login URL`, or get a kubeconfig from an administrator and name it with \
         --kubeconfig or KUBECONFIG",
        places.join(", ")
    ))
}
