//! What masters tell each other of their digests and their damage. bincode writes no names: the order of fields and
//! variants must stay.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use state::damage::Damage;

use crate::formats;
use crate::rollback::{Mark, Span};
use crate::types::{LogId, Member};

/// A master's digests at the entries that another one has named.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// In the order of the request; `None` for an entry that it has not applied, or too long ago.
    pub digests: Vec<Option<u64>>,
    /// Its own damage.
    pub damage: Option<Damage>,
    /// It is neither damaged nor rolled back.
    pub is_sound: bool,
    /// The masters that had its digest in its last comparison, and itself.
    pub agreeing: BTreeSet<u64>,
}

/// The request of a damaged master for an [`Assessment`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRequest {
    pub damage: Damage,
    /// The last entry that it is known to have applied, and the tenure of that entry.
    #[serde(with = "formats")]
    pub applied: Option<LogId>,
    pub span: Option<Span>,
    /// Its clearance lacks only a new entry, which the leader is to commit.
    pub needs_commit: bool,
}

/// What a master contributes to the decision whether a damaged one may give up its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// Its term, and the last entry that it has applied.
    pub progress: Mark,
    /// It leads, and its tenure has begun.
    pub leads: bool,
    /// As the leader, it has appended and committed an entry since it received the request.
    pub has_committed: bool,
    /// It is neither damaged nor rolled back.
    pub is_sound: bool,
    /// Its history contradicts that of the damaged master.
    pub contradicts: bool,
    /// How far it has seen the damaged master come.
    pub seen: Mark,
    /// The masters that had its digest in its last comparison, and itself.
    pub agreeing: BTreeSet<u64>,
    /// One set of voters, or the old and the new one during a change.
    pub voters: Vec<BTreeSet<u64>>,
    pub members: BTreeMap<u64, Member>,
}
