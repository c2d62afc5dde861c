//! The work loop of a controller: watches add keys to its queue, a few keys are reconciled at a time, failed ones are
//! retried with back-off.
//!
//! Bursts are merged; single changes are not delayed. Changed keys overtake the first pass over all keys
//! (`first_pass.rs`), and a controller yields its thread every millisecond. After an expensive sync, a workload pauses
//! for four times that sync's CPU time.

use std::any::Any;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Ending, Shutdown, task};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use objects::{Key, Resource};
use state::{Event, Revision, State, Stored};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::extensions::custom_resources::crds;
use crate::framework::backlog::{Activity, Reporter};
use crate::framework::first_pass::{FirstPass, Ticket, newest_first};
use crate::framework::queue::Queue;
use crate::framework::reads;
use crate::framework::watches::Watches;
use crate::{Context, Error};

/// The default of [`Controller::concurrency`].
const CONCURRENCY: usize = 4;
/// The CPU time after which a controller yields its thread, and from which a sync counts as expensive.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The pause after an expensive sync, as a multiple of its CPU time, and at most. See [`Controller::is_paced`].
const PAUSE: (u32, Duration) = (4, Duration::from_secs(1));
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
    /// After this short time, to write what was put off. Until then the key counts as backlog.
    Soon(Duration),
    /// As `After`, for an owner whose pods were refused: a change of a quota or a service account queues it earlier.
    Refused(Duration),
}

/// A controller: reconciles objects, each named by a key.
pub(crate) trait Controller: Send + Sync + 'static {
    /// Its name in logs.
    fn name(&self) -> &'static str;

    /// The resources that it watches.
    fn resources(&self) -> Vec<Resource>;

    /// Resources to watch besides, each from a revision on, as the state defines them; asked for again after every
    /// change of a CustomResourceDefinition, which the controller must watch.
    fn dynamic_resources(&self, _: &State) -> Vec<(Resource, Revision)> {
        Vec::new()
    }

    /// The keys to reconcile at the start, and after a watch has lost its place in history. By default those of all objects
    /// of the first resource. May scan the state, and runs on a blocking thread if that is large.
    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.resources().first().map(|resource| keys_of(state.list(resource))).unwrap_or_default()
    }

    /// The keys to reconcile after a change of a watched object. Unnecessary ones do no harm.
    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key>;

    /// How many keys are reconciled at the same time. Their writes share log entries.
    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    /// Whether a key pauses after an expensive sync, so that a burst of events for an object with thousands of pods is
    /// merged into few syncs.
    fn is_paced(&self) -> bool {
        false
    }

    /// Whether its first pass waits for [turns](super::first_pass). One whose first pass starts the timers that
    /// replace the pods of a dead node must not.
    fn takes_turns(&self) -> bool {
        true
    }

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
pub(crate) async fn supervise(
    controller: Arc<dyn Controller>,
    context: Context,
    reporter: Reporter,
    first_pass: Arc<FirstPass>,
    tenure: Shutdown,
) {
    let mut backoff = Backoff::doubling(RESTART.0, RESTART.1);
    loop {
        let (stopping, name) = (tenure.stopping(), controller.name());
        let (running, context, reporter) = (Arc::clone(&controller), context.clone(), reporter.clone());
        let first_pass = Arc::clone(&first_pass);
        let task = task::spawn(name, async move {
            stopping.unless(run(running, context, reporter, &first_pass)).await;
        });
        match task.join().await {
            // It returns only when the tenure is over.
            Ending::Finished | Ending::Aborted => break,
            Ending::Failed(_) | Ending::Panicked(_) => backoff.wait().await,
        }
    }
    tenure.trigger();
}

async fn run(controller: Arc<dyn Controller>, context: Context, reporter: Reporter, first_pass: &FirstPass) {
    let mut backoff = Backoff::doubling(RESTART.0, RESTART.1);
    let mut started = Instant::now();
    while list_and_watch(&controller, &context, &reporter, first_pass).await == Ended::WatchLost {
        reporter.report(Activity::Working);
        if started.elapsed() > RESTART.1 {
            backoff = Backoff::doubling(RESTART.0, RESTART.1);
        }
        backoff.wait().await;
        started = Instant::now();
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
async fn list_and_watch(
    controller: &Arc<dyn Controller>,
    context: &Context,
    reporter: &Reporter,
    first_pass: &FirstPass,
) -> Ended {
    let state = context.store.current();
    let mut watches = Watches::default();
    let dynamic = controller.dynamic_resources(&state).into_iter().map(|(resource, _)| resource);
    for resource in controller.resources().into_iter().chain(dynamic) {
        watches.add(&context.store, resource, state.revision());
    }
    let first_pass = controller.takes_turns().then_some(first_pass);
    let (turn, early_events) = match first_pass {
        None => (None, None),
        Some(first_pass) => tokio::select! {
            biased;
            turn = first_pass.turn() => (Some(turn), None),
            events = watches.next() => match events {
                Ok(events) => (Some(first_pass.urgent_turn().await), Some(events)),
                Err(_) => return Ended::WatchLost,
            },
        },
    };
    let listing = Arc::clone(controller);
    let queue = reads::scan(state, move |state| initial_queue(&*listing, state)).await;
    drop(turn);
    let ticket = Ticket::new(first_pass);
    let running = FuturesUnordered::new();
    let clock_corrections = context.real_time().corrections();
    let mut worker =
        Worker { controller: &**controller, context, watches, clock_corrections, queue, ticket, running, batches: 0 };
    if let Some(events) = early_events
        && let ControlFlow::Break(ended) = worker.queue_events(Ok(events))
    {
        return ended;
    }
    let mut spent = Duration::ZERO;
    loop {
        let (flow, busy) = timed(worker.step(reporter)).await;
        if let ControlFlow::Break(ended) = flow {
            return ended;
        }
        // Syncs that write nothing never wait, and would keep the thread for a whole initial listing.
        spent += busy;
        if spent >= TIME_SLICE {
            spent = Duration::ZERO;
            worker.ticket.end_turn();
            tokio::task::yield_now().await;
        }
    }
}

fn initial_queue(controller: &dyn Controller, state: &State) -> Queue {
    let keys = controller.all_keys(state);
    Queue::with_initial(if controller.takes_turns() { newest_first(keys, state) } else { keys })
}

/// The state of a running controller.
struct Worker<'a> {
    controller: &'a dyn Controller,
    context: &'a Context,
    watches: Watches,
    clock_corrections: watch::Receiver<()>,
    queue: Queue,
    ticket: Ticket<'a>,
    /// Each sync ends with its CPU time.
    running: FuturesUnordered<BoxFuture<'a, ((Key, Outcome), Duration)>>,
    /// Batches of events that were read since the running syncs were last polled.
    batches: usize,
}

impl Worker<'_> {
    /// Starts at most one sync, and handles the next events or the next outcome.
    async fn step(&mut self, reporter: &Reporter) -> ControlFlow<Ended> {
        // Events that never pause must not starve the syncs. The watches get one round first, so that a lost one is noticed.
        if self.batches > self.watches.positions().len() {
            self.batches = 0;
            while let Some(((key, outcome), busy)) = self.running.next().now_or_never().flatten() {
                self.finish(key, outcome, busy)?;
            }
        }
        self.queue.advance(Instant::now());
        let has_capacity = self.running.len() < self.controller.concurrency();
        let wants_turn = has_capacity && self.queue.has_initial();
        if !wants_turn {
            self.ticket.withdraw();
        }
        let lacks_turn = wants_turn && self.ticket.lacks_turn();
        // Without a turn, keys of the first pass get only their share between changed keys.
        let may_start = has_capacity && (!lacks_turn || self.queue.has_ready());
        let next = if may_start { self.queue.take() } else { None };
        let has_started = next.is_some();
        if let Some(key) = next {
            self.running.push(timed(sync(self.controller, key)).boxed());
        }
        let waiting = self.queue.is_idle().then(|| Activity::Waiting(self.watches.positions().to_vec()));
        reporter.report(waiting.unwrap_or(Activity::Working));
        let due = self.queue.next_due();
        let timer = async move {
            match due {
                _ if has_started => {}
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            // Polled first: a granted turn that is not polled blocks the other controllers.
            () = self.ticket.wait(), if lacks_turn => ControlFlow::Continue(()),
            // Events before syncs: the more of them are read before a sync, the fewer syncs they cause.
            events = self.watches.next() => self.queue_events(events),
            Some(((key, outcome), busy)) = self.running.next() => self.finish(key, outcome, busy),
            () = timer => ControlFlow::Continue(()),
            Ok(()) = self.clock_corrections.changed() => {
                // Delays that were computed by the wrong clock end at once.
                self.queue.advance(Instant::now() + DELAY_MAX);
                ControlFlow::Continue(())
            }
        }
    }

    fn queue_events(&mut self, events: Result<Vec<Arc<Event>>, store::Error>) -> ControlFlow<Ended> {
        let events = match events {
            Ok(events) => events,
            Err(error) => {
                tracing::info!(controller = self.controller.name(), %error, "watch lost, listing all objects again");
                return ControlFlow::Break(Ended::WatchLost);
            }
        };
        self.batches += 1;
        let state = self.context.store.current();
        if events.first().is_some_and(|event| event.key().resource == crds()) {
            for (resource, since) in self.controller.dynamic_resources(&state) {
                self.watches.add(&self.context.store, resource, since);
            }
        }
        for event in events {
            self.controller.keys_for_event(&event, &state).into_iter().for_each(|key| self.queue.add(key));
        }
        ControlFlow::Continue(())
    }

    fn finish(&mut self, key: Key, outcome: Outcome, busy: Duration) -> ControlFlow<Ended> {
        let name = self.controller.name();
        match &outcome {
            Outcome::Failed(error) => record_rejection(name, self.context, &key, error),
            Outcome::Synced(next) if *next != Requeue::Now && busy >= TIME_SLICE && self.controller.is_paced() => {
                self.queue.pause(key.clone(), Instant::now(), (busy * PAUSE.0).min(PAUSE.1));
            }
            Outcome::Synced(_) | Outcome::Panicked(_) => {}
        }
        requeue(name, &mut self.queue, key, outcome).map_break(|()| Ended::TenureOver)
    }
}

/// Runs a future, and returns the time spent in polling it as well.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let (mut future, mut busy) = (pin!(future), Duration::ZERO);
    std::future::poll_fn(|context| {
        let start = Instant::now();
        let poll = future.as_mut().poll(context);
        busy += start.elapsed();
        poll.map(|output| (output, busy))
    })
    .await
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
        Outcome::Synced(Requeue::Soon(delay)) => {
            queue.done(key.clone());
            queue.add_soon(key, now + delay);
        }
        Outcome::Synced(Requeue::After(delay) | Requeue::Refused(delay)) => {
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
            if matches!(error, Error::Invalid(_)) { queue.refused(key, now) } else { queue.failed(key, now) }
        }
        // A panic over one object must not keep the controller from all others.
        Outcome::Panicked(message) => {
            tracing::error!(controller = name, object = %key, panic = message, "sync panicked, retrying");
            queue.failed(key, now);
        }
    }
    ControlFlow::Continue(())
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&'static str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "non-string panic payload".into())
}
