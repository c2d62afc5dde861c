//! Errors of reading objects and their values.

/// An error in an object or in one of its values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a JSON object. Never retryable.
    #[error("the object is not valid JSON: {0}")]
    Malformed(String),
    /// A field that every stored object has is missing.
    #[error("the object has no {0}")]
    Missing(&'static str),
    /// The stored bytes do not decode into the typed view of their kind.
    #[error("failed to decode the stored {resource} {name} as {view}: {reason}")]
    Untyped {
        /// Kind of the object.
        resource: String,
        /// Namespace and name.
        name: String,
        /// Rust type asked for.
        view: &'static str,
        /// Error of the decoder.
        reason: String,
    },
    /// Text that is no quantity, or one too large to mean anything. Never retryable.
    #[error("{text:?} is not a quantity: {reason}")]
    Quantity {
        /// The text, shortened.
        text: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A stored object cannot be opened; the message is upstream's for a stored value that cannot be decrypted. Not
    /// retryable: the key is missing, or the object was altered.
    #[error("unable to transform key \"/registry/{key}\": {reason}")]
    Sealed {
        /// Resource, namespace and name.
        key: String,
        /// Why it cannot be opened.
        reason: String,
    },
    /// Text that is no RFC 3339 time. Never retryable.
    #[error("parsing time {0:?} as \"2006-01-02T15:04:05Z07:00\": write it as RFC 3339")]
    Time(String),
}
