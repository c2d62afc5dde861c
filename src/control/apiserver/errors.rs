//! The Status that clients get for common mistakes in requests; those for errors of the store are the registry's.

use objects::Status;

pub use registry::errors::{modified, read, status, too_large, too_many};

/// 401 with its cause, which kubectl prints.
pub fn unauthorized(cause: impl std::fmt::Display) -> Status {
    Status::new(401, "Unauthorized", format!("Unauthorized: {cause}"))
}

/// 405: the path exists, the method does not.
pub fn method_not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}

/// 422 for one parameter of `options` (as `ListOptions`).
pub fn invalid_option(options: &str, field: &str, reason: &str, message: String) -> Status {
    let cause = objects::Cause { reason: reason.into(), message, field: field.into() };
    Status::invalid("meta.k8s.io", options, "", vec![cause])
}
