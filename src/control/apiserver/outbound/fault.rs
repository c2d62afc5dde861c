//! Errors of requests to other servers.

use std::fmt::Display;

use objects::Status;

/// Why there is no response, in the words of upstream's HTTP client where it has some.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fault {
    reason: String,
    timeout: bool,
}

impl Fault {
    /// For any reason but time.
    pub fn new(reason: impl Display) -> Self {
        Self { reason: reason.to_string(), timeout: false }
    }

    /// There was no response in time. The request may have taken effect.
    pub fn timeout() -> Self {
        Self { reason: "context deadline exceeded".into(), timeout: true }
    }

    /// Whether it was a timeout.
    pub fn is_timeout(&self) -> bool {
        self.timeout
    }

    /// Adds the request to the message.
    pub(super) fn of(self, asked: &str) -> Self {
        Self { reason: format!("{asked}: {}", self.reason), ..self }
    }

    /// The Status for a client whose request was to be forwarded: 504 when the request may have arrived, else 503.
    pub fn into_status(self) -> Status {
        let message = format!("error trying to reach service: {}", self.reason);
        if self.is_timeout() { Status::timeout(message) } else { Status::new(503, "ServiceUnavailable", message) }
    }
}
