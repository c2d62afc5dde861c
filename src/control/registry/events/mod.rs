//! Recorder of Kubernetes Events for the scheduler and the controllers: repeated events are counted in one object.
//!
//! [`Recorder::record`] never waits and never fails, because no decision may depend on an event about it. Not here: the
//! deletion of old events, which the controllers do.

mod note;
mod spam_filter;
mod writer;

pub use note::{Note, Regarding};
pub use writer::{Recorder, recorder};
