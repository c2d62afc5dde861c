//! Types that openraft is instantiated with, and the payload of log entries.

mod handle;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
pub use handle::{Raft, submit};
use openraft::impls::{OneshotResponder, leader_id_std};
use openraft::type_config::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use state::{Command, Committed, Refusal};

use crate::raft_storage::snapshot_file::SnapshotFile;

/// No master has this id.
pub const NO_MASTER: u64 = 0;

/// A master as a member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// `host:port` for peers.
    pub peer: String,
    /// URL of its API.
    pub api: String,
}

openraft::declare_raft_types!(
    /// Raft over [`Payload`], among masters with numbers as ids.
    pub TypeConfig:
        D = Payload,
        R = Answers,
        NodeId = u64,
        Node = Member,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        Responder<T> = OneshotResponder<Self, T>,
);

type Term = openraft::vote::leader_id_std::CommittedLeaderId<u64>;

pub type Entry = openraft::Entry<Term, openraft::EntryPayload<Payload, Members>>;
pub type LogId = openraft::LogId<Term>;
pub type Vote = openraft::Vote<leader_id_std::LeaderId<u64, u64>>;
pub type Members = openraft::Membership<u64, Member>;
pub type Membership = openraft::StoredMembership<Term, Members>;
pub type Meta = openraft::SnapshotMeta<Term, Members>;
pub type Snapshot = openraft::Snapshot<Term, Members, SnapshotFile>;
pub type Metrics = openraft::RaftMetrics<TypeConfig>;
pub type MetricsReceiver = alias::WatchReceiverOf<TypeConfig, Metrics>;
pub type DiskError = io::Error;

/// Members with these sets of voters. A voter that is not among them gets empty addresses.
pub fn members(voters: Vec<BTreeSet<u64>>, mut members: BTreeMap<u64, Member>) -> Members {
    for id in voters.iter().flatten() {
        members.entry(*id).or_default();
    }
    // It fails only for a voter that is no member.
    Members::new(voters, members).unwrap_or_default()
}

/// A command as it goes through the log: encoded once by the leader, decoded at most once by each master. Cheap to
/// clone.
#[derive(Clone)]
pub struct Payload(Arc<Inner>);

struct Inner {
    bytes: Bytes,
    command: OnceLock<Command>,
}

impl Payload {
    /// Encodes a command.
    pub fn new(command: Command) -> Result<Self, state::Error> {
        let bytes = Bytes::from(command.encode()?);
        Ok(Self(Arc::new(Inner { bytes, command: OnceLock::from(command) })))
    }

    /// The command.
    pub fn command(&self) -> Result<&Command, state::Error> {
        if let Some(known) = self.0.command.get() {
            return Ok(known);
        }
        let decoded = Command::decode(&self.0.bytes)?;
        Ok(self.0.command.get_or_init(|| decoded))
    }

    /// CRC-32 of its bytes.
    pub fn checksum(&self) -> u32 {
        let mut crc = flate2::Crc::new();
        crc.update(&self.0.bytes);
        crc.sum()
    }

    /// Its size in the log.
    pub fn size(&self) -> usize {
        self.0.bytes.len()
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} bytes", self.size())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, out)
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.bytes)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        Ok(Self(Arc::new(Inner { bytes, command: OnceLock::new() })))
    }
}

/// Answer of the state machine to a transaction.
pub type Answer = Result<Committed, Refusal>;

/// Answers to the transactions of an entry, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers(pub Vec<Answer>);

/// Converts an error into that of openraft.
pub fn disk_error(error: &impl fmt::Display) -> DiskError {
    io::Error::other(error.to_string())
}

/// The error for a thread or task that has ended.
pub fn gone(what: &str) -> DiskError {
    io::Error::other(format!("{what} has stopped"))
}
