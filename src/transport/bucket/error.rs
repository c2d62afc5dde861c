//! Errors of a store.

/// Why an operation has failed. No message has a signed URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store does not have this file.
    #[error("{0} is missing")]
    NotFound(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// An administrator has to act.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    /// The reason and the message of the Status by which a master passes it on.
    pub fn into_reason(self) -> (&'static str, String) {
        match self {
            Self::NotFound(path) => ("StoreFileMissing", path),
            Self::Unavailable(message) => ("StoreUnavailable", message),
            Self::Refused(message) => ("StoreRefused", message),
        }
    }

    /// The inverse of [`Self::into_reason`], also for a master's own errors.
    pub(crate) fn from_reason(reason: &str, message: String) -> Self {
        match reason {
            "StoreFileMissing" => Self::NotFound(message),
            "StoreRefused" | "Forbidden" | "Conflict" | "RequestEntityTooLarge" => Self::Refused(message),
            _ => Self::Unavailable(message),
        }
    }
}
