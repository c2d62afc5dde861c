//! Retention: compacts history, and deletes old Kubernetes Events.

use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Ending, Shutdown, task};
use jiff::Timestamp;
use objects::{Key, time};
use registry::Draft;
use serde::Deserialize;
use state::{HistoryLimits, Revision, State, Stored};
use tokio::time::Instant;

use crate::framework::reads;
use crate::{Context, Error, RealTime};

/// The interval of compactions: short compared with the age of history, long compared with the cost.
const COMPACT_EVERY: Duration = Duration::from_secs(5);
/// Most revisions that one log entry compacts. Writes and Raft's heartbeats wait while it is applied.
const COMPACT_REVISIONS: u64 = 4_000;
/// The bytes of history that one log entry compacts, or an eighth of a large history. The journal copies them into rows.
const COMPACT_BYTES: u64 = 4 << 20;
/// The shortest interval between checks of the history's size, while the state changes.
const SIZE_CHECK_EVERY: Duration = Duration::from_millis(20);
/// The interval at which old events are deleted; all events are read for it.
const EVENTS_EVERY: Duration = Duration::from_secs(300);
/// The delay of the first deletion of old events: a new leader has more urgent work.
const EVENTS_DELAY: Duration = Duration::from_secs(30);
/// Events deleted between two pauses.
const BATCH: usize = 200;
/// The longest pause after a batch.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The timeout of a compaction.
const COMPACT_DEADLINE: Duration = Duration::from_secs(10);

/// Runs until the tenure is over; after a panic it is restarted with back-off.
pub(crate) async fn supervise(context: Context, tenure: Shutdown) {
    let mut backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(30));
    loop {
        let (stopping, context) = (tenure.stopping(), context.clone());
        let task = task::spawn("retention", async move {
            stopping.unless(run(&context)).await;
        });
        match task.join().await {
            Ending::Finished | Ending::Aborted => break,
            Ending::Failed(_) | Ending::Panicked(_) => backoff.wait().await,
        }
    }
    tenure.trigger();
}

/// Returns only when the tenure is over.
async fn run(context: &Context) {
    let compactions = async {
        loop {
            if let Err(error) = compact(context).await {
                tracing::debug!(%error, "compaction failed, retrying");
            }
            tokio::select! {
                biased;
                () = tokio::time::sleep(COMPACT_EVERY) => {}
                () = history_exceeds_budget(context) => {}
            }
        }
    };
    let deletions = async {
        tokio::time::sleep(EVENTS_DELAY).await;
        loop {
            match delete_old_events(context).await {
                Err(error) if error.is_fenced() => return,
                Err(error) => tracing::debug!(%error, "failed to delete old events, retrying"),
                Ok(()) => {}
            }
            tokio::time::sleep(EVENTS_EVERY).await;
        }
    };
    tokio::select! {
        () = compactions => {}
        () = deletions => {}
    }
}

/// Waits until the history exceeds its share of memory. Large writes can add hundreds of MiB within one interval.
async fn history_exceeds_budget(context: &Context) {
    let mut changes = context.store.changes();
    loop {
        tokio::time::sleep(SIZE_CHECK_EVERY).await;
        if context.store.current().is_compaction_urgent() || changes.changed().await.is_err() {
            return;
        }
    }
}

/// The newest revision that one log entry may compact, after the history was compacted up to `compacted`.
fn step_end(state: &State, compacted: Revision) -> Revision {
    let (_, bytes) = state.history_size();
    let bytes_max = bytes.saturating_sub(COMPACT_BYTES.max(bytes / 8));
    let by_size = state.compaction_due(0, HistoryLimits { bytes_max, age_ms_max: u64::MAX, events_max: usize::MAX });
    Revision(by_size.unwrap_or(state.revision()).0.clamp(compacted.0 + 1, compacted.0 + COMPACT_REVISIONS))
}

async fn compact(context: &Context) -> Result<(), Error> {
    let state = context.store.current();
    // By the time in the log: the clock of this master may differ from that of an earlier leader.
    let Some(until) = state.compaction_due(state.time_ms(), state.history_limits(context.options.history)) else {
        return Ok(());
    };
    let mut compacted = state.compacted();
    // It would keep the compacted objects in memory.
    drop(state);
    while compacted < until {
        compacted = until.min(step_end(&context.store.current(), compacted));
        let outcome = base::within(COMPACT_DEADLINE, "a compaction", (context.options.compact)(compacted)).await;
        outcome.map_err(|elapsed| store::Error::Unknown(elapsed.to_string()))??;
    }
    Ok(())
}

async fn delete_old_events(context: &Context) -> Result<(), Error> {
    let (ttl, max) = (context.options.event_ttl, context.options.events_max);
    let real_time = context.real_time().clone();
    let find = move |state: &State| old_events(state, &real_time, base::clock::now(), ttl, max);
    let old = reads::scan(context.store.current(), find).await;
    for batch in old.chunks(BATCH) {
        let began = Instant::now();
        match delete(context, batch).await {
            Ok(()) => {}
            // One of them has changed meanwhile: delete the others one by one.
            Err(error) if error.is_conflict() => {
                for one in batch {
                    match delete(context, std::slice::from_ref(one)).await {
                        Err(error) if !error.is_conflict() => return Err(error),
                        _ => {}
                    }
                }
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(pause_after(began.elapsed())).await;
    }
    Ok(())
}

/// The pause after a batch that took this long, so that other writes do not queue behind a long deletion.
fn pause_after(batch: Duration) -> Duration {
    (batch * 2).min(PAUSE_MAX)
}

async fn delete(context: &Context, events: &[Arc<Stored>]) -> Result<(), Error> {
    let mut draft = Draft::new();
    for event in events {
        draft.allow_split();
        draft.forget(event);
    }
    draft.commit(&context.store).await?;
    Ok(())
}

/// The times of an event; its other fields are not decoded.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Times {
    last_timestamp: Option<String>,
    event_time: Option<String>,
    series: Option<Series>,
    metadata: Metadata,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Series {
    last_observed_time: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    creation_timestamp: Option<String>,
}

/// When an event last occurred; one without a time counts as the oldest. That is never before its creation, although the
/// clock of its source may say so.
fn last_seen(event: &Stored, real_time: &RealTime, now: Timestamp) -> Timestamp {
    let times: Times = serde_json::from_slice(&event.object.bytes()).unwrap_or_default();
    let series = times.series.and_then(|series| series.last_observed_time);
    let read = |text: String| time::parse(&text).ok().map(|stamp| real_time.corrected(stamp, now));
    let reported = [series, times.last_timestamp, times.event_time].into_iter().flatten().find_map(read);
    let created = times.metadata.creation_timestamp.and_then(read);
    reported.max(created).unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Events that are older than `ttl`, and the oldest of those beyond `max`.
fn old_events(state: &State, real_time: &RealTime, now: Timestamp, ttl: Duration, max: usize) -> Vec<Arc<Stored>> {
    let start = Key::new("events", "", "");
    let mut all: Vec<(Timestamp, &Arc<Stored>)> =
        state.list_from(start).map(|event| (last_seen(event, real_time, now), event)).collect();
    all.sort_by_key(|(at, event)| (*at, event.revision));
    let surplus = all.len().saturating_sub(max);
    let limit = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX);
    let is_old = |at: Timestamp| now.as_second().saturating_sub(at.as_second()) >= limit;
    let old = all.iter().enumerate().filter(|(index, (at, _))| *index < surplus || is_old(*at));
    old.map(|(_, (_, event))| Arc::clone(event)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, run};
    use objects::{Object, kind};
    use serde_json::{Value, json};
    use state::{Change, Command, Origin, RequestId, Transaction};
    use std::sync::Mutex;
    use store::testing::DirectProposer;
    use store::{FencedStore, Store};
    use tokio::sync::mpsc;
    use tokio::task::JoinHandle;

    /// A proposed compaction, and the revision that the state had then.
    type Proposal = (Revision, Revision);

    /// The controllers of a leader, whose proposed compactions are reported and then applied.
    struct Leader {
        store: Store,
        direct: Arc<DirectProposer>,
        shutdown: Shutdown,
        /// The errors of the next compactions, the last one first.
        failures: Arc<Mutex<Vec<store::Error>>>,
    }

    impl Leader {
        fn new() -> Self {
            let (store, direct) = DirectProposer::start();
            Self { store, direct, shutdown: Shutdown::new(), failures: Arc::default() }
        }

        fn write(&self, age: Duration, value: &Value) {
            let kind = kind::by_kind("v1", value["kind"].as_str().unwrap()).unwrap();
            let object = Arc::new(Object::new(kind, value).unwrap());
            let metadata = |field: &str| value["metadata"][field].as_str().unwrap_or_default();
            let key = Key::new(kind.resource(), metadata("namespace"), metadata("name"));
            let transaction = Transaction {
                id: RequestId(base::random::below(usize::MAX) as u128),
                origin: Origin::Client("t".into()),
                at_ms: (base::clock::millis() as u64) - age.as_millis() as u64,
                preconditions: vec![],
                changes: vec![Change::Put { key, object }],
            };
            assert!(self.direct.apply(&Command::Transact(vec![transaction])).answers[0].is_ok());
        }

        fn config_map(&self, name: &str, age: Duration) {
            let metadata = json!({"name": name, "namespace": "d", "uid": name});
            self.write(age, &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
        }

        fn start(&self, change: impl FnOnce(&mut Options)) -> (JoinHandle<()>, mpsc::UnboundedReceiver<Proposal>) {
            let (sender, proposals) = mpsc::unbounded_channel();
            let (direct, failures) = (Arc::clone(&self.direct), Arc::clone(&self.failures));
            let compact: crate::Compact = Arc::new(move |until| {
                let _ = sender.send((until, direct.replica.current().revision()));
                let failure = failures.lock().unwrap().pop();
                if failure.is_none() {
                    direct.apply(&Command::Compact { until });
                }
                Box::pin(async { failure.map_or(Ok(()), Err) })
            });
            let mut options = Options::new("PEM", crate::tests::seal(), compact);
            change(&mut options);
            let fenced = FencedStore::new(self.store.clone(), self.direct.lead(1));
            let liveness = Arc::clone(&self.direct.liveness);
            (
                tokio::spawn(run(
                    fenced,
                    crate::tests::registry(&self.store),
                    liveness,
                    options,
                    self.shutdown.stopping(),
                )),
                proposals,
            )
        }

        /// Waits for many intervals, on a paused clock.
        async fn rest(&self) {
            tokio::time::sleep(COMPACT_EVERY * 20).await;
        }
    }

    /// The next proposal. Without a timeout the paused clock would advance for ever if there is none.
    async fn next(proposals: &mut mpsc::UnboundedReceiver<Proposal>) -> Proposal {
        let next = tokio::time::timeout(COMPACT_EVERY * 20, proposals.recv()).await;
        next.expect("a compaction is due").expect("the controllers run")
    }

    #[tokio::test(start_paused = true)]
    async fn history_is_compacted_once_it_is_old_enough() {
        let leader = Leader::new();
        let minutes = |number: u64| Duration::from_secs(60 * number);
        for (name, age) in [("a", minutes(7)), ("b", minutes(6)), ("c", minutes(4)), ("d", minutes(0))] {
            leader.config_map(name, age);
        }
        let (running, mut proposals) = leader.start(|_| {});
        assert_eq!(next(&mut proposals).await.0, Revision(2), "what is older than five minutes");
        leader.rest().await;
        assert!(proposals.try_recv().is_err(), "nothing more is old enough");
        assert_eq!(leader.store.current().compacted(), Revision(2));
        leader.shutdown.trigger();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn history_beyond_the_memory_budget_is_compacted_at_once_in_small_steps() {
        use objects::records::memory::{self, ClusterMemory, Retention};

        let leader = Leader::new();
        let retention = Retention { history_bytes: 4 << 20, ..Retention::default() };
        let budget = ClusterMemory { retention, ..ClusterMemory::default() };
        let object = Arc::new(memory::record(&budget, "u", Timestamp::UNIX_EPOCH).unwrap());
        leader.direct.write(vec![Change::Put { key: memory::record_key(), object }]);
        let (running, mut proposals) = leader.start(|options| options.history.age_ms_max = u64::MAX);
        tokio::time::sleep(COMPACT_EVERY / 10).await;
        for digit in 0..10 {
            let metadata = json!({"name": "large", "namespace": "default", "uid": "large"});
            let data = json!({"key": digit.to_string().repeat(1_000_000)});
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
            leader.write(Duration::ZERO, &value);
        }
        tokio::time::sleep(COMPACT_EVERY / 10).await;
        assert!(leader.store.current().history_size().1 <= 3 << 20);
        assert_eq!(std::iter::from_fn(|| proposals.try_recv().ok()).count(), 2);
        leader.shutdown.trigger();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn long_history_is_compacted_in_several_entries_without_a_pause() {
        let leader = Leader::new();
        (0..=COMPACT_REVISIONS)
            .for_each(|number| leader.config_map(&format!("old-{number}"), Duration::from_secs(600)));
        leader.config_map("new", Duration::ZERO);
        let (running, mut proposals) = leader.start(|_| {});
        assert_eq!(next(&mut proposals).await.0, Revision(COMPACT_REVISIONS));
        assert_eq!(proposals.try_recv().unwrap().0, Revision(COMPACT_REVISIONS + 1));
        leader.shutdown.trigger();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn history_is_compacted_once_it_is_too_long_and_only_by_the_leader() {
        let leader = Leader::new();
        for name in ["a", "b", "c", "d"] {
            leader.config_map(name, Duration::ZERO);
        }
        // Two failures in a row: each interval has a new attempt.
        *leader.failures.lock().unwrap() = vec![store::Error::Unknown("lost".into()); 2];
        let (running, mut proposals) = leader.start(|options| options.history.events_max = 2);
        let first = next(&mut proposals).await;
        // The first writes of the controllers are history, too.
        leader.rest().await;
        let mut all = vec![first];
        while let Ok(proposal) = proposals.try_recv() {
            all.push(proposal);
        }
        assert!(all.len() >= 3, "{all:?}");
        assert!(all.iter().all(|(until, now)| until.0 + 2 == now.0), "all but the last two: {all:?}");
        let quiet = leader.store.current().revision();
        assert_eq!(leader.store.current().compacted().0 + 2, quiet.0);
        leader.rest().await;
        assert!(proposals.try_recv().is_err(), "two are not too many");
        leader.config_map("e", Duration::ZERO);
        assert_eq!(next(&mut proposals).await, (Revision(quiet.0 - 1), Revision(quiet.0 + 1)));

        leader.direct.lead(2);
        // The attempt to create its service account fails, as the tenure is over.
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "n", "uid": "n"}});
        leader.write(Duration::ZERO, &namespace);
        tokio::time::timeout(COMPACT_EVERY * 20, running).await.expect("it ends by itself").unwrap();
        let end = leader.store.current().compacted();
        leader.config_map("f", Duration::ZERO);
        leader.rest().await;
        assert_eq!(leader.store.current().compacted(), end);
    }

    #[tokio::test(start_paused = true)]
    async fn expired_events_and_the_oldest_beyond_the_count_limit_are_deleted() {
        let leader = Leader::new();
        for (name, age) in [("a", 3700), ("b", 10), ("c", 20), ("d", 30)] {
            let at = base::clock::now() - jiff::SignedDuration::from_secs(age);
            leader.write(
                Duration::ZERO,
                &json!({"apiVersion": "v1", "kind": "Event", "lastTimestamp": time::format(at),
                    "metadata": {"name": name, "namespace": "d", "uid": name}}),
            );
        }
        let (running, _proposals) = leader.start(|options| options.events_max = 2);
        leader.rest().await;
        let state = leader.store.current();
        let left: Vec<&str> = state.list_in(&"events".into(), "d").map(|event| &*event.key.name).collect();
        assert_eq!(left, ["b", "c"]);
        leader.shutdown.trigger();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn expired_events_spanning_several_batches_are_all_deleted() {
        let leader = Leader::new();
        for name in (0..=2 * BATCH).map(|index| format!("e{index}")) {
            let metadata = json!({"name": name, "namespace": "d", "uid": name});
            leader.write(Duration::ZERO, &json!({"apiVersion": "v1", "kind": "Event", "metadata": metadata}));
        }
        let (running, _proposals) = leader.start(|_| {});
        leader.rest().await;
        assert_eq!(leader.store.current().list_in(&"events".into(), "d").count(), 0);
        leader.shutdown.trigger();
        running.await.unwrap();
    }

    #[test]
    fn pause_between_delete_batches_is_twice_the_batch_duration_up_to_a_limit() {
        let pauses = [0, 10, 5_000].map(|millis| pause_after(Duration::from_millis(millis)));
        assert_eq!(pauses, [Duration::ZERO, Duration::from_millis(20), PAUSE_MAX]);
    }

    #[test]
    fn expired_events_and_the_oldest_beyond_the_count_limit_are_selected_for_deletion() {
        let mut state = State::default();
        let kind = kind::by_kind("v1", "Event").unwrap();
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        for (id, (name, age)) in [("a", 10), ("b", 4000), ("c", 20), ("d", 30), ("e", 3600)].into_iter().enumerate() {
            let at = Timestamp::from_second(1_800_000_000 - age).unwrap();
            let value = json!({"apiVersion": "v1", "kind": "Event", "lastTimestamp": time::format(at),
                "metadata": {"name": name, "namespace": "d", "uid": name}});
            let object = Arc::new(Object::new(kind, &value).unwrap());
            let changes = vec![Change::Put { key: Key::new("events", "d", name), object }];
            let origin = Origin::Client("t".into());
            let transaction =
                Transaction { id: RequestId(id as u128), origin, at_ms: 0, preconditions: vec![], changes };
            state.apply(id as u64 + 1, &Command::Transact(vec![transaction])).unwrap();
        }
        let names = |max: usize| -> Vec<String> {
            let old = old_events(&state, &RealTime::default(), now, Duration::from_secs(3600), max);
            old.iter().map(|event| event.key.name.to_string()).collect()
        };
        assert_eq!(names(100), ["b", "e"]);
        assert_eq!(names(2), ["b", "e", "d"]);
    }
}
