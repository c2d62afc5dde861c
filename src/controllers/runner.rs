//! The work loop of a controller: watches add keys to its queue, a few keys are reconciled at a time, failed ones are
//! retried with back-off.

use std::any::Any;
use std::collections::HashSet;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Ending, Shutdown, task};
use futures::future::{BoxFuture, select_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use objects::{Key, Resource};
use state::{Event, Revision, State, Stored};
use store::Watch;
use tokio::time::Instant;

use crate::backlog::{Activity, Reporter};
use crate::queue::Queue;
use crate::{Context, Error};

/// Keys of one controller that are reconciled at the same time: their writes then share log entries.
const CONCURRENCY: usize = 4;
/// The longest delay of [`Requeue::After`], so that a wrong clock, or one that is set meanwhile, does no lasting harm.
const DELAY_MAX: Duration = Duration::from_secs(3600);
/// The shortest and the longest delay before a controller restarts after a panic or a lost watch.
const RESTART: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

/// When to reconcile a key again, if none of the watched objects changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requeue {
    /// Not at all.
    Never,
    /// At once: one step of several is done.
    Now,
    /// After this time, for rules about time; after an hour at the latest.
    After(Duration),
}

/// A controller: reconciles objects, each named by a key.
pub(crate) trait Controller: Send + Sync + 'static {
    /// Its name in logs.
    fn name(&self) -> &'static str;

    /// The resources that it watches.
    fn resources(&self) -> Vec<Resource>;

    /// Resources to watch besides, each from a revision on, as the state defines them; asked for again after every
    /// change.
    fn dynamic_resources(&self, _: &State) -> Vec<(Resource, Revision)> {
        Vec::new()
    }

    /// How many keys it reconciles at the same time.
    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    /// The keys to reconcile at the start, and after a watch has lost its place in history. By default those of all objects
    /// of the first resource.
    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.resources().first().map(|resource| keys_of(state.list(resource))).unwrap_or_default()
    }

    /// The keys to reconcile after a change of a watched object. Unnecessary ones do no harm.
    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key>;

    /// Brings the object of a key at least one step nearer to its desired state. It is no error if the object is gone.
    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>>;
}

/// The keys of objects.
pub(crate) fn keys_of<'a>(objects: impl IntoIterator<Item = &'a Arc<Stored>>) -> Vec<Key> {
    objects.into_iter().map(|object| object.key.clone()).collect()
}

/// The object of an event after the change and, unless it was created, before.
pub(crate) fn versions(event: &Event) -> impl Iterator<Item = &Arc<Stored>> {
    [Some(&event.current), event.previous.as_ref()].into_iter().flatten()
}

/// Runs a controller until its tenure is over; after a panic it is restarted with back-off.
pub(crate) async fn supervise(controller: Arc<dyn Controller>, context: Context, reporter: Reporter, tenure: Shutdown) {
    let mut backoff = Backoff::doubling(RESTART.0, RESTART.1);
    loop {
        let (stopping, name) = (tenure.stopping(), controller.name());
        let (running, context, reporter) = (Arc::clone(&controller), context.clone(), reporter.clone());
        let task = task::spawn(name, async move {
            stopping.unless(run(running, context, reporter)).await;
        });
        match task.join().await {
            // It returns only when the tenure is over.
            Ending::Finished | Ending::Aborted => break,
            Ending::Failed(_) | Ending::Panicked(_) => backoff.wait().await,
        }
    }
    tenure.trigger();
}

async fn run(controller: Arc<dyn Controller>, context: Context, reporter: Reporter) {
    let mut backoff = Backoff::doubling(RESTART.0, RESTART.1);
    while list_and_watch(&*controller, &context, &reporter).await == Ended::WatchLost {
        reporter.report(Activity::Working);
        backoff.wait().await;
    }
}

/// Why [`list_and_watch`] returned.
#[derive(Debug, PartialEq, Eq)]
enum Ended {
    /// Events that a watch had not read yet were compacted: all objects have to be listed again.
    WatchLost,
    TenureOver,
}

/// Reconciles all keys, and then those that change.
async fn list_and_watch(controller: &dyn Controller, context: &Context, reporter: &Reporter) -> Ended {
    let store = &context.store;
    let state = store.current();
    let mut watched: HashSet<Resource> = controller.resources().into_iter().collect();
    watched.extend(controller.dynamic_resources(&state).into_iter().map(|(resource, _)| resource));
    // In the order of their watches.
    let mut resources: Vec<Resource> = watched.iter().cloned().collect();
    let mut watches: Vec<Watch> = resources.iter().map(|one| store.watch(one.clone(), state.revision())).collect();
    let mut queue = Queue::default();
    controller.all_keys(&state).into_iter().for_each(|key| queue.add(key));
    drop(state);
    let mut running = FuturesUnordered::new();
    loop {
        queue.advance(Instant::now());
        while running.len() < controller.concurrency()
            && let Some(key) = queue.take()
        {
            running.push(sync(controller, key));
        }
        let positions = || resources.iter().cloned().zip(watches.iter().map(Watch::position)).collect();
        let activity = if queue.is_idle() { Activity::Waiting(positions()) } else { Activity::Working };
        reporter.report(activity);
        let due = queue.next_due();
        let timer = async move {
            match due {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Some((key, outcome)) = running.next(), if !running.is_empty() => {
                if let Outcome::Failed(error) = &outcome {
                    record_rejection(controller.name(), context, &key, error);
                }
                if requeue(controller.name(), &mut queue, key, outcome).is_break() {
                    return Ended::TenureOver;
                }
            }
            events = next_events(&mut watches) => match events {
                Ok(events) => {
                    let state = store.current();
                    for (resource, since) in controller.dynamic_resources(&state) {
                        if watched.insert(resource.clone()) {
                            resources.push(resource.clone());
                            watches.push(store.watch(resource, since));
                        }
                    }
                    for event in events {
                        controller.keys_for_event(&event, &state).into_iter().for_each(|key| queue.add(key));
                    }
                }
                Err(error) => {
                    tracing::info!(controller = controller.name(), %error, "watch lost, listing all objects again");
                    return Ended::WatchLost;
                }
            },
            () = timer => {}
        }
    }
}

enum Outcome {
    Synced(Requeue),
    Failed(Error),
    Panicked(String),
}

async fn sync(controller: &dyn Controller, key: Key) -> (Key, Outcome) {
    let outcome = match AssertUnwindSafe(controller.sync(&key)).catch_unwind().await {
        Ok(Ok(requeue)) => Outcome::Synced(requeue),
        Ok(Err(error)) => Outcome::Failed(error),
        Err(panic) => Outcome::Panicked(panic_message(&*panic)),
    };
    (key, outcome)
}

/// Records an event at the object of a key when its controller fails because an object is invalid or was refused, unless the
/// controller has recorded one itself.
fn record_rejection(name: &'static str, context: &Context, key: &Key, error: &Error) {
    if let (Some(message), Some(object)) = (error.unrecorded(), context.store.current().get(key)) {
        context.record_event(name, object, true, "FailedSync", format!("Error syncing: {message}"));
    }
}

/// Puts a key back into the queue as the outcome demands; breaks when the tenure is over.
fn requeue(name: &str, queue: &mut Queue, key: Key, outcome: Outcome) -> ControlFlow<()> {
    let now = Instant::now();
    match outcome {
        Outcome::Synced(Requeue::Never) => queue.done(key),
        Outcome::Synced(Requeue::Now) => {
            queue.done(key.clone());
            queue.add(key);
        }
        Outcome::Synced(Requeue::After(delay)) => {
            queue.done(key.clone());
            queue.add_at(key, now + delay.min(DELAY_MAX));
        }
        Outcome::Failed(error) if error.is_fenced() => {
            tracing::info!(controller = name, %error, "lost leadership, stopping controller");
            return ControlFlow::Break(());
        }
        Outcome::Failed(error) => {
            if error.is_conflict() {
                tracing::debug!(controller = name, object = %key, %error, "write conflict, retrying");
            } else {
                tracing::warn!(controller = name, object = %key, %error, "sync failed, retrying");
            }
            queue.failed(key, now);
        }
        // A panic over one object must not keep the controller from all others.
        Outcome::Panicked(message) => {
            tracing::error!(controller = name, object = %key, panic = message, "sync panicked, retrying");
            queue.failed(key, now);
        }
    }
    ControlFlow::Continue(())
}

async fn next_events(watches: &mut [Watch]) -> Result<Vec<Arc<Event>>, store::Error> {
    if watches.is_empty() {
        return std::future::pending().await;
    }
    select_all(watches.iter_mut().map(|watch| watch.next().boxed())).await.0
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&'static str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "non-string panic payload".into())
}
