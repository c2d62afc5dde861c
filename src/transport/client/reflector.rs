//! A reflector, as client-go's: a local copy of a list of objects, listed once and then kept up to date by a watch that
//! resumes on another master when one fails.
//!
//! The copy goes back only when the whole cluster has ([`RevisionFloor`]): answers of a stale master are refused, and
//! while no master is reachable the last state stays. Its reader decides whether to act on it
//! ([`Reflector::last_contact`]).

use crate::client::Client;
use crate::{Error, EventKind, RevisionFloor, Rollback, WatchEvent};
use base::shutdown::TriggerOnDrop;
use base::{Backoff, Stopping};
use identity::Epoch;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause after a failure grows from the first to the second: soon enough for a change of leader,
/// slow enough not to burden a cluster in trouble.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(3));

/// A watch that lasted this long worked, even if it brought nothing.
const WATCH_LIFE_GOOD: Duration = Duration::from_secs(5);

/// What a reflector lists and watches.
#[derive(Debug, Clone)]
pub struct ListWatch {
    /// The path of a collection with its selectors, as in `/api/v1/pods?fieldSelector=…`.
    pub path: String,
    /// The shared floor.
    pub floor: RevisionFloor,
}

/// Objects by `namespace/name`, or by `name` alone where there is no namespace.
pub type Objects<T> = BTreeMap<String, Arc<T>>;

/// The objects of a reflector at one moment.
#[derive(Debug)]
pub struct Snapshot<T> {
    /// The revision up to which it is complete.
    pub revision: u64,
    /// The epoch of the cluster that it is from.
    pub epoch: Epoch,
    /// The last rollback of the cluster before it was listed.
    pub rollback: Option<Rollback>,
    /// Whether it was ever listed; before that it is empty and means nothing.
    pub synced: bool,
    /// The objects.
    pub objects: Arc<Objects<T>>,
}

/// A reflector. Clones share its objects; when the last is dropped, its watch ends.
#[derive(Debug)]
pub struct Reflector<T> {
    cache: Arc<Cache<T>>,
    end: Arc<TriggerOnDrop>,
}

#[derive(Debug)]
struct Cache<T> {
    state: RwLock<State<T>>,
    version: watch::Sender<u64>,
}

#[derive(Debug)]
struct State<T> {
    revision: u64,
    epoch: Epoch,
    rollback: Option<Rollback>,
    synced: bool,
    objects: Arc<Objects<T>>,
    /// How often `objects` has changed.
    changes: u64,
    last_contact: Option<Instant>,
    last_error: Option<String>,
}

/// A reflector's reaction to an event that it cannot decode.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Undecodable {
    /// The object's last good state stays.
    Skip,
    /// It lists again, because later events may build on this one.
    Relist,
}

/// The phase of a reflector.
#[derive(Clone, Copy)]
enum Phase {
    /// Nothing can be resumed: list.
    Listing,
    /// Complete up to this revision: watch from it.
    Watching(u64),
}

impl<T> Clone for Reflector<T> {
    fn clone(&self) -> Self {
        Self { cache: self.cache.clone(), end: self.end.clone() }
    }
}

impl<T: Send + Sync + 'static> Reflector<T> {
    /// Starts to list and watch `source`, until `stopping`. `decode` converts an object into what the reflector keeps;
    /// an object that it refuses is reported in the log, and its last good state stays.
    pub fn start<E: Display>(
        client: Client,
        source: ListWatch,
        stopping: &Stopping,
        decode: impl Fn(Value) -> Result<T, E> + Send + Sync + 'static,
    ) -> Self {
        let decode = move |object: Value, _: Option<&T>| decode(object).map_err(|error| error.to_string());
        Self::spawn(client, source, stopping, decode, Undecodable::Skip)
    }

    /// As [`Self::start`], for a watch whose events may only describe the difference from an object's last state.
    /// `decode` gets that state with each event, and the reflector lists again if it refuses one.
    pub fn start_incremental(
        client: Client,
        source: ListWatch,
        stopping: &Stopping,
        decode: impl Fn(Value, Option<&T>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        Self::spawn(client, source, stopping, decode, Undecodable::Relist)
    }

    fn spawn(
        client: Client,
        source: ListWatch,
        stopping: &Stopping,
        decode: impl Fn(Value, Option<&T>) -> Result<T, String> + Send + Sync + 'static,
        undecodable: Undecodable,
    ) -> Self {
        let end = stopping.child().trigger_on_drop();
        let cache = Arc::new(Cache {
            state: RwLock::new(State {
                revision: 0,
                epoch: Epoch::default(),
                rollback: None,
                synced: false,
                objects: Arc::default(),
                changes: 0,
                last_contact: None,
                last_error: None,
            }),
            version: watch::Sender::new(0),
        });
        let worker = Worker { client, source, cache: cache.clone(), decode, undecodable };
        let stopped = end.stopping();
        base::task::spawn(format!("reflector {}", worker.source.path), async move {
            stopped.unless(worker.run()).await;
        });
        Self { cache, end: Arc::new(end) }
    }

    /// The objects now. Cheap; a snapshot does not change.
    pub fn snapshot(&self) -> Snapshot<T> {
        let state = self.cache.read();
        Snapshot {
            revision: state.revision,
            epoch: state.epoch.clone(),
            rollback: state.rollback,
            synced: state.synced,
            objects: state.objects.clone(),
        }
    }

    /// One object, by `namespace/name` or `name`.
    pub fn get(&self, key: &str) -> Option<Arc<T>> {
        self.cache.read().objects.get(key).cloned()
    }

    /// Wakes after every change; many changes may wake once.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.cache.version.subscribe()
    }

    /// Waits until the first list has arrived; false when the reflector ended before.
    pub async fn synced(&self) -> bool {
        let mut changes = self.subscribe();
        while !self.cache.read().synced {
            if self.end.stopping().unless(changes.changed()).await.is_none() {
                return false;
            }
        }
        true
    }

    /// When a master last answered or sent an event.
    pub fn last_contact(&self) -> Option<Instant> {
        self.cache.read().last_contact
    }

    /// What went wrong last, until something goes well again.
    pub fn last_error(&self) -> Option<String> {
        self.cache.read().last_error.clone()
    }
}

struct Worker<T, D> {
    client: Client,
    source: ListWatch,
    cache: Arc<Cache<T>>,
    decode: D,
    undecodable: Undecodable,
}

impl<T, D> Worker<T, D>
where
    T: Send + Sync + 'static,
    D: Fn(Value, Option<&T>) -> Result<T, String> + Send + Sync,
{
    async fn run(self) {
        let floor = &self.source.floor;
        loop {
            let generation = floor.generation();
            tokio::select! {
                biased;
                () = floor.outdated(generation) => {}
                () = self.follow(generation) => {}
            }
        }
    }

    /// Lists and watches, until it is dropped at the end of `generation`.
    async fn follow(&self, generation: u64) {
        let mut phase = Phase::Listing;
        let mut pause = Backoff::doubling(PAUSE.0, PAUSE.1);
        loop {
            let started = Instant::now();
            let outcome = match phase {
                Phase::Listing => self.list(generation).await.map(|listed| phase = listed),
                Phase::Watching(from) => {
                    let mut reached = from;
                    let outcome = self.watch(generation, &mut reached).await;
                    self.cache.wake_readers();
                    phase = match &outcome {
                        Ok(next) => *next,
                        Err(Error::Stale { .. }) => Phase::Listing,
                        Err(error) if error.is_expired() || error.is_too_large_revision() => Phase::Listing,
                        Err(_) => Phase::Watching(reached),
                    };
                    let lasted = started.elapsed();
                    let delay = self.client.rewatch_delay();
                    if matches!(outcome, Err(Error::WatchBroken(_))) && !delay.is_zero() {
                        tokio::time::sleep(delay).await;
                    }
                    // A server that ends every watch at once must not be asked without pause.
                    if reached > from || lasted > WATCH_LIFE_GOOD {
                        pause.reset();
                    } else {
                        pause.wait().await;
                    }
                    outcome.map(drop)
                }
            };
            if let Err(error) = outcome {
                tracing::debug!(path = %self.source.path, %error, "list or watch failed, retrying");
                self.cache.write().last_error = Some(error.to_string());
                if matches!(phase, Phase::Listing) {
                    pause.wait().await;
                }
            }
        }
    }

    async fn list(&self, generation: u64) -> Result<Phase, Error> {
        let floor = &self.source.floor;
        // Read before the request: other reflectors may see newer revisions while it is under way.
        let seen = floor.seen();
        let pages = self.client.pages(&self.source.path).await?;
        let revision = pages.revision()?;
        if revision < seen.revision {
            let separator = if self.source.path.contains('?') { '&' } else { '?' };
            let path = format!("{}{separator}limit=1", self.source.path);
            floor.behind(&self.client, generation, &path, pages.master(), (revision, seen.revision)).await?;
            return Ok(Phase::Listing);
        }
        floor.verify(&self.client).await?;
        let before = self.cache.read().objects.clone();
        let mut objects = Objects::new();
        pages.for_each(|item| {
            let key = key_of(&item).ok_or_else(|| pages.unusable("an object has no name"))?;
            match (self.decode)(item, None) {
                Ok(object) => {
                    objects.insert(key, Arc::new(object));
                }
                Err(reason) => {
                    tracing::warn!(path = %self.source.path, key, reason, "failed to decode object, keeping last state");
                    if let Some(last) = before.get(&key) {
                        objects.insert(key, last.clone());
                    }
                }
            }
            Ok(())
        })?;
        if !floor.raise(generation, revision) {
            return Ok(Phase::Listing);
        }
        self.cache.change(|state| {
            state.revision = revision;
            state.epoch = pages.epoch();
            state.rollback = seen.rollback;
            state.synced = true;
            state.objects = Arc::new(objects);
        });
        self.cache.wake_readers();
        Ok(Phase::Watching(revision))
    }

    /// Follows the changes after `reached` and moves it along. Returns how to go on.
    async fn watch(&self, generation: u64, reached: &mut u64) -> Result<Phase, Error> {
        let mut watch = self.client.watch(&self.source.path, Some(&reached.to_string())).await?;
        // Only now: the call may have waited for masters that came back with another history.
        self.source.floor.verify(&self.client).await?;
        {
            let mut state = self.cache.write();
            state.last_contact = Some(Instant::now());
            state.last_error = None;
        }
        while let Some(event) = watch.next().await {
            let event = event?;
            let revision = event.revision().unwrap_or(*reached);
            if revision < *reached {
                // Going on would lose changes or bring back what is gone.
                let error = Error::Stale { found: revision, floor: *reached };
                self.client.endpoints().failed(watch.master(), &error.to_string());
                return Err(error);
            }
            if !self.source.floor.raise(generation, revision) {
                break;
            }
            if !self.apply(event, revision) {
                return Ok(Phase::Listing);
            }
            *reached = revision;
            // After each snapshot that a reader takes, the next change copies the map of all objects.
            if !watch.has_next() {
                self.cache.wake_readers();
            }
        }
        Ok(Phase::Watching(*reached))
    }

    /// Applies an event to the cache. Returns whether the watch can go on.
    fn apply(&self, event: WatchEvent, revision: u64) -> bool {
        let Some(key) = key_of(&event.object).filter(|_| event.kind != EventKind::Bookmark) else {
            let mut state = self.cache.write();
            state.revision = revision;
            state.last_contact = Some(Instant::now());
            return true;
        };
        if event.kind == EventKind::Deleted {
            self.cache.change(|state| {
                state.revision = revision;
                Arc::make_mut(&mut state.objects).remove(&key);
            });
            return true;
        }
        let last = self.cache.read().objects.get(&key).cloned();
        match (self.decode)(event.object, last.as_deref()) {
            Ok(object) => self.cache.change(|state| {
                state.revision = revision;
                Arc::make_mut(&mut state.objects).insert(key, Arc::new(object));
            }),
            Err(reason) if self.undecodable == Undecodable::Relist => {
                tracing::warn!(path = %self.source.path, key, reason, "failed to apply watch event, relisting");
                return false;
            }
            Err(reason) => {
                tracing::warn!(path = %self.source.path, key, reason, "failed to decode object, keeping last state");
                self.cache.write().revision = revision;
            }
        }
        true
    }
}

impl<T> Cache<T> {
    fn read(&self) -> std::sync::RwLockReadGuard<'_, State<T>> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, State<T>> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the objects. Subscribers learn of it by [`Self::wake_readers`].
    fn change(&self, change: impl FnOnce(&mut State<T>)) {
        let mut state = self.write();
        change(&mut state);
        state.last_contact = Some(Instant::now());
        state.changes += 1;
    }

    /// Wakes the subscribers if the objects have changed since they were last woken.
    fn wake_readers(&self) {
        let changes = self.read().changes;
        self.version.send_if_modified(|version| std::mem::replace(version, changes) != changes);
    }
}

fn key_of(object: &Value) -> Option<String> {
    let name = object["metadata"]["name"].as_str()?;
    Some(match object["metadata"]["namespace"].as_str() {
        Some(namespace) if !namespace.is_empty() => format!("{namespace}/{name}"),
        _ => name.to_owned(),
    })
}
