//! Errors of controllers.

use objects::Status;
use state::Refusal;

/// Why a key could not be reconciled. The runner retries with back-off.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store refused a write or could not do it.
    #[error(transparent)]
    Store(store::Error),
    /// A stored object cannot be decoded.
    #[error(transparent)]
    Object(#[from] objects::Error),
    /// The object to be written is invalid, too large or refused by admission: its template or its owner has to change.
    #[error("{}", .0.status.message)]
    Invalid(Box<Rejection>),
    /// Keys cannot be generated or sealed.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The kind is not served by this build.
    #[error("{0} are not served")]
    Unserved(&'static str),
}

/// Why an object was not written.
#[derive(Debug)]
pub struct Rejection {
    /// The error as a client would get it.
    pub status: Status,
    /// Whether an event of the owner reports it.
    is_recorded: bool,
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Invalid(Box::new(Rejection { status, is_recorded: false }))
    }
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        match error {
            store::Error::TooLarge { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()).into(),
            error => Self::Store(error),
        }
    }
}

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        match error {
            registry::Error::Store(error) => error.into(),
            registry::Error::Object(error) => error.into(),
            registry::Error::Refused(status) => (*status).into(),
            registry::Error::Unserved(_) => Self::Unserved("objects of such a resource"),
        }
    }
}

impl Error {
    /// Whether the tenure is over: another leader has taken over, and every further write would be refused.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Store(store::Error::Refused(Refusal::Fenced(_))))
    }

    /// The same error after an event has reported it.
    pub(crate) fn recorded(mut self) -> Self {
        if let Self::Invalid(rejection) = &mut self {
            rejection.is_recorded = true;
        }
        self
    }

    /// The message of a rejection that no event has reported yet.
    pub(crate) fn unrecorded(&self) -> Option<&str> {
        match self {
            Self::Invalid(rejection) if !rejection.is_recorded => Some(&rejection.status.message),
            _ => None,
        }
    }

    /// Whether a precondition failed because the state changed since it was read: a retry decides by the new state.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Store(store::Error::Refused(_))) && !self.is_fenced()
    }
}
