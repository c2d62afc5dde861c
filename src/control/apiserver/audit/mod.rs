//! Audit log: a policy decides how much of a request is logged, an event describes the request, and a file keeps it.
//!
//! Formats are upstream's (`audit.k8s.io/v1`: Policy, Event), so that its tools read them. The API server fills in
//! [`Record`]s; nothing here knows HTTP.

mod error;
mod event;
mod log;
mod policy;
mod rotating_file;

pub use error::Error;
pub use event::{Exchange, ObjectRef, Record, ResponseStatus};
pub use log::{Log, Mode, Options};
pub use policy::{Level, Policy, RequestAuditConfig, Stage, is_confidential};
