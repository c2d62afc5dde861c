//! `barque node`: runs a node with the settings of its flags and its configuration file.

use commands::args::NodeArgs;
use commands::logging;
use configuration::NodeFile;
use node::{Hooks, Settings};

use crate::Error;
use crate::daemons::{faults, node_stop, notify};
use crate::local::process;

/// Runs the node until a signal comes.
pub async fn run(args: NodeArgs) -> Result<(), Error> {
    let file: NodeFile = args.config.as_deref().map(configuration::read).transpose()?.unwrap_or_default();
    logging::init(&args.log, file.log.as_ref())?;
    faults::plant_in_agent(args.config.as_deref()).await?;
    let settings = settings(args, file)?;
    let hooks = Hooks {
        ready: notify::ready,
        supervisor: notify::supervisor(),
        stopping: process::announce_ending,
        machine_stop: || Box::pin(node_stop::cause()),
        delays_stop: notify::extend_timeout,
    };
    Ok(node::run(settings, base::shutdown::signals()?, hooks).await?)
}

/// The settings of a node. Flags override the file.
fn settings(args: NodeArgs, file: NodeFile) -> Result<Settings, Error> {
    let join_deadline = args.join_timeout();
    let file = NodeFile {
        name: args.name.or(file.name),
        dir: args.dir.or(file.dir),
        masters: if args.masters.is_empty() { file.masters } else { args.masters },
        address: args.address.or(file.address),
        external_address: args.external_address.or(file.external_address),
        runtime: args.runtime.or(file.runtime),
        ..file
    };
    Ok(Settings::new(file, args.config.as_deref(), args.token.as_deref(), join_deadline)?)
}

/// The values of the keys that a configuration file leaves out, for `docs/reference/configuration.md`.
#[cfg(test)]
pub fn defaults() -> serde_json::Value {
    let line = ["barque", "node", "--masters=master:6443", "--name=node", "--address=192.0.2.1"];
    let commands::args::Command::Node(args) = <commands::args::Cli as clap::Parser>::parse_from(line).command else {
        panic!("not the node command");
    };
    settings(args, NodeFile::default()).expect("the defaults are valid").keys_with_defaults()
}
