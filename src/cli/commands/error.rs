//! Errors of the command line. Each message says what happened and what to do.

use std::path::PathBuf;

use base::files::DiskError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Wrong usage that the parser of the command line cannot detect.
    #[error("{0}")]
    Usage(String),
    /// A file or folder.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// What was tried, as a verb.
        action: &'static str,
        /// Where.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A file of ours that does not parse.
    #[error("failed to parse {}: {reason}; fix it and try again", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// What is wrong, and where.
        reason: String,
    },
    /// A port that is in use, or an address that is not this machine's.
    #[error(
        "failed to listen on {address} for {what}: {source}; {}", base::listen::remedy(.source, .address, .setting)
    )]
    Listen {
        /// What would be served there.
        what: &'static str,
        /// The address.
        address: std::net::SocketAddr,
        /// The key or flag that the address comes from.
        setting: &'static str,
        /// What the system said.
        source: std::io::Error,
    },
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
    /// The certificate in a kubeconfig is not valid now.
    #[error("{kubeconfig} cannot be used: {reason}; {remedy}")]
    Dates {
        /// Where it was read.
        kubeconfig: String,
        /// Whether it is too late or too early.
        reason: identity::Error,
        /// What to do.
        remedy: Box<str>,
    },
    /// A phase of `up` did not end in time.
    #[error("timed out after {seconds} s waiting for {phase}; {hint}")]
    Slow {
        /// What was waited for.
        phase: String,
        /// For how long.
        seconds: u64,
        /// Where to look.
        hint: String,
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
    /// Faults in the network of pods, which were shown already.
    #[error("{0}")]
    Network(String),
    /// Why `why`, `plan`, `history` or `undelete` has no result.
    #[error("{0}")]
    Insight(String),
    /// A command for the backup store has failed.
    #[error("{0}")]
    Backup(String),
    /// A request about credentials was refused.
    #[error("{0}")]
    Access(String),
    /// The problems of `why` or `plan`, which were shown already.
    #[error("problems were found")]
    ProblemsFound,
    /// Findings of `barque status --check`, by their codes.
    #[error("the check failed: {0}")]
    Check(String),
    /// Too few masters are in contact, with their numbers.
    #[error(
        "no quorum: {0}. Restart the missing masters (see `barque status`), then run the command again; a request that \
         was already sent may still take effect"
    )]
    NoQuorum(String),
    /// A check or a step of `init`, `join`, `leave` or `doctor`.
    #[error("{0}")]
    Machine(String),
    /// A command for images has failed.
    #[error("{0}")]
    Image(String),
    /// A step of `ingress`, or the problems that it found.
    #[error("{0}")]
    Ingress(String),
    /// A rebalancing that has not finished, or whose moves failed.
    #[error("{0}")]
    Rebalance(String),
    /// An upgrade that cannot go on.
    #[error("{0}")]
    Upgrade(String),
    /// Starting with signals, tasks or telemetry.
    #[error(transparent)]
    Base(#[from] base::Error),
    /// Talking to the cluster.
    #[error("{}", client::refusal::describe(.0))]
    Client(#[from] client::Error),
    /// Certificates and tokens.
    #[error(transparent)]
    Identity(#[from] identity::Error),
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

impl From<DiskError> for Error {
    fn from(DiskError { action, path, source }: DiskError) -> Self {
        Self::File { action, path, source }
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
            node::Error::Client(error) if !client::refusal::is_refusal(&error) => Self::Client(error),
            other => Self::Node(other),
        }
    }
}

impl Error {
    /// For `map_err` on file operations.
    pub fn file(action: &'static str, path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }
}
