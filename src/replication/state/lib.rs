//! The replicated state machine: all objects of a cluster, their history, and how a committed command changes them.
//!
//! Deterministic and synchronous. Time, uids and random numbers arrive inside the command, so that every master that
//! applies the same log holds the same state, byte for byte. [`State::digest`] shows whether it does.

pub mod command;
mod consumers;
pub mod damage;
mod digest;
pub mod error;
mod event;
pub mod history;
pub mod index;
pub mod journal;
pub mod level;
mod lookup;
mod requests;
mod retained;
pub mod rows;
pub mod scrub;
mod sharing;
mod sizes;
mod state;
pub mod stored;
mod view_cache;
mod visits;

#[cfg(test)]
mod digest_tests;
#[cfg(test)]
mod index_tests;
#[cfg(test)]
mod tests;

pub use command::{Change, Command, Committed, Origin, Precondition, Refusal, RequestId, Token, Transaction};
pub use consumers::{Consumer, Consumption};
pub use error::Error;
pub use event::{Event, EventKind};
pub use history::HistoryLimits;
pub use index::Term;
pub use rows::{Row, Table, Write};
pub use state::{Applied, State, Tenure};
pub use stored::{Revision, Stored};
pub use view_cache::limit_view_cache;
