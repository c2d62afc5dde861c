//! State of the cluster, and the application of committed commands to it.
//!
//! The state includes a hash chain over all changes, which each master reports at `/barque/v1/status`. Different chains
//! at the same revision mean that masters have applied different changes. The chain covers each object's bytes: hashing
//! only a checksum would be a weaker check, and the full hash costs about 4%. It does not show what a master has lost
//! since; [`State::digest`] does.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use objects::records::level as records_of_level;
use objects::records::memory::{self, Retention};
use objects::{Key, Resource, Sealer, sealing};
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::command::{self, Change, Command, Committed, Origin, Precondition, Refusal, Token, Transaction};
use crate::digest::Sum;
use crate::event::{Event, EventKind};
use crate::history::{History, HistoryLimits};
use crate::index::Index;
use crate::journal::{self, Journal};
use crate::requests::{Answer, Requests};
use crate::rows::{self, ObjectRow, Row, Table, Write};
use crate::sharing::Bases;
use crate::sizes::Sizes;
use crate::visits::Visits;
use crate::{Error, Revision, Stored};

/// Tenure of a leader, as recorded in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// Fencing token: the log index of the entry [`Command::Lead`].
    pub token: Token,
    /// Raft id of the master.
    pub master: u64,
    /// Identifies the process that leads; another one after each start.
    pub incarnation: u128,
}

/// Objects by name. A change copies the nodes on its way down the tree wherever a reader still has them, and a key is
/// three reference-counted texts: in an `Arc` of its own it is copied as one.
pub(crate) type Objects = OrdMap<Arc<Key>, Arc<Stored>>;

/// All objects of a cluster at one revision, with their recent history. Cloning is cheap: versions share their
/// structure.
#[derive(Clone, Default)]
pub struct State {
    objects: Objects,
    objects_sum: Sum,
    index: Index,
    visits: Visits,
    sizes: Sizes,
    history: History,
    journal: Journal,
    requests: Requests,
    revision: Revision,
    tenure: Option<Tenure>,
    chain: [u8; 32],
    /// The level in the cluster's record; 0 without one.
    level: u32,
    /// The limits in the record of the masters' memory, which is never deleted.
    retention: Retention,
    /// Opens sealed objects on this master. Not replicated, and no rule of `apply` depends on it.
    sealer: Option<Arc<dyn Sealer>>,
    /// Not replicated, and only for `apply`. Readers' copies lack it, so that it is changed in place.
    bases: Bases,
}

/// Result of applying one entry.
#[derive(Debug, Default)]
pub struct Applied {
    /// The answer to each transaction of the entry, in order.
    pub answers: Vec<Answer>,
    /// The events, in order of revision.
    pub events: Vec<Arc<Event>>,
    /// The rows to write, in one batch with the log id of the entry.
    pub writes: Vec<Write>,
}

/// The one row of [`Table::Machine`].
#[derive(Serialize, Deserialize)]
struct MachineRow {
    revision: Revision,
    compacted: Revision,
    tenure: Option<Tenure>,
    chain: [u8; 32],
}

const MACHINE_KEY: &[u8] = b"machine";

impl State {
    /// An empty state whose objects `sealer` seals and opens.
    pub fn sealed_by(sealer: Arc<dyn Sealer>) -> Self {
        Self { sealer: Some(sealer), ..Self::default() }
    }

    /// A copy for readers, without the answers to recent requests and the journal's index, which only [`State::apply`] and
    /// snapshots need. Data that no copy shares need not be copied to be changed.
    pub fn reader_copy(&self) -> Self {
        let Self {
            objects,
            objects_sum,
            index,
            visits,
            sizes,
            history,
            journal,
            requests: _,
            revision,
            tenure,
            chain,
            level,
            retention,
            sealer,
            bases: _,
        } = self;
        Self {
            objects: objects.clone(),
            objects_sum: *objects_sum,
            index: index.clone(),
            visits: visits.clone(),
            sizes: sizes.clone(),
            history: history.clone(),
            journal: journal.reader_copy(),
            requests: Requests::default(),
            revision: *revision,
            tenure: *tenure,
            chain: *chain,
            level: *level,
            retention: *retention,
            sealer: sealer.clone(),
            bases: Bases::default(),
        }
    }

    /// A [reader's copy](Self::reader_copy) that has all rows, and so the same digest.
    pub fn complete_copy(&self) -> Self {
        Self { requests: self.requests.clone(), ..self.reader_copy() }
    }

    /// A copy for listing objects, which keeps neither the history nor the journal in memory.
    pub fn objects_only(&self) -> Self {
        let mut history = History::default();
        history.compacted = self.revision;
        Self { history, journal: Journal::default(), ..self.reader_copy() }
    }

    /// Seals and opens objects; `None` where nothing is sealed.
    pub fn sealer(&self) -> Option<&Arc<dyn Sealer>> {
        self.sealer.as_ref()
    }

    /// The revision of the newest change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The newest compacted revision. The changes of all resources after it can be read.
    pub fn compacted(&self) -> Revision {
        self.history.compacted
    }

    /// The oldest revision at which this master can read a resource, and from which it can watch it. Older than
    /// [`State::compacted`] if writes of other resources have filled the history.
    pub fn history_start(&self, resource: &Resource) -> Revision {
        self.history.start(resource)
    }

    /// The present tenure, as far as this state has applied the log.
    pub fn tenure(&self) -> Option<Tenure> {
        self.tenure
    }

    /// Hash chain over all changes, in order. Masters at the same revision must have the same.
    pub fn chain(&self) -> [u8; 32] {
        self.chain
    }

    /// A hash of all contents: objects, history, journal and the answers to recent requests. Masters that have applied
    /// the same entry must have the same. It takes constant time, and has no meaning for a reader's copy.
    pub fn digest(&self) -> u64 {
        let machine = (self.revision, self.history.compacted, self.tenure, self.chain);
        crate::digest::hash(&(machine, self.objects_sum, self.history.sum, self.journal.content(), self.requests.sum))
    }

    /// The level of the cluster: commands, formats and rules of later ones have not begun (see [`level`](crate::level)).
    pub fn level(&self) -> u32 {
        self.level.max(1)
    }

    /// The object of this name.
    pub fn get(&self, key: &Key) -> Option<&Arc<Stored>> {
        self.visits.count();
        self.objects.get(key)
    }

    pub(crate) fn sizes(&self) -> &Sizes {
        &self.sizes
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// How many objects and events were read from this state and all its copies.
    #[cfg(any(test, feature = "testing"))]
    pub fn visits(&self) -> u64 {
        self.visits.total()
    }

    /// All objects of a resource, in list order.
    pub fn list<'a>(&'a self, resource: &Resource) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        self.list_from(Key::new(resource.clone(), "", ""))
    }

    /// Objects of a resource in one namespace, in list order.
    pub fn list_in<'a>(
        &'a self,
        resource: &Resource,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let start = Key::new(resource.clone(), namespace, "");
        let namespace = Arc::clone(&start.namespace);
        self.list_from(start).take_while(move |stored| stored.key.namespace == namespace)
    }

    /// Objects of the resource of `start` whose key is `start` or later, in list order.
    pub fn list_from<'a>(&'a self, start: Key) -> impl Iterator<Item = &'a Arc<Stored>> + use<'a> {
        let resource = start.resource.clone();
        let objects = self.objects.range(start..).map(|(_, stored)| stored);
        objects.take_while(move |stored| stored.key.resource == resource).inspect(|_| self.visits.count())
    }

    /// Number of objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Number of objects of a resource, without a scan.
    pub fn count(&self, resource: &Resource) -> usize {
        self.sizes.count(resource)
    }

    /// Whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Size of all objects: the bytes of their content as stored, and at least 256 of overhead each. History has bounds
    /// of its own ([`HistoryLimits`]) and is not counted, so a deletion frees its room at once.
    pub fn bytes(&self) -> u64 {
        self.sizes.all()
    }

    /// Size by resource, of those that have objects.
    pub fn bytes_by_resource(&self) -> impl Iterator<Item = (&Resource, u64)> {
        self.sizes.by_resource()
    }

    /// Who changed what recently.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Number of changes in the history, and the bytes they hold.
    pub fn history_size(&self) -> (usize, u64) {
        (self.history.len(), self.history.weight())
    }

    /// The change of a resource at a revision; `None` when there was none, or it is compacted.
    pub fn event(&self, resource: &Resource, revision: Revision) -> Option<&Arc<Event>> {
        self.history.get(resource, revision).inspect(|_| self.visits.count())
    }

    /// Changes of a resource after a revision, oldest first; `None` when some of them are compacted.
    pub fn events_after(&self, resource: &Resource, revision: Revision) -> Option<impl Iterator<Item = &Arc<Event>>> {
        (revision >= self.history_start(resource))
            .then(|| self.history.after(resource, revision).inspect(|_| self.visits.count()))
    }

    /// The state at an older revision, as far as `resource` is concerned; `None` when that is compacted, or not reached
    /// yet.
    ///
    /// Every master can answer this, so a page token works on each of them.
    pub fn at(&self, resource: &Resource, revision: Revision) -> Option<State> {
        if revision < self.history_start(resource) || revision > self.revision {
            return None;
        }
        let mut then = self.clone();
        for event in self.history.after(resource, revision).rev() {
            match &event.previous {
                Some(previous) => {
                    let (key, _) = then.locate(&previous.key);
                    then.insert(&key, previous);
                }
                None => then.remove(event.key()),
            }
        }
        then.revision = revision;
        Some(then)
    }

    /// The newest time that a transaction carried, in milliseconds: the time of the log. 0 in a new state. A copy for
    /// readers knows the time of changes only.
    pub fn time_ms(&self) -> u64 {
        self.requests.time_ms().max(self.history.time_ms())
    }

    /// `limits`, lowered to what fits in the smallest master's memory with room to grow between compactions.
    pub fn history_limits(&self, limits: HistoryLimits) -> HistoryLimits {
        HistoryLimits { bytes_max: limits.bytes_max.min(self.retention.history_bytes / 4 * 3), ..limits }
    }

    /// Whether the history exceeds its share of the smallest master's memory.
    pub fn is_compaction_urgent(&self) -> bool {
        self.history.weight() > self.retention.history_bytes
    }

    fn journal_bytes_max(&self) -> u64 {
        if self.level < crate::level::JOURNAL_BUDGET {
            return journal::BYTES_MAX;
        }
        self.retention.journal_bytes.min(journal::BYTES_MAX)
    }

    /// The newest revision beyond `limits`: what to put into [`Command::Compact`].
    pub fn compaction_due(&self, now_ms: u64, limits: HistoryLimits) -> Option<Revision> {
        self.history.due(now_ms, limits)
    }

    /// Goes on from a later revision, and ends the history before it. For a state that is taken up again while others may have
    /// gone on from it: no revision is given twice, and whoever watches has to list again.
    pub fn go_on_from(&mut self, revision: u64) {
        self.revision.0 = self.revision.0.max(revision);
        self.journal.compact(self.revision);
        self.history.clear(self.revision);
    }

    /// Applies one committed entry. The same entries in the same order give the same state everywhere.
    ///
    /// # Errors
    /// [`Error::Damaged`] when a row cannot be encoded. The state is then half changed: the process must end.
    pub fn apply(&mut self, index: u64, command: &Command) -> Result<Applied, Error> {
        let (mut applied, trimmed) = (Applied::default(), self.journal.trimmed());
        match command {
            Command::Transact(transactions) => {
                for transaction in transactions {
                    let answer = match self.requests.answer(transaction.id) {
                        Some(known) => known.clone(),
                        None => {
                            let answer = self.transact(transaction, &mut applied)?;
                            let at_ms = transaction.at_ms + u64::from(versions::has_fault(versions::Fault::Diverge));
                            applied.writes.extend(self.requests.record(transaction.id, at_ms, &answer)?);
                            answer
                        }
                    };
                    applied.answers.push(answer);
                }
                if let Some(last) = transactions.last() {
                    self.journal.trim(last.at_ms, self.journal_bytes_max(), &mut applied.writes)?;
                }
            }
            Command::Lead { master, incarnation } => {
                self.tenure = Some(Tenure { token: Token(index), master: *master, incarnation: *incarnation });
            }
            #[cfg(feature = "testing")]
            Command::LeadAtNextLevel { master, incarnation } => {
                self.tenure = Some(Tenure { token: Token(index), master: *master, incarnation: *incarnation });
            }
            Command::Compact { until } => {
                let until = (*until).min(self.revision);
                for row in self.journal.rows_due(until) {
                    applied.writes.push(Write::Put(row?));
                }
                self.journal.compact(until);
                applied.writes.extend(self.history.compact(until, self.history_limits(HistoryLimits::default())));
            }
        }
        applied.writes.extend(self.journal.trimmed_row(trimmed).transpose()?.map(Write::Put));
        applied.writes.push(Write::Put(self.machine_row()?));
        Ok(applied)
    }

    fn transact(&mut self, transaction: &Transaction, applied: &mut Applied) -> Result<Answer, Error> {
        if let Origin::Leader(token) = transaction.origin
            && self.tenure.is_none_or(|tenure| tenure.token != token)
        {
            return Ok(Err(Refusal::Fenced(token)));
        }
        for precondition in &transaction.preconditions {
            if let Err(refusal) = self.check(precondition) {
                return Ok(Err(refusal));
            }
        }
        // A later change may depend on an earlier one of the same transaction, so the existence of an object is checked
        // against both.
        for (position, change) in transaction.changes.iter().enumerate() {
            if let Change::Delete { key } | Change::Rewrite { key, .. } = change {
                let before = transaction.changes[..position].iter().rev().find(|earlier| earlier.key() == key);
                let exists = match before {
                    Some(Change::Put { .. } | Change::Rewrite { .. }) => true,
                    Some(Change::Delete { .. }) => false,
                    None => self.objects.contains_key(key),
                };
                if !exists {
                    return Ok(Err(Refusal::NotFound(key.clone())));
                }
            }
        }
        let mut revisions = Vec::with_capacity(transaction.changes.len());
        for (position, change) in transaction.changes.iter().enumerate() {
            let editor = (position + 1 == transaction.changes.len()).then_some(&transaction.origin);
            revisions.push(self.change(change, transaction.at_ms, editor, applied)?);
        }
        Ok(Ok(Committed { revisions }))
    }

    /// Whether a precondition holds in this state.
    ///
    /// # Errors
    /// The [`Refusal`] that a transaction would get for it.
    pub fn check(&self, precondition: &Precondition) -> Result<(), Refusal> {
        let find = |key: &Key| self.objects.get(key).ok_or_else(|| Refusal::NotFound(key.clone()));
        match precondition {
            Precondition::Absent(key) => match self.objects.get(key) {
                Some(_) => Err(Refusal::AlreadyExists(key.clone())),
                None => Ok(()),
            },
            Precondition::Unchanged { key, revision } => {
                let found = find(key)?.revision;
                if found == *revision { Ok(()) } else { Err(Refusal::Changed { key: key.clone(), found }) }
            }
            Precondition::Exists { key, uid } => {
                let found = &find(key)?.meta().uid;
                match uid {
                    Some(uid) if uid != found => Err(Refusal::UidMismatch { key: key.clone(), found: found.clone() }),
                    _ => Ok(()),
                }
            }
            Precondition::Active(key) => {
                if find(key)?.meta().deleting {
                    Err(Refusal::Terminating(key.clone()))
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Makes one change. `editor` is as in [`Journal::record`].
    fn change(
        &mut self,
        change: &Change,
        at_ms: u64,
        editor: Option<&Origin>,
        applied: &mut Applied,
    ) -> Result<Revision, Error> {
        let (key, previous) = self.locate(change.key());
        let key = &key;
        let revision = Revision(self.revision.0 + 1);
        let (kind, current) = match (change, &previous) {
            (Change::Put { object, .. }, Some(previous)) if previous.object == *object => return Ok(previous.revision),
            (Change::Put { object, .. }, _) => {
                let created = previous.as_ref().map_or(revision, |previous| previous.created);
                let stored = Stored::new(Key::clone(key), Arc::clone(object), created, revision);
                previous.iter().for_each(|previous| self.objects_sum.subtract(&ObjectRow::content(previous)));
                (
                    if previous.is_some() { EventKind::Updated } else { EventKind::Created },
                    self.store(key, stored, applied)?,
                )
            }
            (Change::Rewrite { object, .. }, Some(previous)) => {
                let stored = Stored::new(Key::clone(key), Arc::clone(object), previous.created, previous.revision);
                self.objects_sum.subtract(&ObjectRow::content(previous));
                return Ok(self.store(key, stored, applied)?.revision);
            }
            (Change::Delete { .. }, Some(previous)) => {
                applied.writes.push(Write::Delete { table: Table::Objects, key: rows::object_key(key) });
                self.objects_sum.subtract(&ObjectRow::content(previous));
                self.remove(key);
                (EventKind::Deleted, Arc::new(previous.at(revision)))
            }
            (Change::Delete { .. } | Change::Rewrite { .. }, None) => return Ok(self.revision),
        };
        self.revision = revision;
        self.chain = link(&self.chain, kind, &current);
        let event = Arc::new(Event::new(kind, at_ms, current, previous));
        let note = if self.level >= crate::level::JOURNAL {
            let is_deleting = |key: &Key| self.objects.get(key).is_some_and(|stored| stored.meta().deleting);
            self.journal.record(&event, editor, is_deleting, &mut applied.writes)?
        } else {
            None
        };
        applied.writes.push(self.history.record(Arc::clone(&event), note)?);
        applied.events.push(event);
        Ok(revision)
    }

    /// The object at a key, and the key with the strings that the map already has for it or a neighbour. Decoded
    /// keys have copies of their own, which would cost memory, and a cache miss in each comparison.
    fn locate(&self, key: &Key) -> (Arc<Key>, Option<Arc<Stored>>) {
        if let Some((found, stored)) = self.objects.get_key_value(key) {
            return (Arc::clone(found), Some(Arc::clone(stored)));
        }
        let same_resource =
            |(found, _): (&Arc<Key>, &Arc<Stored>)| (found.resource == key.resource).then(|| Arc::clone(found));
        let same_namespace = |found: &Arc<Key>| found.namespace == key.namespace;
        let mut shared = key.clone();
        let neighbour = match self.objects.get_prev(key).and_then(same_resource) {
            Some(before) if same_namespace(&before) => Some(before),
            before => self.objects.get_next(key).and_then(same_resource).or(before),
        };
        if let Some(neighbour) = neighbour {
            shared.resource = neighbour.resource.clone();
            if same_namespace(&neighbour) {
                shared.namespace = Arc::clone(&neighbour.namespace);
            }
        }
        (Arc::new(shared), None)
    }

    /// Stores an object, in memory and on disk.
    fn store(&mut self, key: &Arc<Key>, mut stored: Stored, applied: &mut Applied) -> Result<Arc<Stored>, Error> {
        let value = ObjectRow::of(&stored).encode()?;
        stored.object = self.bases.share(key, stored.object);
        let stored = Arc::new(stored.with_sealer(self.sealer.as_ref()));
        applied.writes.push(Write::Put(Row { table: Table::Objects, key: rows::object_key(&stored.key), value }));
        self.learn(&stored)?;
        self.objects_sum.add(&ObjectRow::content(&stored));
        self.insert(key, &stored);
        Ok(stored)
    }

    /// Stores an object in memory, in place of an earlier version, with its size and index entries. `key` is from
    /// [`State::locate`].
    fn insert(&mut self, key: &Arc<Key>, stored: &Arc<Stored>) {
        self.sizes.add(stored);
        let old = self.objects.insert(Arc::clone(key), Arc::clone(stored));
        self.index.update(key, old.as_deref(), Some(stored.as_ref()));
        if let Some(old) = old {
            self.sizes.subtract(&old);
        }
    }

    /// Removes an object from memory.
    fn remove(&mut self, key: &Key) {
        if let Some((key, old)) = self.objects.remove_with_key(key) {
            self.index.update(&key, Some(&old), None);
            self.sizes.subtract(&old);
        }
        if records_of_level::is_record(key) {
            self.level = 0;
        }
    }

    /// Acts upon an object that is a record for the state itself: a data key goes to the sealer, level and limits are noted.
    fn learn(&mut self, stored: &Stored) -> Result<(), Error> {
        if let (Some(sealer), Some(number)) = (&self.sealer, sealing::number_of(&stored.key)) {
            sealer.learn(number, &stored.object);
        }
        if memory::is_record(&stored.key) {
            self.retention = memory::read_record(&stored.object).unwrap_or_default().retention;
        }
        if records_of_level::is_record(&stored.key) {
            let damaged = |error: objects::Error| Error::Damaged { what: "the level", reason: error.to_string() };
            self.level = records_of_level::read_record(&stored.object).map_err(damaged)?;
        }
        Ok(())
    }

    fn machine_row(&self) -> Result<Row, Error> {
        let row = MachineRow {
            revision: self.revision,
            compacted: self.history.compacted,
            tenure: self.tenure,
            chain: self.chain,
        };
        let value = command::encode(command::FORMAT, "the machine row", &row)?;
        Ok(Row { table: Table::Machine, key: MACHINE_KEY.to_vec(), value })
    }

    /// All rows of the state, for a snapshot.
    pub fn rows(&self) -> impl Iterator<Item = Result<Row, Error>> + '_ {
        Table::ALL.into_iter().flat_map(|table| self.rows_after(table, &[]))
    }

    /// The rows of a table in the order of their keys, after the key of a row or from the beginning.
    pub(crate) fn rows_after(&self, table: Table, after: &[u8]) -> Box<dyn Iterator<Item = Result<Row, Error>> + '_> {
        match table {
            Table::Objects => {
                let start = rows::key_of_object(after).map_or(Bound::Unbounded, Bound::Excluded);
                Box::new(self.objects.range::<_, Key>((start, Bound::Unbounded)).map(move |(key, stored)| {
                    ObjectRow::of(stored).encode().map(|value| Row { table, key: rows::object_key(key), value })
                }))
            }
            Table::History if journal::is_row(after) => Box::new(self.journal.rows(after)),
            Table::History => Box::new(
                self.history.rows(after, |revision| self.journal.note(revision)).chain(self.journal.rows(after)),
            ),
            Table::Requests => Box::new(self.requests.rows(after)),
            Table::Machine => Box::new((after < MACHINE_KEY).then(|| self.machine_row()).into_iter()),
        }
    }

    /// Rebuilds a state from its rows, in any order; `sealer` opens its sealed objects.
    ///
    /// # Errors
    /// [`Error::Format`] for rows of a newer release, [`Error::Damaged`] when rows do not decode or contradict each
    /// other.
    pub fn load(rows: impl Iterator<Item = Row>, sealer: Option<Arc<dyn Sealer>>) -> Result<Self, Error> {
        let mut state = Self { sealer, ..Self::default() };
        let (mut history, mut entries, mut requests) = (Vec::new(), Vec::new(), Vec::new());
        let mut compacted = Revision::default();
        for row in rows {
            match row.table {
                Table::Objects => {
                    let mut stored = command::decode::<ObjectRow>("an object row", &row.value)?.into_stored();
                    let (key, _) = state.locate(&stored.key);
                    stored.key = Key::clone(&key);
                    stored.object = state.bases.share(&key, stored.object);
                    let stored = stored.with_sealer(state.sealer.as_ref());
                    state.learn(&stored)?;
                    state.objects_sum.add(&ObjectRow::content(&stored));
                    state.insert(&key, &Arc::new(stored));
                }
                Table::History if journal::is_row(&row.key) => entries.push(row),
                Table::History => history.push((row.key, row.value)),
                Table::Requests => requests.push((row.key, row.value)),
                Table::Machine => {
                    let machine: MachineRow = command::decode("the machine row", &row.value)?;
                    (state.revision, state.tenure, state.chain) = (machine.revision, machine.tenure, machine.chain);
                    compacted = machine.compacted;
                }
            }
        }
        let (history, notes) = History::load(history, &state.objects, &mut state.bases, state.sealer.as_ref())?;
        state.history = history;
        state.history.compacted = compacted;
        state.journal = Journal::load(entries, notes.into_iter().rev(), compacted)?;
        state.requests = Requests::load(requests)?;
        Ok(state)
    }
}

/// The next link of the hash chain.
fn link(chain: &[u8; 32], kind: EventKind, current: &Stored) -> [u8; 32] {
    let mut hash = digest::Context::new(&digest::SHA256);
    hash.update(chain);
    hash.update(&[match kind {
        EventKind::Created => 0,
        EventKind::Updated => 1,
        EventKind::Deleted => 2,
    }]);
    hash.update(&current.revision.0.to_be_bytes());
    hash.update(&rows::object_key(&current.key));
    hash.update(&current.object.bytes());
    let mut linked = [0; digest::SHA256_OUTPUT_LEN];
    linked.copy_from_slice(hash.finish().as_ref());
    linked
}
