//! The journal: who changed what and when, for `barque history` and `barque undelete`.
//!
//! It has the writes of [`Origin::Editor`], and those deletions and changes of a spec by the cluster itself that are not
//! the upkeep of derived objects. Unlike the history it has gaps, so an entry keeps both versions of its object. Its rules
//! are part of `apply` from [`crate::level::JOURNAL`] on: a change of them, or of a limit, needs a new level.
//!
//! A client's transaction carries its user and field manager, and `apply` records them, so all masters have the same
//! journal. Only `apply` has an index by name, which it changes in place; readers scan the bounded journal. The
//! creation of a new name bypasses that index, whose cache misses would be most of its cost.

mod entry;
mod rows;

use std::collections::{HashMap, VecDeque, hash_map};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use objects::{Key, sealing};

pub(crate) use self::entry::Note;
pub use self::entry::{Entry, Verb};
pub(crate) use self::rows::is_row;
use crate::command::Origin;
use crate::digest::Sum;
use crate::error::Error;
use crate::event::{Event, EventKind};
use crate::rows::{Table, Write};
use crate::stored::Revision;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// How long an entry is kept.
pub const AGE_MAX_MS: u64 = 7 * DAY_MS;
/// How long an entry keeps the content of a Secret.
const SECRET_AGE_MAX_MS: u64 = DAY_MS;
/// The size of all entries together. It is less if a master has little memory.
pub const BYTES_MAX: u64 = 64 << 20;
/// The most entries of one object, besides its [first](Entry::is_first).
pub const ENTRIES_PER_OBJECT_MAX: usize = 100;
/// The size of one object's entries, so that it cannot push out those of all others. Its newest entry always stays.
const BYTES_PER_OBJECT_MAX: u64 = 4 << 20;
/// How far back the deletion of an owner is looked for.
const OWNER_SEARCH_MAX: usize = 256;
/// The resource of CRDs, whose deletion takes their objects with it.
pub const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// The entries that count against the limits of one name.
#[derive(Clone, Default)]
struct Past {
    /// The oldest first.
    revisions: VecDeque<Revision>,
    bytes: u64,
}

impl Past {
    /// Whether there are too many entries, or they are too large.
    fn is_over_limit(&self) -> bool {
        let count = self.revisions.len();
        count > ENTRIES_PER_OBJECT_MAX || count > 1 && self.bytes > BYTES_PER_OBJECT_MAX
    }
}

/// The recent changes. Cloning is cheap.
#[derive(Clone, Default)]
pub struct Journal {
    entries: OrdMap<Revision, Arc<Entry>>,
    /// Only for `apply`. Readers' copies lack it, so that it is changed in place.
    /// A flat table, because the cache misses of a persistent map would double the journal's cost. Never iterated.
    by_key: Arc<HashMap<Key, Past>>,
    /// The user and manager of the last edit, so that a series of entries shares one copy.
    last_editor: (Arc<str>, Arc<str>),
    /// The entries that have the content of a Secret.
    secrets: OrdSet<Revision>,
    bytes: u64,
    sum: Sum,
    /// The newest entry that was dropped for its age, or for the size of the whole journal.
    trimmed: Revision,
    /// The newest revision that the history has compacted.
    compacted: Revision,
}

impl Journal {
    /// All entries, the oldest first.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.entries.values()
    }

    /// The entries of one name, the oldest first. Scans the journal.
    pub fn of<'a>(&'a self, key: &Key) -> impl DoubleEndedIterator<Item = &'a Arc<Entry>> + use<'a> {
        let key = key.clone();
        self.entries().filter(move |entry| entry.key.name == key.name && entry.key == key)
    }

    /// The size that counts against [`BYTES_MAX`].
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A copy for readers.
    pub(crate) fn reader_copy(&self) -> Self {
        Self { by_key: Arc::default(), ..self.clone() }
    }

    /// Its part of the state's digest.
    pub(crate) fn content(&self) -> (Sum, Revision) {
        (self.sum, self.trimmed)
    }

    /// The newest entry that [`Journal::trim`] has dropped.
    pub(crate) fn trimmed(&self) -> Revision {
        self.trimmed
    }

    /// Adds an event if it matters, and returns the note for its row. `editor` is the origin of its transaction,
    /// if it is that one's last change. `is_deleting` is asked only for deletions.
    pub(crate) fn record(
        &mut self,
        event: &Event,
        editor: Option<&Origin>,
        is_deleting: impl Fn(&Key) -> bool,
        writes: &mut Vec<Write>,
    ) -> Result<Option<Note>, Error> {
        if let Some(number) = sealing::number_of(event.key())
            && (event.kind == EventKind::Deleted || event.current.meta().deleting)
        {
            let is_due = |entry: &Entry| entry.objects().any(|it| it.sealed().is_some_and(|(by, _)| by == number));
            return self.forget_secrets(writes, is_due).map(|()| None);
        }
        let editor = match editor {
            Some(Origin::Editor { user, manager, wall_ms }) => {
                if (user, manager) != (&self.last_editor.0, &self.last_editor.1) {
                    self.last_editor = (Arc::clone(user), Arc::clone(manager));
                }
                Some((self.last_editor.clone(), *wall_ms))
            }
            _ => None,
        };
        let Some(verb) = entry::verb(event, editor.is_some()) else { return Ok(None) };
        let (editor, wall_ms) = editor.unzip();
        let wall_ms =
            wall_ms.unwrap_or_else(|| self.entries.get_max().map_or(0, |(_, newest)| newest.wall_ms).max(event.at_ms));
        let cause = (verb == Verb::Deleted && editor.is_none()).then(|| self.cause(event, is_deleting)).flatten();
        let is_cascade = cause.is_some();
        let (user, manager) = editor.or(cause).unwrap_or_default();
        let is_first = verb == Verb::Created && !self.by_key.contains_key(event.key());
        let entry = Entry::new(event, Note { wall_ms, verb, user, manager, is_cascade, is_first });
        let note = entry.note();
        if note.is_none() {
            writes.push(Write::Put(rows::of_entry(&entry)?));
        }
        self.insert(entry, writes);
        Ok(note)
    }

    /// The user and manager of the deletion of the namespace, the definition or an owner.
    fn cause(&self, event: &Event, is_deleting: impl Fn(&Key) -> bool) -> Option<(Arc<str>, Arc<str>)> {
        let (key, owners) = (event.key(), &event.current.meta().owners);
        let containers = [Key::new("namespaces", "", &key.namespace), Key::new(DEFINITIONS, "", key.resource.as_str())];
        let is_deletion = |entry: &&Arc<Entry>| entry.verb == Verb::Deleted;
        let is_owner = |uid: &str| owners.iter().any(|owner| *owner.uid == *uid);
        let cause = if let Some(container) = containers.iter().find(|key| is_deleting(key)) {
            let revisions = self.by_key.get(container).into_iter().flat_map(|past| &past.revisions);
            revisions.rev().filter_map(|revision| self.entries.get(revision)).find(is_deletion)
        } else {
            // The owner's own entry may be too far back; that of a sibling is not.
            let is_sibling = |entry: &Entry| {
                entry.is_cascade && entry.before.iter().flat_map(|it| &it.meta.owners).any(|it| is_owner(&it.uid))
            };
            let recent = self.entries().rev().take(if owners.is_empty() { 0 } else { OWNER_SEARCH_MAX });
            recent.filter(is_deletion).find(|entry| is_owner(&entry.uid) || is_sibling(entry))
        };
        cause.map(|entry| (Arc::clone(&entry.user), Arc::clone(&entry.manager)))
    }

    /// Drops the oldest entries beyond the limits, and old contents of Secrets.
    pub(crate) fn trim(&mut self, now_ms: u64, bytes_max: u64, writes: &mut Vec<Write>) -> Result<(), Error> {
        while let Some((revision, oldest)) = self.entries.get_min()
            && (self.bytes > bytes_max || now_ms.saturating_sub(oldest.at_ms) > AGE_MAX_MS)
        {
            self.trimmed = *revision;
            self.remove(self.trimmed, writes);
        }
        while let Some(entry) = self.secrets.get_min().and_then(|revision| self.entries.get(revision))
            && now_ms.saturating_sub(entry.at_ms) > SECRET_AGE_MAX_MS
        {
            self.forget_content(entry.revision, writes)?;
        }
        Ok(())
    }

    fn forget_secrets(&mut self, writes: &mut Vec<Write>, is_due: impl Fn(&Entry) -> bool) -> Result<(), Error> {
        let entries = self.secrets.iter().filter_map(|revision| self.entries.get(revision));
        let due: Vec<Revision> = entries.filter(|entry| is_due(entry)).map(|entry| entry.revision).collect();
        due.into_iter().try_for_each(|revision| self.forget_content(revision, writes))
    }

    fn forget_content(&mut self, revision: Revision, writes: &mut Vec<Write>) -> Result<(), Error> {
        let Some(entry) = self.take(revision) else { return Ok(()) };
        let entry = Entry { before: None, after: None, ..Entry::clone(&entry) };
        writes.push(Write::Put(rows::of_entry(&entry)?));
        self.insert(entry, writes);
        Ok(())
    }

    /// Adds an entry, and drops the oldest ones of its name that are beyond the limits.
    fn insert(&mut self, entry: Entry, writes: &mut Vec<Write>) {
        let (revision, bytes) = (entry.revision, entry.bytes());
        self.bytes += bytes;
        self.sum.add(&entry.content());
        if entry.has_secret() {
            self.secrets.insert(revision);
        }
        let key = (!entry.is_first).then(|| entry.key.clone());
        self.entries.insert(revision, Arc::new(entry));
        let Some(key) = key else { return };
        let past = Arc::make_mut(&mut self.by_key).entry(key).or_default();
        let later = past.revisions.iter().rev().take_while(|other| **other > revision).count();
        past.revisions.insert(past.revisions.len() - later, revision);
        past.bytes += bytes;
        let mut dropped = Vec::new();
        while past.is_over_limit()
            && let Some(oldest) = past.revisions.pop_front().and_then(|oldest| self.entries.remove(&oldest))
        {
            past.bytes -= oldest.bytes();
            dropped.push(oldest);
        }
        for oldest in dropped {
            self.subtract(&oldest);
            self.delete_row(&oldest, writes);
        }
    }

    /// Takes an entry out of memory.
    fn take(&mut self, revision: Revision) -> Option<Arc<Entry>> {
        let entry = self.entries.remove(&revision)?;
        self.subtract(&entry);
        // A plan applies commands to a reader's copy, whose index lacks the older entries.
        if !entry.is_first
            && let hash_map::Entry::Occupied(mut slot) = Arc::make_mut(&mut self.by_key).entry(entry.key.clone())
            && let Ok(position) = slot.get().revisions.binary_search(&revision)
        {
            let past = slot.get_mut();
            past.revisions.remove(position);
            past.bytes -= entry.bytes();
            if past.revisions.is_empty() {
                slot.remove();
            }
        }
        Some(entry)
    }

    fn subtract(&mut self, entry: &Entry) {
        self.bytes -= entry.bytes();
        self.sum.subtract(&entry.content());
        if entry.has_secret() {
            self.secrets.remove(&entry.revision);
        }
    }

    fn remove(&mut self, revision: Revision, writes: &mut Vec<Write>) {
        if let Some(entry) = self.take(revision) {
            self.delete_row(&entry, writes);
        }
    }

    fn delete_row(&self, entry: &Entry, writes: &mut Vec<Write>) {
        if self.has_row(entry) {
            writes.push(Write::Delete { table: Table::History, key: rows::key(entry.revision) });
        }
    }
}

#[cfg(test)]
mod tests;
