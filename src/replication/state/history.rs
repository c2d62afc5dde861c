//! Recent history of the state: every change as an event, for watches, reads of older revisions, and pages of long
//! lists.
//!
//! On disk history is an undo log: a row holds only what a revision *replaced*. What it *wrote* is the object itself,
//! or what the next change of that object replaced, so that a create costs its bytes once. A row in the journal's format
//! ends with the journal's note.
//!
//! History is bounded by age, size and count, and compacted by a command in the log. A watch is a position in it, and
//! any master can serve any page of a list. Events that were compacted early may still be in memory (`retained.rs`).

use std::collections::HashMap;
use std::sync::Arc;

use imbl::OrdMap;
use objects::{Key, Resource, Sealer};
use serde::{Deserialize, Serialize};

use crate::digest::Sum;
use crate::event::{Event, EventKind};
use crate::journal::Note;
use crate::retained::{Events, Retained};
use crate::rows::{self, ObjectRow};
use crate::sharing::Bases;
use crate::state::Objects;
use crate::{Error, Revision, Row, Stored, Table, Write, command, level};

/// Bounds on the history; the first one that is reached counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimits {
    /// How long a change stays readable, in milliseconds.
    pub age_ms_max: u64,
    /// How many bytes of replaced objects are kept.
    pub bytes_max: u64,
    /// How many changes are kept.
    pub events_max: usize,
}

impl Default for HistoryLimits {
    /// Five minutes, as upstream's API server keeps in etcd, or 64 MiB, or 200,000 changes: a watch that was
    /// interrupted for longer has to list again.
    fn default() -> Self {
        Self { age_ms_max: 300_000, bytes_max: 64 << 20, events_max: 200_000 }
    }
}

#[derive(Serialize, Deserialize)]
struct HistoryRow {
    at_ms: u64,
    key: Key,
    deleted: bool,
    previous: Option<ObjectRow>,
}

impl HistoryRow {
    const WHAT: &str = "a history row";

    fn encode(event: &Event, note: Option<Note>) -> Result<Row, Error> {
        let row = Self {
            at_ms: event.at_ms,
            key: event.key().clone(),
            deleted: event.kind == EventKind::Deleted,
            previous: event.previous.as_deref().map(ObjectRow::of),
        };
        Ok(Row { table: Table::History, key: row_key(event.revision()), value: row.value(note)? })
    }

    fn value(self, note: Option<Note>) -> Result<Vec<u8>, Error> {
        let sealed = self.previous.as_ref().is_some_and(|previous| previous.object.is_sealed());
        match note {
            Some(note) => command::encode(command::format_of_level(level::JOURNAL), Self::WHAT, &(self, note)),
            None => command::encode(command::format(sealed), Self::WHAT, &self),
        }
    }

    /// What the row of an event holds, for the digest. What the event wrote may have been rewritten since.
    fn content(event: &Event) -> impl Serialize {
        let previous = event.previous.as_deref().map(ObjectRow::content);
        (event.revision(), event.at_ms, event.key(), event.kind == EventKind::Deleted, previous)
    }

    fn decode(value: &[u8]) -> Result<(Self, Option<Note>), Error> {
        if value.first() == Some(&command::format_of_level(level::JOURNAL)) {
            command::decode(Self::WHAT, value).map(|(row, note)| (row, Some(note)))
        } else {
            command::decode(Self::WHAT, value).map(|row| (row, None))
        }
    }
}

/// The value of a row without the journal's note; `None` unless it has one.
pub(crate) fn without_note(value: &[u8]) -> Option<Vec<u8>> {
    let (row, note) = HistoryRow::decode(value).ok()?;
    note.and_then(|_| row.value(None).ok())
}

/// The journal's notes with their events, the newest first.
type Notes = Vec<(Arc<Event>, Note)>;

/// Events by resource and revision, and by revision alone for compaction.
#[derive(Clone, Default)]
pub(crate) struct History {
    by_resource: OrdMap<Resource, Events>,
    order: OrdMap<Revision, Resource>,
    weight: u64,
    pub sum: Sum,
    /// The newest compacted revision.
    pub compacted: Revision,
    /// Not replicated.
    retained: Option<Arc<Retained>>,
}

impl History {
    /// Records an event and returns the row that stores it.
    pub fn record(&mut self, event: Arc<Event>, note: Option<Note>) -> Result<Write, Error> {
        let write = Write::Put(HistoryRow::encode(&event, note)?);
        self.insert(event);
        Ok(write)
    }

    fn insert(&mut self, event: Arc<Event>) {
        self.weight += event.weight();
        self.sum.add(&HistoryRow::content(&event));
        let resource = event.key().resource.clone();
        self.order.insert(event.revision(), resource.clone());
        self.by_resource.entry(resource).or_default().insert(event);
    }

    /// Events of one resource after a revision, oldest first.
    pub fn after(&self, resource: &Resource, revision: Revision) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        let retained =
            self.retained.as_ref().filter(|_| revision < self.compacted).and_then(|all| all.events(resource));
        retained.into_iter().chain(self.by_resource.get(resource)).flat_map(move |events| events.after(revision))
    }

    /// The event of a revision, if it is of this resource.
    pub fn get(&self, resource: &Resource, revision: Revision) -> Option<&Arc<Event>> {
        let events = if revision > self.compacted {
            self.by_resource.get(resource)
        } else {
            self.retained.as_ref()?.events(resource)
        };
        events?.get(&revision)
    }

    /// The revision after which [`History::after`] misses no event of a resource.
    pub fn start(&self, resource: &Resource) -> Revision {
        self.retained.as_ref().map_or(self.compacted, |retained| retained.start(resource))
    }

    /// Removes all events up to and including `until`, and returns the deletions of their rows.
    pub fn compact(&mut self, until: Revision, limits: HistoryLimits) -> Vec<Write> {
        if until <= self.compacted {
            return Vec::new();
        }
        let before = self.compacted;
        let now_ms = self.time_ms();
        let retained_bytes_max = limits.bytes_max / 4;
        let is_early = self.weight > limits.bytes_max || self.len() > limits.events_max;
        let heavy = self.by_resource.iter().filter(|(_, events)| events.weight() > retained_bytes_max);
        let heavy: Vec<Resource> = heavy.map(|(resource, _)| resource.clone()).collect();
        let removed = self.remove_until(until);
        let deletion = |event: &Arc<Event>| Write::Delete { table: Table::History, key: row_key(event.revision()) };
        let writes = removed.iter().map(deletion).collect();
        if is_early {
            let retained = self.retained.get_or_insert_with(|| Arc::new(Retained::new(before)));
            Arc::make_mut(retained).add(removed, &heavy, now_ms.saturating_sub(limits.age_ms_max), retained_bytes_max);
        } else {
            // These events have expired, and the retained ones are older.
            self.retained = None;
        }
        writes
    }

    /// Removes all events, also the retained ones. `revision` is that of the state.
    pub fn clear(&mut self, revision: Revision) {
        *self = Self { compacted: revision, ..Self::default() };
    }

    fn remove_until(&mut self, until: Revision) -> Vec<Arc<Event>> {
        let mut removed = Vec::new();
        while let Some((revision, resource)) = self.order.get_min().cloned() {
            if revision > until {
                break;
            }
            self.order.remove(&revision);
            if let Some(events) = self.by_resource.get_mut(&resource)
                && let Some(event) = events.pop_until(revision)
            {
                self.weight -= event.weight();
                self.sum.subtract(&HistoryRow::content(&event));
                removed.push(event);
            }
        }
        self.compacted = until;
        removed
    }

    /// The time that the newest event carries; 0 without one.
    pub fn time_ms(&self) -> u64 {
        let newest =
            self.order.get_max().and_then(|(revision, resource)| self.by_resource.get(resource)?.get(revision));
        newest.map_or(0, |event| event.at_ms)
    }

    /// The newest revision beyond a bound.
    pub fn due(&self, now_ms: u64, limits: HistoryLimits) -> Option<Revision> {
        let mut weight = self.weight;
        let mut count = self.order.len();
        let mut due = None;
        for (revision, resource) in &self.order {
            let event = self.by_resource.get(resource)?.get(revision)?;
            let old = event.at_ms.saturating_add(limits.age_ms_max) < now_ms;
            if !old && weight <= limits.bytes_max && count <= limits.events_max {
                break;
            }
            weight -= event.weight();
            count -= 1;
            due = Some(*revision);
        }
        due
    }

    /// The rows of this history after a key; `note` gives the journal's note on a revision.
    pub fn rows<'a, N: Fn(Revision) -> Option<Note>>(
        &'a self,
        after: &[u8],
        note: N,
    ) -> impl Iterator<Item = Result<Row, Error>> + use<'a, N> {
        self.order.range(Revision(rows::numbers_after(after).start)..).filter_map(move |(revision, resource)| {
            Some(HistoryRow::encode(self.by_resource.get(resource)?.get(revision)?, note(*revision)))
        })
    }

    /// Rebuilds events from their undo rows and the present objects; `sealer` opens sealed ones.
    pub fn load(
        rows: Vec<(Vec<u8>, Vec<u8>)>,
        objects: &Objects,
        bases: &mut Bases,
        sealer: Option<&Arc<dyn Sealer>>,
    ) -> Result<(Self, Notes), Error> {
        let (mut history, mut notes) = (Self::default(), Vec::new());
        // Newest first: what an event wrote is what the next newer event of the same object replaced.
        let mut newer: HashMap<Key, Option<Arc<Stored>>> = HashMap::new();
        let mut undo = rows;
        undo.sort_by(|left, right| right.0.cmp(&left.0));
        let damaged = |reason: &str| Error::Damaged { what: HistoryRow::WHAT, reason: reason.into() };
        for (key, value) in undo {
            let revision =
                key.as_slice().try_into().map(u64::from_be_bytes).map_err(|_| damaged("its key is short"))?;
            let revision = Revision(revision);
            let (row, note) = HistoryRow::decode(&value)?;
            let previous = row.previous.map(|mut previous| {
                previous.object = bases.share(&previous.key, previous.object);
                Arc::new(previous.into_stored().with_sealer(sealer))
            });
            let after = newer.get(&row.key).cloned().unwrap_or_else(|| objects.get(&row.key).cloned());
            let (kind, current) = match (row.deleted, &previous, after) {
                (true, Some(last), _) => (EventKind::Deleted, Arc::new(last.at(revision))),
                (false, Some(_), Some(after)) => (EventKind::Updated, after),
                (false, None, Some(after)) => (EventKind::Created, after),
                _ => return Err(damaged("it names an object that no row holds")),
            };
            if current.revision != revision {
                return Err(damaged("its object has another revision"));
            }
            newer.insert(row.key, previous.clone());
            let event = Arc::new(Event::new(kind, row.at_ms, current, previous));
            notes.extend(note.map(|note| (Arc::clone(&event), note)));
            history.insert(event);
        }
        Ok((history, notes))
    }

    /// Number of changes kept.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Bytes that the bound counts.
    pub fn weight(&self) -> u64 {
        self.weight
    }
}

fn row_key(revision: Revision) -> Vec<u8> {
    revision.0.to_be_bytes().to_vec()
}
