//! Errors that end an agent, or keep it from starting. Errors of single pods are not here: they appear in the pod's
//! status.

use std::path::PathBuf;

use base::files::DiskError;

/// An error that ends an agent, or keeps it from starting.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option is invalid.
    #[error("invalid agent options: {0}")]
    Options(String),
    /// A file or folder in the agent's data folder cannot be used.
    #[error("cannot {action} {}: {source}", path.display())]
    Disk {
        /// The action that failed, as a verb.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The data folder belongs to an agent of another cluster, and is not changed.
    #[error("the data directory {} belongs to cluster {found}, not {expected}: use another directory or empty it", path.display())]
    OtherCluster {
        /// The data folder.
        path: PathBuf,
        /// The cluster that the agent was started for.
        expected: String,
        /// The cluster that the folder belongs to.
        found: String,
    },
    /// A port of the agent cannot be opened.
    #[error(
        "failed to listen on {address} for {what}: {source}; {}", base::listen::remedy(.source, .address, .setting)
    )]
    Listen {
        /// The server that was to listen there.
        what: &'static str,
        /// The address.
        address: std::net::SocketAddr,
        /// The key or flag that the address comes from.
        setting: &'static str,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The container runtime does not answer at the start.
    #[error(transparent)]
    Runtime(#[from] runtime::Error),
    /// The node's router cannot be removed.
    #[error("failed to remove the pod network: {0}")]
    Network(#[from] router::kernel::Error),
    /// An essential task of the agent has ended, because of a bug.
    #[error("agent task {0} exited unexpectedly: restart the agent and report this bug")]
    Task(String),
}

impl From<DiskError> for Error {
    fn from(DiskError { action, path, source }: DiskError) -> Self {
        Self::Disk { action, path, source }
    }
}

impl Error {
    /// For `map_err` on binding the agent's own port.
    pub fn agent_port(address: std::net::SocketAddr) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Listen { what: "the agent", address, setting: "the keys `address` and `port`", source }
    }

    /// For `map_err` on binding the port of the agent's gateway.
    pub fn gateway_port(address: std::net::SocketAddr) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Listen { what: "the gateway", address, setting: "the key `gateway`", source }
    }

    /// For `map_err` on file operations.
    pub(crate) fn disk(action: &'static str, path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Disk { action, path, source }
    }
}
