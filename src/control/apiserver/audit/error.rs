//! Errors of an audit log.

use std::path::PathBuf;

/// Why there is no audit log, or no line in it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be opened when the master starts. Not retryable: the operator has to choose another place.
    #[error("cannot open the audit log {}: {source}; free up disk space, or set audit.path to another file", path.display())]
    Open {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The policy is invalid; the text names the field.
    #[error("{0}")]
    Policy(String),
    /// The line is not in the file, because it could not be written or not in time. Retryable.
    #[error("failed to store audit event")]
    Lost,
}
