//! Errors of the command line. Each message says what happened and what to do.

use std::path::PathBuf;

use base::files::DiskError;

/// Exit code of wrong usage, as in clap.
const USAGE: u8 = 2;
/// Exit code of `barque why` and `barque plan` with problems, and of a refused reboot or upgrade, so that scripts can tell
/// them from a failure to ask.
const PROBLEMS_FOUND: u8 = 3;
/// Exit code of a reboot or an upgrade that waits for an administrator.
const OPERATION_HALTED: u8 = 4;
/// Exit code of a reboot or an upgrade that has ended without success.
const OPERATION_ABANDONED: u8 = 5;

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
    /// A phase of a command did not end in time.
    #[error("timed out after {seconds} s waiting for {phase}; {hint}")]
    Slow {
        /// What was waited for.
        phase: String,
        /// For how long.
        seconds: u64,
        /// Where to look.
        hint: String,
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
    /// Any other check or step that has failed.
    #[error("{0}")]
    Failed(String),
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
    /// A reboot or an upgrade that may not start.
    #[error("{0}")]
    OperationRefused(String),
    /// A reboot or an upgrade that waits for `barque maintenance`.
    #[error("{0}")]
    OperationHalted(String),
    /// A reboot or an upgrade that was taken back or cancelled.
    #[error("{0}")]
    OperationAbandoned(String),
    /// Starting with signals, tasks or telemetry.
    #[error(transparent)]
    Base(#[from] base::Error),
    /// Talking to the cluster.
    #[error("{}", client::refusal::describe(.0))]
    Client(#[from] client::Error),
    /// Certificates and tokens.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// An error of the crate `machine`.
    #[error("{source}")]
    Machine {
        /// The error.
        source: Box<dyn std::error::Error + Send + Sync>,
        /// The code with which the process exits.
        exit_code: u8,
    },
}

impl From<DiskError> for Error {
    fn from(DiskError { action, path, source }: DiskError) -> Self {
        Self::File { action, path, source }
    }
}

impl Error {
    /// The code with which the process exits.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => USAGE,
            Self::ProblemsFound | Self::OperationRefused(_) => PROBLEMS_FOUND,
            Self::OperationHalted(_) => OPERATION_HALTED,
            Self::OperationAbandoned(_) => OPERATION_ABANDONED,
            Self::Machine { exit_code, .. } => *exit_code,
            _ => 1,
        }
    }

    /// For `map_err` on file operations.
    pub fn file(action: &'static str, path: &std::path::Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }
}
