//! Commands of the replicated log: batches of transactions, the start of a tenure, and compaction.

use std::fmt;
use std::sync::Arc;

use bincode::enc::write::SizeWriter;
use bincode::error::EncodeError;
use objects::records::level as records;
use objects::{Key, Object};
use serde::{Deserialize, Serialize};

use crate::{Error, Revision, level};

/// Format version of encoded commands; the first byte of every one.
pub const FORMAT: u8 = 1;
/// Format version of commands and rows that contain sealed objects: a release that does not know sealing must not read
/// them as plain ones.
pub const FORMAT_SEALED: u8 = 2;

/// Format version of the commands that a level adds, from level 2 on: a release that does not know the level refuses them
/// by it.
pub(crate) fn format_of_level(level: u32) -> u8 {
    u8::try_from(u32::from(FORMAT_SEALED) + level.saturating_sub(1)).unwrap_or(u8::MAX)
}

/// Largest encoded value, as in a record of the log; bounds the memory that a damaged length can ask for.
const BYTES_MAX: usize = 64 << 20;

/// Id of a transaction, by which a repeat of it is recognized and not applied twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u128);

/// Fencing token of a tenure: the log index of its entry [`Command::Lead`]. Later tenures have larger tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Token(pub u64);

/// Origin of a transaction. One of the leader itself always carries its fencing token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A client of the API, by user name; its own preconditions protect it.
    Client(Arc<str>),
    /// A node agent, by node name, through any master; it names uids in its preconditions.
    Node(Arc<str>),
    /// The scheduler or a controller, which run on the leader; refused once a newer tenure has begun.
    Leader(Token),
    /// A client whose write belongs in the journal, from [`level::JOURNAL`] on. The transaction's last change is the one
    /// that it has asked for.
    Editor {
        /// The user name.
        user: Arc<str>,
        /// The field manager.
        manager: Arc<str>,
        /// The clock of the master that got the request, in milliseconds since the epoch. The log's time lags after an outage.
        wall_ms: u64,
    },
}

/// A condition that must hold when the transaction is applied; otherwise none of its changes are made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// The object does not exist.
    Absent(Key),
    /// The object exists, last written at exactly this revision.
    Unchanged {
        /// Which object.
        key: Key,
        /// The revision that its writer has read.
        revision: Revision,
    },
    /// The object exists, with this uid if one is given.
    Exists {
        /// Which object.
        key: Key,
        /// Uid it must have.
        uid: Option<Box<str>>,
    },
    /// The object exists and is not being deleted; for the namespace of a new object.
    Active(Key),
}

impl Precondition {
    /// The object that the condition is about.
    pub fn key(&self) -> &Key {
        match self {
            Self::Absent(key) | Self::Active(key) | Self::Unchanged { key, .. } | Self::Exists { key, .. } => key,
        }
    }
}

/// One change of one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or replaces. Equal content changes nothing and gets no revision.
    Put {
        /// Which object.
        key: Key,
        /// Its new content.
        object: Arc<Object>,
    },
    /// Removes; refused when there is no such object.
    Delete {
        /// Which object.
        key: Key,
    },
    /// Stores the same content as other bytes, such as sealed with another key: no revision and no event; refused when
    /// the object does not exist. The proposer guarantees that the content is the same, by a precondition on the
    /// revision that it has read. Only a record that nobody watches or reads by revision may get other content.
    Rewrite {
        /// Which object.
        key: Key,
        /// Its content, as it is.
        object: Arc<Object>,
    },
}

impl Change {
    /// The object that the change is about.
    pub fn key(&self) -> &Key {
        match self {
            Self::Put { key, .. } | Self::Delete { key } | Self::Rewrite { key, .. } => key,
        }
    }

    fn is_sealed(&self) -> bool {
        match self {
            Self::Put { object, .. } => object.is_sealed(),
            Self::Rewrite { .. } => true,
            Self::Delete { .. } => false,
        }
    }
}

/// Changes that are applied together or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// Identifies a repeat.
    pub id: RequestId,
    /// Who proposes it.
    pub origin: Origin,
    /// Time of the proposal, in milliseconds since the epoch; the age of the history is measured by it.
    pub at_ms: u64,
    /// Conditions that must all hold.
    pub preconditions: Vec<Precondition>,
    /// Changes, applied in this order, each with a revision of its own.
    pub changes: Vec<Change>,
}

impl Transaction {
    /// The bytes of its objects, and a fixed amount for each change and precondition.
    pub fn size(&self) -> usize {
        let changes: usize = self
            .changes
            .iter()
            .map(|change| match change {
                Change::Put { object, .. } | Change::Rewrite { object, .. } => object.size() + 256,
                Change::Delete { .. } => 128,
            })
            .sum();
        64 + 128 * self.preconditions.len() + changes
    }

    /// The bytes that it takes in the log. Keys and indexed metadata repeat parts of an object, so this can be several
    /// times its [size](Self::size).
    pub fn encoded_size(&self) -> usize {
        encoded_size(self)
    }
}

/// The bytes that a part of a command takes in the log.
pub fn encoded_size(value: &impl Serialize) -> usize {
    let mut size = SizeWriter::default();
    // Counting cannot fail.
    let _ = bincode::serde::encode_into_writer(value, &mut size, bincode::config::standard());
    size.bytes_written
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Transactions that shared one fsync; each keeps its own preconditions and its own answer.
    Transact(Vec<Transaction>),
    /// Starts a tenure; the log index of this entry is its fencing token.
    Lead {
        /// Raft id of the master that leads.
        master: u64,
        /// Drawn at the start of its process, so that a restarted leader is a new one.
        incarnation: u128,
    },
    /// Removes history up to and including a revision.
    Compact {
        /// The newest revision to remove.
        until: Revision,
    },
    /// As [`Command::Lead`], but of the level after that of this release.
    #[cfg(feature = "testing")]
    LeadAtNextLevel {
        /// Raft id of the master that leads.
        master: u64,
        /// As in [`Command::Lead`].
        incarnation: u128,
    },
}

/// Answer to a transaction that was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// The revision of each change, in order; for a change that changed nothing, the revision the object already had.
    pub revisions: Vec<Revision>,
}

impl Committed {
    /// The revision of the last change; zero when there was none.
    pub fn revision(&self) -> Revision {
        self.revisions.last().copied().unwrap_or_default()
    }
}

/// Answer to a transaction that was refused, and will never be applied under this request id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// An object that must be absent exists.
    #[error("{0} already exists")]
    AlreadyExists(Key),
    /// An object that must exist does not.
    #[error("{0} not found")]
    NotFound(Key),
    /// The object has been written since it was read.
    #[error("{key} was changed (now at revision {found})")]
    Changed {
        /// Which object.
        key: Key,
        /// Its revision now.
        found: Revision,
    },
    /// The object was deleted and created again since it was read.
    #[error("{key} is another incarnation (uid {found})")]
    UidMismatch {
        /// Which object.
        key: Key,
        /// Its uid now.
        found: Box<str>,
    },
    /// The object is being deleted.
    #[error("{0} is being deleted")]
    Terminating(Key),
    /// A newer tenure has begun: another master is the leader.
    #[error("the tenure {0:?} has ended: another leader has taken over")]
    Fenced(Token),
}

impl Command {
    /// The start of a tenure, as masters at this level of the cluster know it.
    pub fn lead(level: u32, master: u64, incarnation: u128) -> Self {
        match level {
            #[cfg(feature = "testing")]
            level if level > level::LEVEL => Self::LeadAtNextLevel { master, incarnation },
            _ => Self::Lead { master, incarnation },
        }
    }

    /// The level of the cluster from which on the command may be proposed.
    fn level(&self) -> u32 {
        match self {
            Self::Transact(transactions) => {
                let changes = transactions.iter().flat_map(|transaction| &transaction.changes);
                let edits =
                    transactions.iter().filter(|transaction| matches!(transaction.origin, Origin::Editor { .. }));
                changes
                    .map(|change| if let Change::Put { key, object } = change { level_of(key, object) } else { 1 })
                    .chain(edits.map(|_| level::JOURNAL))
                    .max()
                    .unwrap_or(1)
            }
            Self::Lead { .. } | Self::Compact { .. } => 1,
            #[cfg(feature = "testing")]
            Self::LeadAtNextLevel { .. } => level::LEVEL + 1,
        }
    }

    /// The command as bytes, format version first.
    ///
    /// # Errors
    /// [`Error::Damaged`] when the encoder refuses, which no value of this type makes it do.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let sealed = match self {
            Self::Transact(transactions) => {
                transactions.iter().flat_map(|transaction| &transaction.changes).any(Change::is_sealed)
            }
            _ => false,
        };
        let format = match self.level() {
            1 => format(sealed),
            level => format_of_level(level),
        };
        encode(format, "a command", self)
    }

    /// Reads bytes that [`Command::encode`] made, in this or an older release.
    ///
    /// # Errors
    /// [`Error::Format`] from a newer release, [`Error::Damaged`] when the bytes do not decode.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let command: Self = decode("a command", bytes)?;
        // Damaged bytes may name the format of an earlier level.
        if command.level() > level::known() {
            let (found, known) = (format_of_level(command.level()), format_of_level(level::known()));
            return Err(Error::Format { what: "a command", found, known });
        }
        Ok(command)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transact(transactions) => write!(out, "{} transactions", transactions.len()),
            Self::Lead { master, .. } => write!(out, "master {master} leads"),
            Self::Compact { until } => write!(out, "compact until {until}"),
            #[cfg(feature = "testing")]
            Self::LeadAtNextLevel { master, .. } => write!(out, "master {master} leads at the next level"),
        }
    }
}

/// The level from which on an object may be read: the record of a level stops each master that does not know it, in the log
/// as on disk. Others can be read at every level.
fn level_of(key: &Key, object: &Object) -> u32 {
    if records::is_record(key) { records::read_record(object).unwrap_or(u32::MAX) } else { 1 }
}

/// Format version for an object's row.
pub(crate) fn format_of_object(key: &Key, object: &Object) -> u8 {
    let level = level_of(key, object);
    if level > 1 { format_of_level(level) } else { format(object.is_sealed()) }
}

/// Format version for a value with or without sealed objects.
pub(crate) fn format(sealed: bool) -> u8 {
    if sealed { FORMAT_SEALED } else { FORMAT }
}

/// A version byte, then bincode.
pub(crate) fn encode<T: Serialize>(format: u8, what: &'static str, value: &T) -> Result<Vec<u8>, Error> {
    let (config, mut size) = (bincode::config::standard(), SizeWriter::default());
    let damaged = |error: EncodeError| Error::Damaged { what, reason: error.to_string() };
    // Counting first is cheaper than growing the buffer.
    bincode::serde::encode_into_writer(value, &mut size, config).map_err(damaged)?;
    let mut bytes = Vec::with_capacity(1 + size.bytes_written);
    bytes.push(format);
    bincode::serde::encode_into_std_write(value, &mut bytes, config).map_err(damaged)?;
    Ok(bytes)
}

/// Reads what [`encode`] wrote.
pub(crate) fn decode<T: serde::de::DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Error> {
    let newest = format_of_level(level::known());
    match bytes.split_first() {
        Some((format, rest)) if (FORMAT..=newest).contains(format) => {
            bincode::serde::decode_from_slice(rest, bincode::config::standard().with_limit::<BYTES_MAX>())
                .map(|(value, _)| value)
                .map_err(|error| Error::Damaged { what, reason: error.to_string() })
        }
        Some((version, _)) => Err(Error::Format { what, found: *version, known: newest }),
        None => Err(Error::Damaged { what, reason: "it is empty".into() }),
    }
}
