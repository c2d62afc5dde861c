//! The traffic of a campaign: clients of each master, or of other endpoints, that create, update, delete, read, list
//! and watch objects of one kind, and record every operation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use client::{Call as Request, Client, EventKind, WatchEvent};
use harness::Error;
use http::Method;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::subject::{Subject, name_of, revision_of};
use super::worker::Worker;
use crate::history::{Answer, Call, Event, History, Listing, Operation, Watching};

/// Deadline of one operation.
pub(super) const ATTEMPT: Duration = Duration::from_millis(2_000);
/// Pause before a watch that broke is opened again.
const WATCH_PAUSE: Duration = Duration::from_millis(25);
/// A lister's pause, in those of the clients.
const LIST_PAUSES: u32 = 6;
/// How long a master may take to show something after a fault.
const FIRST_READ: Duration = Duration::from_secs(30);
/// After so many refusals a watch gives up.
const REFUSALS_MAX: usize = 3;
/// The client number of copies of the state.
const COPIES: u32 = 1_000_000;
/// How long the last events may take to reach every watch.
const LAST_EVENTS: Duration = Duration::from_secs(30);

/// How busy the clients are.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Clients that write and read single objects, for each way.
    pub clients: u32,
    /// Their pause between two operations, on average.
    pub pause: Duration,
}

/// Clients at work.
pub struct Traffic {
    shared: Arc<Shared>,
    /// One for each way, for what the traffic itself wants to know.
    readers: Vec<Client>,
    workers: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
}

pub(super) struct Shared {
    pub subject: &'static Subject,
    began: Instant,
    pub stop: AtomicBool,
    /// Watches end once they have seen this revision.
    last: tokio::sync::watch::Sender<u64>,
    pub values: AtomicU64,
    pub operations: AtomicU64,
    pub history: Mutex<History>,
    /// Workers hold a read lock from the start of an operation until it is recorded.
    pub in_flight: RwLock<()>,
    watches: Vec<Mutex<Watching>>,
}

impl Shared {
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    async fn recorded(&self) -> History {
        let mut history = std::mem::take(&mut *self.history.lock().await);
        for watch in &self.watches {
            history.watches.push(watch.lock().await.clone());
        }
        history
    }
}

impl Traffic {
    /// Starts clients on every way to the cluster, which `ways` names; `connect` makes a client of the one at a position.
    ///
    /// # Errors
    /// [`Error::Client`] when a way cannot be taken, or does not show the objects that are there.
    pub async fn start(
        subject: &'static Subject,
        ways: &[String],
        connect: impl Fn(usize) -> Result<Client, Error>,
        pace: Pace,
        seed: u64,
    ) -> Result<Self, Error> {
        let readers = (0..ways.len()).map(&connect).collect::<Result<Vec<_>, _>>()?;
        let mut watches = Vec::new();
        for (way, (name, reader)) in ways.iter().zip(&readers).enumerate() {
            // As informers do: each lists where it watches.
            let listed = reader.json(Request::get(subject.listed())).await?;
            let from = revision_of(&listed).ok_or_else(|| Error::Answer("a list has no revision".into()))?;
            let (name, events, expired) = (format!("through {name}"), Vec::new(), Vec::new());
            watches.push(Mutex::new(Watching { name, master: way, from, until: from, events, opened: 0, expired }));
        }
        let shared = Arc::new(Shared {
            subject,
            began: Instant::now(),
            stop: AtomicBool::new(false),
            last: tokio::sync::watch::Sender::new(u64::MAX),
            values: AtomicU64::new(1),
            operations: AtomicU64::new(0),
            history: Mutex::new(History::default()),
            in_flight: RwLock::new(()),
            watches,
        });
        let (mut workers, mut watchers) = (Vec::new(), Vec::new());
        for way in 0..ways.len() {
            for number in 0..pace.clients {
                let id = u32::try_from(way).unwrap_or(0) * 100 + number;
                let worker = Worker {
                    shared: Arc::clone(&shared),
                    client: connect(way)?,
                    way,
                    id,
                    pause: pace.pause,
                    random: StdRng::seed_from_u64(seed ^ (u64::from(id) << 32)),
                    seen: BTreeMap::new(),
                };
                workers.push(tokio::spawn(worker.work()));
            }
            let id = u32::try_from(way).unwrap_or(0) * 100 + 90;
            workers.push(tokio::spawn(list(Arc::clone(&shared), connect(way)?, way, id, LIST_PAUSES * pace.pause)));
            watchers.push(tokio::spawn(watch(Arc::clone(&shared), connect(way)?, way)));
        }
        Ok(Self { shared, readers, workers, watchers })
    }

    /// The moment from which its history counts the time.
    pub fn began(&self) -> Instant {
        self.shared.began
    }

    /// Lists through each way until it has answered once: what it shows first after a fault. All are asked, so that what
    /// one of them shows is recorded also when another does not come back.
    ///
    /// # Errors
    /// [`Error::Late`] when one does not answer.
    pub async fn first_reads(&self) -> Result<(), Error> {
        let reads = self.readers.iter().enumerate().map(|(way, client)| {
            crate::fleet::wait("a first read", FIRST_READ, async move || {
                Ok(one_list(&self.shared, client, way, 900).await.then_some(()))
            })
        });
        futures::future::join_all(reads).await.into_iter().collect()
    }

    /// The time of the history.
    pub fn now(&self) -> u64 {
        self.shared.now()
    }

    /// Waits until so many writes that begin from now on are acknowledged, and returns the revision of one of them.
    ///
    /// # Errors
    /// [`Error::Late`] when there are fewer.
    pub async fn await_writes(&self, count: usize) -> Result<u64, Error> {
        let (since, known) = (self.now(), self.shared.history.lock().await.operations.len());
        crate::fleet::wait("acknowledged writes", FIRST_READ, async || {
            let history = self.shared.history.lock().await;
            let new = history.operations[known..].iter().filter(|operation| operation.invoked > since);
            Ok(new.filter_map(Operation::written).nth(count.saturating_sub(1)))
        })
        .await
    }

    /// Notes a copy of the state, which was asked for at the time `invoked`.
    pub async fn note_copy(&self, master: usize, invoked: u64, revision: u64, items: BTreeMap<String, (u64, u64)>) {
        let mut history = self.shared.history.lock().await;
        history.listings.push(Listing {
            client: COPIES,
            master,
            invoked,
            returned: self.shared.now(),
            revision,
            items,
        });
    }

    /// Waits for the writes in flight, and holds back further ones until the guard is dropped.
    pub async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.in_flight.write().await
    }

    /// Copies the history while no write is in flight: the checkers would report an unrecorded one as a violation.
    pub async fn history_so_far(&self) -> History {
        let _paused = self.pause().await;
        let mut history = self.shared.history.lock().await.clone();
        for watch in &self.shared.watches {
            history.watches.push(watch.lock().await.clone());
        }
        history
    }

    /// Lets every operation under way end, and starts no new one.
    pub async fn quiesce(&self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        let wait = testkit::Wait::new("the end of all operations").within(4 * ATTEMPT);
        let _some_go_on = wait.poll_async(async || self.workers.iter().all(JoinHandle::is_finished)).await;
    }

    /// Ends everything and returns what was recorded until then, which has no common end.
    pub async fn cut_off(self) -> History {
        // An operation that is under way may have happened: it has to be in the history.
        self.quiesce().await;
        for task in self.workers.into_iter().chain(self.watchers) {
            task.abort();
            // Cancelled, as wanted.
            let _ = task.await;
        }
        self.shared.recorded().await
    }

    /// Reads all once more through every way, and makes a last write: an event at the end that every watch must see.
    ///
    /// # Errors
    /// [`Error`] when the cluster does not answer any more.
    pub async fn write_last(&self) -> Result<(), Error> {
        self.first_reads().await?;
        let last = crate::fleet::wait("a last write", FIRST_READ, async || self.create_new().await.map(Some)).await?;
        self.shared.last.send_replace(last);
        Ok(())
    }

    /// Creates an object of a name that no other has, and returns its revision.
    async fn create_new(&self) -> Result<u64, Error> {
        let subject = self.shared.subject;
        let value = self.shared.values.fetch_add(1, Ordering::SeqCst);
        let (key, invoked) = (format!("last-{value}"), self.shared.now());
        let object = subject.object(&key, value, None);
        let made = self.readers[0].json(Request::new(Method::POST, subject.path).json(&object)).await;
        let revision = made.as_ref().ok().and_then(revision_of);
        if subject.ours {
            let answer = revision.map_or(Answer::Unknown, |revision| Answer::Done { revision });
            let (call, returned) = (Call::Create { value }, self.shared.now());
            let operation = Operation { client: 900, master: 0, key, call, invoked, returned, answer };
            self.shared.history.lock().await.operations.push(operation);
        }
        made?;
        revision.ok_or_else(|| Error::Answer("a created object has no revision".into()))
    }

    /// Waits until every watch has seen the revision of [`Self::write_last`], and returns the history.
    pub async fn finish(self) -> History {
        let last = *self.shared.last.borrow();
        let deadline = Instant::now() + LAST_EVENTS;
        for (watcher, place) in self.watchers.into_iter().zip(&self.shared.watches) {
            let abort = watcher.abort_handle();
            if tokio::time::timeout_at(deadline, watcher).await.is_err() {
                abort.abort();
                let mut watching = place.lock().await;
                let text = format!("at revision {} and not at {last} after {LAST_EVENTS:?}", watching.until);
                watching.expired.push(text);
            }
        }
        for worker in self.workers {
            // A worker that panicked has recorded what it did until then.
            let _ = worker.await;
        }
        self.shared.recorded().await
    }
}

async fn list(shared: Arc<Shared>, client: Client, way: usize, id: u32, pause: Duration) {
    while !shared.stop.load(Ordering::SeqCst) {
        one_list(&shared, &client, way, id).await;
        tokio::time::sleep(pause).await;
    }
}

/// One list; whether it was answered.
async fn one_list(shared: &Shared, client: &Client, way: usize, id: u32) -> bool {
    let subject = shared.subject;
    let invoked = shared.now();
    let Ok(listed) = client.json(Request::get(subject.listed()).deadline(ATTEMPT)).await else { return false };
    let returned = shared.now();
    let items = subject.items_of(&listed);
    let Some(revision) = revision_of(&listed) else { return false };
    let listing = Listing { client: id, master: way, invoked, returned, revision, items };
    shared.history.lock().await.listings.push(listing);
    true
}

/// Follows the changes through one way, from break to break, until the last revision was seen.
async fn watch(shared: Arc<Shared>, client: Client, way: usize) {
    let place = &shared.watches[way];
    let mut last = shared.last.subscribe();
    loop {
        let (from, refusals) = {
            let watching = place.lock().await;
            (watching.until, watching.expired.len())
        };
        // One refusal to resume is a finding already; a few more are not worth a longer list.
        if from >= *last.borrow_and_update() || refusals >= REFUSALS_MAX {
            return;
        }
        match client.watch(&shared.subject.watched(), Some(&from.to_string())).await {
            Ok(mut open) => {
                place.lock().await.opened += 1;
                loop {
                    let next = tokio::select! {
                        next = open.next() => next,
                        // Perhaps it has been seen already.
                        _ = last.changed() => break,
                    };
                    match next {
                        Some(Ok(event)) => note(&shared, place, &event).await,
                        Some(Err(error)) => {
                            refused(place, &error).await;
                            break;
                        }
                        None => break,
                    }
                    if place.lock().await.until >= *last.borrow() {
                        return;
                    }
                }
            }
            Err(error) => refused(place, &error).await,
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

async fn note(shared: &Shared, place: &Mutex<Watching>, event: &WatchEvent) {
    let Some(revision) = event.revision() else { return };
    let mut watching = place.lock().await;
    if event.kind != EventKind::Bookmark
        && let Some(key) = name_of(&event.object)
    {
        let value = if event.kind == EventKind::Deleted { None } else { shared.subject.value_of(&event.object) };
        watching.events.push(Event { revision, key, value, received: shared.now() });
    }
    watching.until = watching.until.max(revision);
}

/// A break is no finding, an answer that the watch cannot go on from here is.
async fn refused(place: &Mutex<Watching>, error: &client::Error) {
    if error.is_expired() {
        place.lock().await.expired.push(error.to_string());
    }
}
