//! The error of the control plane's own writes.

use objects::Status;

/// Why an object cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store refused a write or could not do it.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A stored object cannot be decoded.
    #[error(transparent)]
    Object(#[from] objects::Error),
    /// The object is invalid, or admission refused it.
    #[error("{}", .0.message)]
    Refused(Box<Status>),
    /// The kind of a stored object is not known.
    #[error("objects of the resource {0} are not served")]
    Unserved(String),
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}
