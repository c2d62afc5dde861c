//! The handlers of the verbs: they decode the request, read or write through the store, and build the response.

mod compact;
pub mod create;
pub mod delete;
pub mod get;
pub mod list;
mod page;
pub mod paged_states;
pub mod patch;
pub mod revision;
pub mod selection;
mod snapshot;
pub mod update;
pub mod watch;
pub mod write_options;
