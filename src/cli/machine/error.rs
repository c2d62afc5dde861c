//! Errors of the commands that run on a machine. Each message says what happened and what to do.

use std::path::{Path, PathBuf};

use base::files::DiskError;

/// Exit code of a master that was removed, has diverged or is a clone, and of the clone of a node: its service is not
/// to be started again (config/barque-master.service, config/barque-node.service).
const NO_RESTART: u8 = 3;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error that any command can have, such as that of a file or of a request.
    #[error(transparent)]
    Command(#[from] commands::Error),
    /// Wrong usage that the parser of the command line cannot detect.
    #[error("{0}")]
    Usage(String),
    /// A check or a step of `init`, `join`, `leave`, `doctor` or `kubeconfig`.
    #[error("{0}")]
    Machine(String),
    /// There is no cluster in this folder.
    #[error("no cluster found in {}: start one with `barque up --dir {}`", .0.display(), .0.display())]
    NoCluster(PathBuf),
    /// A new local cluster would use a folder that has files in it.
    #[error(
        "{} is not empty, but there is no cluster.json next to it. Nothing was changed. If this was a cluster, restore \
         that file; otherwise choose another directory with --dir",
        .0.display()
    )]
    Occupied(PathBuf),
    /// The folder is a copy that was never started: what its files name is the original's.
    #[error(
        "{} is a copy of {}: run `barque up --dir {}` to make it a separate cluster",
        dir.display(),
        original.display(),
        dir.display()
    )]
    Copy {
        /// The folder.
        dir: PathBuf,
        /// Where the original lies, or lay.
        original: PathBuf,
    },
    /// A process of the local cluster ended while it was needed.
    #[error("{name} exited: {reason} (see {})", log.display())]
    Ended {
        /// Which one.
        name: String,
        /// The last line that it wrote.
        reason: String,
        /// Its log.
        log: PathBuf,
    },
    /// A master.
    #[error(transparent)]
    Master(master::Error),
    /// A backup of the state, or its key file.
    #[error(transparent)]
    BackupFile(#[from] backups::local::FileError),
    /// The restore of a cluster from its backup store.
    #[error(transparent)]
    Site(#[from] backups::site::Error),
    /// The container runtime.
    #[error(transparent)]
    Runtime(#[from] runtime::Error),
    /// Hollow nodes.
    #[error(transparent)]
    Hollow(#[from] node::hollow::Error),
    /// A node agent.
    #[error(transparent)]
    Agent(#[from] agent::Error),
    /// A configuration.
    #[error(transparent)]
    Configuration(configuration::Error),
    /// The start of a node.
    #[error(transparent)]
    Node(node::Error),
}

impl Error {
    /// For `map_err` on file operations.
    pub fn file(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| DiskError { action, path, source }.into()
    }
}

/// Decides the exit code.
impl From<Error> for commands::Error {
    fn from(error: Error) -> Self {
        let exit_code = match error {
            Error::Command(error) => return error,
            Error::Usage(message) => return Self::Usage(message),
            Error::Master(ref error) if error.forbids_restart() => NO_RESTART,
            Error::Node(node::Error::Cloned { .. }) => NO_RESTART,
            _ => 1,
        };
        Self::Machine { source: Box::new(error), exit_code }
    }
}

impl From<DiskError> for Error {
    fn from(error: DiskError) -> Self {
        Self::Command(error.into())
    }
}

impl From<base::Error> for Error {
    fn from(error: base::Error) -> Self {
        Self::Command(error.into())
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::Command(error.into())
    }
}

impl From<identity::Error> for Error {
    fn from(error: identity::Error) -> Self {
        Self::Command(error.into())
    }
}

/// Unwraps the errors that decide the exit code, or that commands tell apart.
impl From<configuration::Error> for Error {
    fn from(error: configuration::Error) -> Self {
        match error {
            configuration::Error::Invalid(message) => Self::Usage(message),
            configuration::Error::Disk(error) => error.into(),
            other => Self::Configuration(other),
        }
    }
}

impl From<master::Error> for Error {
    fn from(error: master::Error) -> Self {
        match error {
            master::Error::Configuration(error) => error.into(),
            other => Self::Master(other),
        }
    }
}

/// As for the errors of a configuration.
impl From<node::Error> for Error {
    fn from(error: node::Error) -> Self {
        match error {
            node::Error::Configuration(error) => error.into(),
            // The remedies for a refusal are those of users.
            node::Error::Client(error) if !client::refusal::is_refusal(&error) => error.into(),
            other => Self::Node(other),
        }
    }
}
