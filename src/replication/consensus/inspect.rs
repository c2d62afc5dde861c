//! Decoders for the records that consensus writes to disk, for the simulator's invariants. openraft's types stay in
//! this crate.

use std::collections::BTreeSet;

use database::Storage;
use openraft::EntryPayload;
use state::{Command, State};

use crate::raft_storage::state_machine::{self, Applied};
use crate::{Error, codec, formats, types};

/// The id of a log entry, ordered as Raft compares logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// The term of the leader that created the entry.
    pub term: u64,
    /// Its position in the log.
    pub index: u64,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

/// A vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vote {
    /// Its term.
    pub term: u64,
    /// The candidate; 0 if the term was adopted without one.
    pub master: u64,
    /// The candidate is known to have won.
    pub won: bool,
}

/// What a log entry contains.
#[derive(Debug, Clone)]
pub enum Content {
    /// Nothing: the first entry of a leader.
    Blank,
    /// A command for the state.
    Command(Command),
    /// The voters from this entry on: one set, or the old and the new one during a change.
    Voters(Vec<BTreeSet<u64>>),
}

/// Decodes the stored vote.
///
/// # Errors
/// [`Error::Record`] when it is damaged; likewise below.
pub fn vote(bytes: &[u8]) -> Result<Vote, Error> {
    let vote: types::Vote = formats::decode("the vote", bytes)?;
    let leader = vote.leader_id();
    Ok(Vote { term: leader.term, master: leader.voted_for, won: vote.is_committed() })
}

/// Decodes the log id at the beginning of a log entry, or that of the last purged entry.
pub fn log_id(bytes: &[u8]) -> Result<LogId, Error> {
    formats::decode::<types::LogId>("a log id", bytes).map(LogId::from)
}

/// Decodes the content of a log entry.
pub fn content(bytes: &[u8]) -> Result<Content, Error> {
    Ok(match formats::decode::<types::Entry>("a log entry", bytes)?.payload {
        EntryPayload::Blank => Content::Blank,
        EntryPayload::Normal(payload) => Content::Command(payload.command()?.clone()),
        EntryPayload::Membership(membership) => Content::Voters(membership.get_joint_config().clone()),
    })
}

/// Decodes the id of the last applied entry.
pub fn applied(bytes: &[u8]) -> Result<Option<LogId>, Error> {
    Ok(codec::decode::<Applied>("the applied state", bytes)?.last.map(LogId::from))
}

/// The record of the last applied entry without its digest, as releases before 0.4.0 write it.
pub fn without_digest(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    codec::encode("the applied state", &codec::decode::<Applied>("the applied state", bytes)?)
}

/// Loads the state from its rows, as a master does at its start; with the last entry that is applied to it.
pub fn state(storage: &Storage) -> Result<(Option<LogId>, State), Error> {
    state_machine::load(storage, None).map(|(applied, state)| (applied.last.map(LogId::from), state))
}
