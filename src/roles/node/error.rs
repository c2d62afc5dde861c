//! Errors that keep a node from starting, or end it. Each message says what happened and what to do.

use std::path::PathBuf;

use objects::node_claims::Location;

/// Why a node does not run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another machine is alive under this node's name.
    #[error(
        "node {name:?} is already running on another machine, at {other}: to add this machine as a new node, empty {} \
         and join with a token and a different --name",
        dir.display()
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The other machine's address.
        other: String,
        /// This node's data folder.
        dir: PathBuf,
    },
    /// This machine has a copy of another machine's data directory. Its agent must not be restarted.
    #[error(
        "node {name:?} is already running on another machine, at {}, of which this one is a clone. To add this machine as \
         a new node, run `barque leave` here and then `barque join TOKEN --name NAME`; without systemd, empty {} and start \
         with a new token and another name. If the other machine is gone for good, {takeover} and start the agent again",
        original.address,
        dir.display()
    )]
    Cloned {
        /// The node's name.
        name: String,
        /// Where the node runs.
        original: Box<Location>,
        /// This machine's data directory.
        dir: PathBuf,
        /// The step that lets this machine take the node over.
        takeover: String,
    },
    /// Another process has locked the data directory.
    #[error("another agent is running in {}: stop it, or choose another data directory", .0.display())]
    DirectoryInUse(PathBuf),
    /// A join answer without what a node needs.
    #[error("the join response is missing {0}: check that the cluster runs the same release")]
    JoinAnswer(&'static str),
    /// The operating system refuses a signal handler.
    #[error("failed to install the handler for SIGPWR: {0}")]
    Signal(std::io::Error),
    /// The node's configuration.
    #[error(transparent)]
    Configuration(#[from] configuration::Error),
    /// A file or folder.
    #[error(transparent)]
    Disk(#[from] base::files::DiskError),
    /// A call to the cluster.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// Certificates and tokens.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The container runtime.
    #[error(transparent)]
    Runtime(#[from] runtime::Error),
    /// The agent.
    #[error(transparent)]
    Agent(#[from] agent::Error),
}

impl Error {
    /// An invalid or missing value in the configuration.
    pub(crate) fn invalid(message: String) -> Self {
        configuration::Error::Invalid(message).into()
    }
}
