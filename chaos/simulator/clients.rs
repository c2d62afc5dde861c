//! Clients, which run as tasks of each master and use its [`Store`](store::Store): they write, read, list and watch a
//! few keys, and record what they observe.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use check::history::{Answer, Call, Event, History, Listing, Operation, Watching};
use consensus::Leadership;
use objects::{Key, Object, Resource, kind};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::{Value, json};
use state::{Change, EventKind, Origin, Precondition, Refusal, Revision, State, Stored, Token};
use tokio::time::{Instant, sleep, timeout};

use crate::machine::{Machine, Master};
use crate::plan::Settings;
use crate::shared::{Shared, instant, random_stream};
use crate::trace;

/// The resource of the recorded keys.
const RECORDED: &str = "configmaps";
pub const NAMESPACE: &str = "default";
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// What all clients share.
#[derive(Default)]
pub struct Clients {
    pub history: History,
    /// They make no calls for now.
    pub are_idle: bool,
    /// They make no more calls.
    pub are_stopped: bool,
    /// A write was refused because its tenure had ended.
    pub was_fenced: bool,
    values: u64,
    clients: u32,
    /// The machine on which each watcher of the history runs; `None` while it waits for another master.
    watchers: BTreeMap<usize, Option<usize>>,
}

impl Clients {
    /// Lets the watchers of a process that has ended resume on the next master that starts.
    pub fn detach(&mut self, machine: usize) {
        self.watchers.values_mut().filter(|on| **on == Some(machine)).for_each(|on| *on = None);
    }

    fn add_watcher(&mut self, machine: usize, from: u64) -> usize {
        let number = self.history.watches.len();
        self.history.watches.push(watching(format!("w{number}"), machine, from));
        number
    }
}

/// A watcher that has seen nothing yet.
pub fn watching(name: String, master: usize, from: u64) -> Watching {
    Watching { name, master, from, until: from, events: Vec::new(), opened: 1, expired: Vec::new() }
}

/// Controllers write ConfigMaps too.
fn is_recorded(key: &Key) -> bool {
    key.resource.as_str() == RECORDED && KEYS.contains(&&*key.name)
}

/// A change of a recorded key, as a watcher records it.
pub fn recorded(event: &state::Event) -> Option<Event> {
    is_recorded(event.key()).then(|| Event {
        revision: event.revision().0,
        key: event.key().name.to_string(),
        value: (event.kind != EventKind::Deleted).then(|| value_of(&event.current)),
        received: instant(),
    })
}

/// The uid of an object is its value, which saves parsing it.
fn value_of(stored: &Stored) -> u64 {
    stored.meta().uid.parse().unwrap_or_default()
}

/// A change that writes an object of this kind, with one more top-level field.
pub fn put(key: Key, kind: &str, value: u64, (field, content): (&str, Value)) -> Change {
    let metadata = json!({"name": &*key.name, "namespace": NAMESPACE, "uid": value.to_string()});
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, field: content});
    let object = kind::by_kind("v1", kind).and_then(|kind| Object::new(kind, &object).ok());
    Change::Put { key, object: Arc::new(object.expect("a built-in kind, and an object with a name and a uid")) }
}

/// Writes an Event whose `field` has this size, and returns whether that succeeded. It is not recorded.
pub async fn write_event(master: &Master, field: &str, bytes: usize) -> bool {
    let key = Key::new("events", NAMESPACE, field);
    let change = put(key, "Event", instant(), (field, "x".repeat(bytes).into()));
    let (origin, deadline) = (Origin::Client("simulator".into()), Instant::now() + Duration::from_secs(2));
    master.store.transact(origin, Vec::new(), vec![change], deadline).await.is_ok()
}

/// Starts the clients and a watcher of a master that has just started.
pub fn start(clients: &Shared<Clients>, machine: &Machine, settings: &Settings) {
    for _ in 0..settings.clients {
        machine.spawn(|master| Client::new(clients, machine.number, master, settings).run());
    }
    machine.spawn(|master| Client::new(clients, machine.number, master, settings).watch());
}

/// Makes so many calls at once.
pub fn burst(clients: &Shared<Clients>, machine: &Machine, settings: &Settings, count: u64) {
    for _ in 0..count {
        machine.spawn(|master| {
            let mut client = Client::new(clients, machine.number, master, settings);
            async move { client.call().await }
        });
    }
}

struct Client {
    shared: Shared<Clients>,
    number: u32,
    machine: usize,
    master: Master,
    settings: Settings,
    random: SmallRng,
    /// The last tenure of its master, with which it writes as a controller would.
    token: Option<Token>,
}

impl Client {
    fn new(shared: &Shared<Clients>, machine: usize, master: Master, settings: &Settings) -> Self {
        let mut clients = shared.lock();
        clients.clients += 1;
        let (number, settings) = (clients.clients, *settings);
        let random = random_stream(settings.schedule, ("client", number));
        Self { shared: shared.clone(), number, machine, master, settings, random, token: None }
    }

    fn is_stopped(&self) -> bool {
        self.shared.lock().are_stopped
    }

    async fn run(mut self) {
        while !self.is_stopped() {
            let is_idle = self.shared.lock().are_idle;
            if !is_idle {
                self.call().await;
            }
            // Some calls follow each other at once, as in a stream of writes.
            let longest = if self.random.random_bool(0.25) { 1 } else { self.settings.client_pause.max(1) };
            sleep(Duration::from_millis(self.random.random_range(1..=longest))).await;
        }
    }

    async fn call(&mut self) {
        let key = Key::new(RECORDED, NAMESPACE, KEYS[self.random.random_range(0..KEYS.len())]);
        let known = self.master.store.shared().get(&key).cloned();
        let value = {
            let mut shared = self.shared.lock();
            shared.values += 1;
            shared.values
        };
        let (call, precondition) = match (self.random.random_range(0..20), known) {
            (0..6, _) => return self.read(key).await,
            (6, _) => return self.list().await,
            (7, _) => (Call::Delete, Precondition::Exists { key: key.clone(), uid: None }),
            (8, _) | (_, None) => (Call::Create { value }, Precondition::Absent(key.clone())),
            (9..14, Some(known)) => (
                Call::Compare { expected: value_of(&known), value },
                Precondition::Unchanged { key: key.clone(), revision: known.revision },
            ),
            _ => (Call::Write { value }, Precondition::Exists { key: key.clone(), uid: None }),
        };
        self.write(key, call, precondition).await;
    }

    async fn write(&mut self, key: Key, call: Call, precondition: Precondition) {
        let padding = "x".repeat(self.random.random_range(0..=self.settings.object_bytes) as usize);
        let change = match call.value() {
            Some(value) => put(key.clone(), "ConfigMap", value, ("data", json!({"padding": padding}))),
            None => Change::Delete { key: key.clone() },
        };
        let (origin, deadline) = (self.origin(), self.deadline());
        // Some callers go away before their answer.
        let patience = if self.random.random_bool(0.02) { self.random.random_range(0..20) } else { 60_000 };
        let operation = self.begin(&key, call, Answer::Unknown);
        let written = self.master.store.transact(origin, vec![precondition], vec![change], deadline);
        let answer = match timeout(Duration::from_millis(patience), written).await {
            Ok(Ok(committed)) => Answer::Done { revision: committed.revision().0 },
            Ok(Err(store::Error::Refused(Refusal::NotFound(_)))) => Answer::Absent,
            Ok(Err(store::Error::Refused(Refusal::AlreadyExists(_) | Refusal::Changed { .. }))) => Answer::Refused,
            Ok(Err(store::Error::Unknown(_))) | Err(_) => Answer::Unknown,
            Ok(Err(error)) => {
                self.shared.lock().was_fenced |= matches!(error, store::Error::Refused(Refusal::Fenced(_)));
                Answer::Failed
            }
        };
        self.finish(operation, answer);
    }

    fn origin(&mut self) -> Origin {
        if let Leadership::Leader { token } = *self.master.leadership.borrow() {
            self.token = Some(token);
        }
        let has_journal = self.master.store.shared().level() >= state::level::JOURNAL;
        match (self.random.random_range(0..6), self.token) {
            (0 | 1, Some(token)) => Origin::Leader(token),
            (2, _) => Origin::Node("node".into()),
            (3 | 4, _) if has_journal => Origin::Editor {
                user: "editor".into(),
                manager: "simulator".into(),
                wall_ms: base::clock::millis().cast_unsigned(),
            },
            _ => Origin::Client("client".into()),
        }
    }

    fn deadline(&mut self) -> Instant {
        Instant::now() + Duration::from_millis([300, 1_500, 4_000][self.random.random_range(0..3)])
    }

    async fn fresh(&mut self) -> Option<State> {
        let deadline = self.deadline();
        self.master.store.fresh(deadline).await.ok()
    }

    async fn read(&mut self, key: Key) {
        let operation = self.begin(&key, Call::Read, Answer::Failed);
        let found = |stored: &Arc<Stored>| Answer::Found { value: value_of(stored), revision: stored.revision.0 };
        let answer = self.fresh().await.map_or(Answer::Failed, |state| state.get(&key).map_or(Answer::Absent, found));
        self.finish(operation, answer);
    }

    async fn list(&mut self) {
        let invoked = instant();
        let Some(state) = self.fresh().await.filter(|state| state.revision().0 > 0) else { return };
        let item = |stored: &Arc<Stored>| (stored.key.name.to_string(), (value_of(stored), stored.revision.0));
        let listed = state.list(&Resource::from(RECORDED)).filter(|stored| is_recorded(&stored.key));
        let (items, revision) = (listed.map(item).collect(), state.revision().0);
        let (client, master, returned) = (self.number, self.machine, instant());
        self.shared.lock().history.listings.push(Listing { client, master, invoked, returned, revision, items });
    }

    /// Records a call, with the answer that it keeps if the process ends first.
    fn begin(&self, key: &Key, call: Call, answer: Answer) -> usize {
        let (client, master, key, invoked) = (self.number, self.machine, key.name.to_string(), instant());
        let operations = &mut self.shared.lock().history.operations;
        operations.push(Operation { client, master, key, call, invoked, returned: invoked, answer });
        operations.len() - 1
    }

    fn finish(&self, operation: usize, answer: Answer) {
        let operation = &mut self.shared.lock().history.operations[operation];
        (operation.answer, operation.returned) = (answer, instant());
        trace::hash((operation.invoked, operation.written()));
        trace::print(trace::Detail::Writes, Some(self.machine), format_args!("{operation}"));
    }

    /// Resumes a watcher whose master has ended, or begins one. After a compaction another one takes over.
    async fn watch(mut self) {
        while !self.is_stopped() {
            let (number, from) = {
                let mut shared = self.shared.lock();
                let waiting = shared.watchers.iter().find(|(_, on)| on.is_none()).map(|(number, _)| *number);
                let number = waiting
                    .unwrap_or_else(|| shared.add_watcher(self.machine, self.master.store.shared().revision().0));
                shared.watchers.insert(number, Some(self.machine));
                (number, Revision(shared.history.watches[number].until))
            };
            let mut watch = self.master.store.watch(RECORDED, from);
            while self.receive(&mut watch, number).await {}
            self.shared.lock().watchers.remove(&number);
        }
    }

    /// Records the next events; `false` when they were compacted.
    async fn receive(&mut self, watch: &mut store::Watch, number: usize) -> bool {
        if self.random.random_bool(0.03) {
            sleep(Duration::from_millis(self.random.random_range(1..600))).await;
        }
        let Ok(events) = watch.next().await else { return false };
        let watching = &mut self.shared.lock().history.watches[number];
        watching.events.extend(events.iter().filter_map(|event| recorded(event)));
        watching.until = watch.position().0;
        true
    }
}
