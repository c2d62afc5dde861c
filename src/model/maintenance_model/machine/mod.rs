//! The decisions of one machine: which order it begins, what it concludes after a restart or a boot, and what its guard does.
//!
//! A machine's loop observes [`Facts`], lets the [`Journal`] accept a named order, calls [`Journal::advance`], saves the
//! journal, and only then performs the returned [`Action`]. So the next process, of whichever release, can continue.

pub mod guard;
mod job;
mod journal;
#[cfg(test)]
mod tests;

pub use job::{Job, JobKind, JobOutcome};
pub use journal::{Action, Facts, Journal};

use crate::orders::Failure;

/// A failure without log lines.
pub fn failure(message: impl Into<String>) -> Failure {
    Failure { message: message.into(), log: Vec::new() }
}
