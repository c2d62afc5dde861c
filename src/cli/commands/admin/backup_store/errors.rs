//! Builds the errors of the commands for the backup store.

use client::refusal::TOO_OLD;
use explain::text::printable;

use crate::Error;

/// Returns the error with which a command refuses or fails. The message is made safe to print, because it may quote names
/// and messages from the cluster.
pub fn refused(message: impl AsRef<str>) -> Error {
    Error::Backup(printable(message.as_ref()))
}

/// Converts the error of a request about the store. A master's own refusals are written for the user, and are shown without
/// their HTTP status.
pub fn request_error(error: client::Error) -> Error {
    match error {
        // A master of an older release lacks the endpoint.
        client::Error::Api { code: 404, .. } => refused(TOO_OLD),
        // A master's own refusals: Bad Request, Conflict and Failed Dependency.
        client::Error::Api { code: 400 | 409 | 424, message, .. } => refused(message),
        other => other.into(),
    }
}

/// Fails unless `errors` is empty. The last error is returned, for `main` to print, and the others are printed here.
pub fn fail_if_any(mut errors: Vec<Error>) -> Result<(), Error> {
    let Some(last) = errors.pop() else { return Ok(()) };
    for error in errors {
        eprintln!("barque: {error}");
    }
    Err(last)
}
