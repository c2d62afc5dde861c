//! One change of one object.

use std::fmt;
use std::sync::Arc;

use objects::Key;

use crate::stored::{Revision, Stored};

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// It did not exist before.
    Created,
    /// It has new content.
    Updated,
    /// It was deleted; the event has its last content.
    Deleted,
}

/// One change of one object. Immutable and shared by every watcher.
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// When it was proposed, milliseconds since the epoch.
    pub at_ms: u64,
    /// The object after the change; for a deletion the last content, at the revision of the deletion.
    pub current: Arc<Stored>,
    /// The object before the change.
    pub previous: Option<Arc<Stored>>,
}

impl Event {
    pub(crate) fn new(kind: EventKind, at_ms: u64, current: Arc<Stored>, previous: Option<Arc<Stored>>) -> Self {
        Self { kind, at_ms, current, previous }
    }

    /// The revision of the change.
    pub fn revision(&self) -> Revision {
        self.current.revision
    }

    /// The object's name.
    pub fn key(&self) -> &Key {
        &self.current.key
    }

    /// Size of the event for the bound on history: the size of the version that only history keeps, and the overhead of
    /// a row.
    pub(crate) fn weight(&self) -> u64 {
        let kept = self.previous.as_ref().map_or(0, |previous| previous.object.size());
        kept as u64 + 256
    }
}

impl fmt::Debug for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} {:?}", self.kind, self.current)
    }
}
