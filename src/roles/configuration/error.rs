//! Errors of a configuration. Each message names the key or file, and says what to do.

use std::path::PathBuf;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A value is invalid or missing.
    #[error("{0}")]
    Invalid(String),
    /// A file cannot be read.
    #[error(transparent)]
    Disk(#[from] base::files::DiskError),
    /// A file does not parse.
    #[error("failed to parse {}: {reason}; fix it and try again", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// What is wrong, and where.
        reason: String,
    },
    /// The folder of a master or a node is of one cluster, and the join token of another.
    #[error(
        "{} belongs to cluster {cluster}, but the join token is for another cluster: empty the directory to join that \
         cluster, or remove the token from the configuration to stay",
        dir.display()
    )]
    OtherCluster {
        /// The folder.
        dir: PathBuf,
        /// The cluster that it belongs to.
        cluster: String,
    },
    /// Certificates and tokens.
    #[error(transparent)]
    Identity(#[from] identity::Error),
}
