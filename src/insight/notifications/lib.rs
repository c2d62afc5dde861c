//! Sends the findings of `barque status` to a chat room or another receiver, and a heartbeat to an outside monitor.
//!
//! `schedule` decides what is due, and `format` writes it; both are pure. `sender` is the loop of each master, and
//! [`Notifier`] answers `barque notify`.
//!
//! Masters survey each other with the code of `barque status`, so both agree. There is no queue: the leader compares the
//! findings with a ledger in the state. It writes the ledger before and after each message, so an election restarts no wait,
//! repeats at most one message, and loses no ending (`sender/tests.rs`).
//!
//! Without a quorum that ledger cannot be written. Each master therefore keeps one in a file, for this finding alone, and
//! shows it in its status. The first to notice sends, and later reports the end. Masters that cannot reach each other each
//! send.
//!
//! The receivers share no escaping, so dangerous characters are visibly replaced. The heartbeat belongs to the cluster id
//! that set it, because a copy would hide the original's death.

mod commands;
mod delivery;
mod environment;
mod format;
mod notifier;
mod outage;
mod records;
mod schedule;
mod sender;

pub use environment::{Environment, RunningMaster};
pub use notifier::Notifier;
pub use records::{resealed_settings, settings_key};
pub use sender::run;
