//! Recorder and writer of notes: a bounded queue, whose notes one task writes in batches.

use std::collections::HashMap;
use std::sync::Arc;

use base::{Backoff, Stopping, task};
use objects::{CompactSort, Key, Object, kind};
use state::{Change, Precondition, Refusal, State};
use std::time::Duration;
use store::FencedStore;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Error;
use crate::batch::Batch;
use crate::events::Note;
use crate::events::spam_filter::SpamFilter;

/// Longest queue; when it is full, new notes are dropped.
const QUEUE_MAX: usize = 16_384;
/// Most notes that are being written at once.
const IN_FLIGHT_MAX: usize = 1024;
/// Most events in one transaction; fewer if they are large.
const BATCH_MAX: usize = 64;
/// How long the writer lets notes gather after a write. An event alone in a log entry costs many times as much as one in a batch.
const GATHER: Duration = Duration::from_millis(50);
/// Attempts for a batch before it is dropped: events are not worth a queue that never empties.
const ATTEMPTS_MAX: u32 = 3;

/// Queues notes for writing. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Recorder {
    sender: mpsc::Sender<Note>,
}

/// A recorder whose notes are written by a task of its own, until `stopping` or until the tenure ends.
///
/// Must be called within a tokio runtime.
pub fn recorder(store: FencedStore, stopping: Stopping) -> Recorder {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    task::spawn("events", async move {
        stopping.unless(write_all(store, receiver)).await;
    });
    Recorder { sender }
}

impl Recorder {
    /// A recorder that writes nothing, and the receiver of its notes.
    pub fn to_channel(capacity: usize) -> (Self, mpsc::Receiver<Note>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Self { sender }, receiver)
    }

    /// Queues a note. When the queue is full, or the tenure is over, the note is dropped.
    pub fn record(&self, note: Note) {
        if let Err(mpsc::error::TrySendError::Full(note)) = self.sender.try_send(note) {
            tracing::debug!(reason = %note.reason, "event queue is full, dropping event");
        }
    }
}

async fn write_all(store: FencedStore, mut receiver: mpsc::Receiver<Note>) {
    let mut spam = SpamFilter::default();
    let mut batch: Vec<Note> = Vec::new();
    while receiver.recv_many(&mut batch, IN_FLIGHT_MAX).await > 0 {
        let now = Instant::now();
        // So that the keys of one transaction are adjacent in the state. The notes of one object keep their order.
        batch.compact_sort_by(|left, right| left.regarding.cmp(&right.regarding));
        let mut by_namespace: HashMap<String, Vec<(Note, i64)>> = HashMap::new();
        for note in batch.drain(..).filter(|note| spam.admit(&note.regarding.uid, note.component, note.warning, now)) {
            push_counted(by_namespace.entry(note.namespace().to_owned()).or_default(), note);
        }
        let mut writes = JoinSet::new();
        for (namespace, notes) in by_namespace {
            let mut notes = notes.into_iter().peekable();
            while notes.peek().is_some() {
                let (store, namespace) = (store.clone(), namespace.clone());
                let some: Vec<(Note, i64)> = notes.by_ref().take(BATCH_MAX).collect();
                writes.spawn(async move { write(&store, &namespace, &some).await });
            }
        }
        if writes.join_all().await.contains(&Outcome::Over) {
            return;
        }
        if receiver.len() < IN_FLIGHT_MAX {
            tokio::time::sleep_until(now + GATHER).await;
        }
    }
}

/// Appends a note to notes that are sorted by object. A repeated one is counted and moves to the end, because readers take
/// the event with the highest revision as the newest.
fn push_counted(notes: &mut Vec<(Note, i64)>, note: Note) {
    let mut of_object = (0..notes.len()).rev().take_while(|at| notes[*at].0.regarding == note.regarding);
    let repeated = of_object.find(|at| notes[*at].0 == note);
    let times = repeated.map_or(0, |at| notes.remove(at).1);
    notes.push((note, times + 1));
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Over,
}

async fn write(store: &FencedStore, namespace: &str, mut notes: &[(Note, i64)]) -> Outcome {
    let (mut backoff, mut failures) = (Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1)), 0);
    while !notes.is_empty() && failures < ATTEMPTS_MAX {
        let (batch, taken) = next_batch(&store.current(), namespace, notes);
        match batch.commit(store).await {
            Ok(_) => notes = &notes[taken..],
            Err(Error::Store(store::Error::Refused(Refusal::Fenced(_)))) => return Outcome::Over,
            // No events are written in a namespace that is being deleted or does not exist.
            Err(Error::Store(store::Error::Refused(Refusal::Terminating(_) | Refusal::NotFound(_)))) => break,
            // Retries would delay the events of all other namespaces.
            Err(Error::Store(error)) if error.is_full() => break,
            Err(error) => {
                tracing::debug!(%error, namespace, "failed to write events");
                failures += 1;
                backoff.wait().await;
            }
        }
    }
    Outcome::Done
}

/// The events of the first notes that fit into one transaction, and the number of those notes.
fn next_batch(state: &State, namespace: &str, notes: &[(Note, i64)]) -> (Batch, usize) {
    let mut batch = Batch::default();
    batch.require(Precondition::Active(Key::new("namespaces", "", namespace)));
    let Some(kind) = kind::by_kind("v1", "Event") else {
        return (batch, notes.len());
    };
    let now = base::clock::now();
    let at = objects::time::format(now);
    for (taken, (note, times)) in notes.iter().enumerate() {
        if batch.is_full() {
            return (batch, taken);
        }
        let key = note.key();
        let known = state.get(&key);
        let value = known.and_then(|stored| objects::json::parse(&stored.object.bytes()).ok());
        // Without managed fields: no client applies these, and tracking would slow the creation of every pod.
        let object = if let Some(value) = value {
            let mut event = note.event(Some(&value), *times, now, "");
            if objects::canonical::canonicalize(kind, &mut event).is_err() {
                continue;
            }
            Object::new(kind, &event)
        } else {
            note.new_object(&key, *times, &at, &base::random::uid())
        };
        if let Ok(object) = object {
            batch.push(Change::Put { key, object: Arc::new(object) }, known.map(|stored| stored.revision));
        }
    }
    (batch, notes.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::note::tests::note;
    use serde_json::Value;

    #[tokio::test]
    async fn repeated_events_increment_one_event_count_also_if_clients_made_them_large() {
        let (store, direct) = store::testing::DirectProposer::start();
        let kind = kind::by_kind("v1", "Namespace").unwrap();
        let namespace =
            serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "uid": "n"}});
        let object = Arc::new(Object::new(kind, &namespace).unwrap());
        direct.write(vec![Change::Put { key: Key::new("namespaces", "", "default"), object }]);
        let store = FencedStore::new(store, direct.lead(1));
        let notes = [(note("a", "m"), 2), (note("b", "m"), 1), (note("c", "m"), 3)];
        write(&store, "default", &notes).await;
        for stored in store.current().list(&"events".into()) {
            let mut event = stored.to_value().unwrap();
            event["message"] = "x".repeat(1_500_000).into();
            let object = Arc::new(Object::new(kind::by_kind("v1", "Event").unwrap(), &event).unwrap());
            direct.write(vec![Change::Put { key: stored.key.clone(), object }]);
        }
        write(&store, "default", &notes).await;
        let mut counts: Vec<i64> = store
            .current()
            .list(&"events".into())
            .map(|stored| serde_json::from_slice::<Value>(&stored.object.bytes()).unwrap()["count"].as_i64().unwrap())
            .collect();
        counts.sort();
        assert_eq!(counts, [2, 4, 6]);
    }

    #[tokio::test]
    async fn burst_of_events_is_written_completely() {
        let (store, direct) = store::testing::DirectProposer::start();
        let kind = kind::by_kind("v1", "Namespace").unwrap();
        let namespace =
            serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "uid": "n"}});
        let object = Arc::new(Object::new(kind, &namespace).unwrap());
        direct.write(vec![Change::Put { key: Key::new("namespaces", "", "default"), object }]);
        let shutdown = base::Shutdown::new();
        let recorder = recorder(FencedStore::new(store.clone(), direct.lead(1)), shutdown.stopping());
        let (number, mut changes) = (5000, store.changes());
        (0..number).for_each(|pod| recorder.record(note(&format!("p{pod}"), "m")));
        let written = changes.wait_for(|revision| revision.0 > number);
        tokio::time::timeout(Duration::from_secs(60), written).await.expect("all events").unwrap();
        assert_eq!(store.current().list(&"events".into()).count() as u64, number);
    }

    #[tokio::test]
    async fn events_of_one_object_are_written_in_the_order_of_their_last_occurrence() {
        let (store, direct) = store::testing::DirectProposer::start();
        let kind = kind::by_kind("v1", "Namespace").unwrap();
        let namespace =
            serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "uid": "n"}});
        let object = Arc::new(Object::new(kind, &namespace).unwrap());
        direct.write(vec![Change::Put { key: Key::new("namespaces", "", "default"), object }]);
        let (recorder, receiver) = Recorder::to_channel(8);
        for (name, message) in [("a", "x"), ("b", "x"), ("a", "z"), ("a", "x"), ("a", "y")] {
            recorder.record(note(name, message));
        }
        drop(recorder);
        write_all(FencedStore::new(store.clone(), direct.lead(1)), receiver).await;
        let state = store.current();
        let revisions = [("a", "z", 1), ("a", "x", 2), ("a", "y", 1), ("b", "x", 1)].map(|(name, message, count)| {
            let key = note(name, message).key();
            let stored = state.get(&key).unwrap();
            assert_eq!(stored.to_value().unwrap()["count"].as_i64(), Some(count), "{name} {message}");
            stored.revision.0
        });
        assert!(revisions.is_sorted(), "{revisions:?}");
    }

    #[test]
    fn full_queue_drops_new_events_without_blocking() {
        let (recorder, mut receiver) = Recorder::to_channel(1);
        recorder.record(note("a", "m"));
        recorder.record(note("b", "m"));
        assert_eq!(receiver.try_recv().unwrap(), note("a", "m"));
        assert!(receiver.try_recv().is_err());
    }
}
