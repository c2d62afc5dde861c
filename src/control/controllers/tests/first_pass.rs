//! The order of a new leader's work: the scheduler and changed keys go ahead of the first pass, which does not starve.
//!
//! Most tests pause the clock, so that it advances only while all tasks wait.

use std::sync::Mutex;

use base::Stopping;
use futures::FutureExt;
use objects::Resource;
use registry::events;
use state::{Event, Revision};
use tokio::sync::watch;

use super::*;
use crate::framework::backlog::Activities;
use crate::framework::first_pass::{FirstPass, SCHEDULER_WAIT_MAX};
use crate::framework::runner::{Controller, Requeue, keys_of, supervise};
use crate::{Context, Error};

/// The calls of all controllers, in order: `list RESOURCE`, or the name of a synced object.
type Calls = Arc<Mutex<Vec<String>>>;

/// A controller of one resource that only records its calls.
struct Recording {
    resource: &'static str,
    calls: Calls,
    /// How long a sync waits, as for a write.
    sync_time: Duration,
    /// How long a sync keeps its thread.
    busy_time: Duration,
    takes_turns: bool,
}

impl Controller for Recording {
    fn name(&self) -> &'static str {
        self.resource
    }

    fn resources(&self) -> Vec<Resource> {
        vec![self.resource.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.calls.lock().unwrap().push(format!("list {}", self.resource));
        keys_of(state.list(&self.resource.into()))
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        vec![event.key().clone()]
    }

    fn takes_turns(&self) -> bool {
        self.takes_turns
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        async move {
            self.calls.lock().unwrap().push(key.name.to_string());
            std::thread::sleep(self.busy_time);
            if !self.sync_time.is_zero() {
                tokio::time::sleep(self.sync_time).await;
            }
            Ok(Requeue::Never)
        }
        .boxed()
    }
}

/// A leader whose scheduler has handled nothing, until the test says so.
struct Leader {
    direct: Arc<DirectProposer>,
    context: Context,
    scheduler: watch::Sender<Option<Revision>>,
    first_pass: Arc<FirstPass>,
    calls: Calls,
}

impl Leader {
    fn new() -> Self {
        let (store, direct) = DirectProposer::start();
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let recorder = events::recorder(fenced.clone(), Stopping::never());
        let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        let (scheduler, progress) = watch::channel(None);
        let first_pass = Arc::new(FirstPass::new(fenced.clone(), Some(progress)));
        let context = Context { store: fenced, registry: registry(&store), recorder, options: Arc::new(options) };
        Self { direct, context, scheduler, first_pass, calls: Calls::default() }
    }

    fn create(&self, resource: &str, name: &str) {
        let kind = kind::by_resource(&resource.into()).unwrap();
        let value = json!({"metadata": {"name": name, "namespace": "d", "uid": name}});
        let object = Arc::new(Object::new(kind, &value).unwrap());
        self.direct.write(vec![Change::Put { key: Key::new(resource, "d", name), object }]);
    }

    fn controller(&self, resource: &'static str) -> Recording {
        let calls = Arc::clone(&self.calls);
        Recording { resource, calls, sync_time: Duration::ZERO, busy_time: Duration::ZERO, takes_turns: true }
    }

    fn start(&self, resource: &'static str, sync_time: Duration) {
        self.run(Recording { sync_time, ..self.controller(resource) });
    }

    fn run(&self, controller: Recording) {
        let reporter = Activities::new(self.context.store.clone()).add(controller.resource);
        let first_pass = Arc::clone(&self.first_pass);
        tokio::spawn(supervise(Arc::new(controller), self.context.clone(), reporter, first_pass, Shutdown::new()));
    }

    fn finish_scheduling(&self) {
        self.scheduler.send_replace(Some(self.context.store.current().revision()));
    }

    /// The new calls, once no task can go on.
    async fn calls(&self) -> Vec<String> {
        self.calls_within(Duration::from_millis(1)).await
    }

    async fn calls_within(&self, time: Duration) -> Vec<String> {
        tokio::time::sleep(time).await;
        std::mem::take(&mut self.calls.lock().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn first_pass_follows_the_scheduler_and_begins_with_the_newest_objects() {
    let leader = Leader::new();
    for name in ["b", "c", "a"] {
        leader.create("configmaps", name);
    }
    leader.start("configmaps", Duration::ZERO);
    assert_eq!(leader.calls().await, [""; 0]);

    leader.finish_scheduling();
    assert_eq!(leader.calls().await, ["list configmaps", "a", "c", "b"]);
}

#[tokio::test(start_paused = true)]
async fn pod_that_arrives_during_the_first_pass_is_scheduled_before_the_rest_of_it() {
    let leader = Leader::new();
    let sync_time = Duration::from_millis(10);
    for number in 0..12 {
        leader.create("configmaps", &format!("old-{number}"));
    }
    leader.finish_scheduling();
    leader.start("configmaps", sync_time);
    assert_eq!(leader.calls().await, ["list configmaps", "old-11", "old-10", "old-9", "old-8"]);

    leader.create("pods", "new");
    assert_eq!(leader.calls_within(3 * sync_time).await, [""; 0]);
    leader.finish_scheduling();
    assert_eq!(leader.calls_within(3 * sync_time).await.len(), 8);
}

#[tokio::test(start_paused = true)]
async fn changed_object_is_synced_while_the_first_pass_of_all_controllers_waits() {
    let leader = Leader::new();
    leader.create("configmaps", "old-config-map");
    leader.create("services", "old-service");
    let turn_of_another_controller = leader.first_pass.turn().await;
    leader.start("configmaps", Duration::ZERO);
    leader.start("services", Duration::ZERO);
    assert_eq!(leader.calls().await, [""; 0]);

    leader.create("services", "new-service");
    assert_eq!(leader.calls().await, [""; 0], "the scheduler goes first");
    leader.finish_scheduling();
    assert_eq!(leader.calls().await, ["list services", "new-service"]);
    leader.create("services", "newer-service");
    assert_eq!(leader.calls().await, ["newer-service"]);

    leader.finish_scheduling();
    drop(turn_of_another_controller);
    assert_eq!(leader.calls().await, ["list configmaps", "old-service", "old-config-map"]);
}

#[tokio::test(start_paused = true)]
async fn scheduler_that_never_catches_up_leaves_half_of_the_time_to_the_first_pass() {
    let leader = Leader::new();
    for number in 0..400 {
        leader.create("configmaps", &format!("old-{number}"));
    }
    // Four syncs run at a time, so they need ten times the longest wait.
    leader.start("configmaps", SCHEDULER_WAIT_MAX / 10);
    let calls = leader.calls_within(21 * SCHEDULER_WAIT_MAX).await;
    assert_eq!(calls.len(), 1 + 400);
}

#[tokio::test(start_paused = true)]
async fn controller_that_waits_for_its_writes_does_not_keep_the_turn() {
    let leader = Leader::new();
    for number in 0..10 {
        leader.create("configmaps", &format!("slow-{number}"));
    }
    leader.create("services", "quick");
    leader.finish_scheduling();
    leader.start("configmaps", Duration::from_secs(60));
    assert_eq!(leader.calls().await.len(), 1 + 4);

    leader.start("services", Duration::ZERO);
    assert_eq!(leader.calls().await, ["list services", "quick"]);
}

#[tokio::test(start_paused = true)]
async fn controller_without_turns_waits_neither_for_the_scheduler_nor_for_others() {
    let leader = Leader::new();
    for name in ["a", "b"] {
        leader.create("configmaps", name);
    }
    let _turn_of_another_controller = leader.first_pass.turn().await;
    leader.run(Recording { takes_turns: false, ..leader.controller("configmaps") });
    assert_eq!(leader.calls().await, ["list configmaps", "a", "b"]);
}

#[tokio::test]
async fn controller_with_a_long_first_pass_lets_others_have_turns() {
    let leader = Leader::new();
    for number in 0..20 {
        leader.create("configmaps", &format!("slow-{number}"));
    }
    leader.create("services", "quick");
    leader.finish_scheduling();
    leader.run(Recording { busy_time: Duration::from_millis(2), ..leader.controller("configmaps") });
    leader.start("services", Duration::ZERO);
    testkit::until_async("both listings and all syncs", async || leader.calls.lock().unwrap().len() == 2 + 21).await;
    let calls = leader.calls().await;
    assert_eq!(calls.last().unwrap(), "slow-0", "{calls:?}");
}
