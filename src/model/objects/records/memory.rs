//! The record of the masters' memory, and of the limits that follow from the smallest one.
//!
//! It is an object of a resource that the API does not serve. Releases before 0.5.0 store it and ignore it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Error, Key, Kind, Object, allocation};

const RESOURCE: &str = "memorybudgets.barque";
const NAME: &str = "cluster";

static KIND: LazyLock<Kind> =
    LazyLock::new(|| Kind::undeclared("barque", "v1", "MemoryBudget", "memorybudgets", false));

/// The content of the record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterMemory {
    /// The masters that have reported their memory, by Raft id.
    pub masters: BTreeMap<u64, MasterMemory>,
    /// The size limit of the state on masters without `stateMibMax`.
    pub state_bytes_max: u64,
    /// The limits of the history and the journal.
    pub retention: Retention,
}

/// One master's entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterMemory {
    /// The name of the master.
    pub name: String,
    /// The memory that the master may use.
    pub memory_bytes: u64,
    /// The master's `stateMibMax` in bytes, or else the size of the state that fits in its memory.
    pub state_bytes_max: u64,
}

/// How much of the past fits in the smallest master's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// The size of the history at which it is compacted without delay.
    pub history_bytes: u64,
    /// The size of the journal.
    pub journal_bytes: u64,
}

impl Default for Retention {
    /// No limits beyond the fixed ones of the history and the journal.
    fn default() -> Self {
        Self { history_bytes: u64::MAX, journal_bytes: u64::MAX }
    }
}

/// The key of the record.
pub fn record_key() -> Key {
    Key::new(RESOURCE, "", NAME)
}

/// Whether this is the key of the record.
pub fn is_record(key: &Key) -> bool {
    key.resource.as_str() == RESOURCE && &*key.name == NAME
}

/// A record with this content.
///
/// # Errors
/// [`Error`] if the result is not a valid object, which no content causes.
pub fn record(memory: &ClusterMemory, uid: &str, now: Timestamp) -> Result<Object, Error> {
    allocation::hidden_record(&KIND, NAME, json!(memory), uid, now)
}

/// The content of a record; `None` if it is malformed.
pub fn read_record(record: &Object) -> Option<ClusterMemory> {
    #[derive(Deserialize)]
    struct Record {
        spec: ClusterMemory,
    }
    serde_json::from_slice::<Record>(&record.bytes()).ok().map(|record| record.spec)
}
