//! Tests of the work loop, with a controller that only records its calls.

use std::collections::HashSet;
use std::sync::Mutex;
use std::thread::ThreadId;

use base::Stopping;
use futures::FutureExt;
use objects::Resource;
use registry::events;
use state::Event;

use super::*;
use crate::framework::backlog::Activities;
use crate::framework::first_pass::FirstPass;
use crate::framework::reads::INLINE_MAX;
use crate::framework::runner::{Controller, Requeue, keys_of, supervise};
use crate::{Context, Error};

/// A controller of ConfigMaps. While it lists them, another one is created.
struct Probe {
    direct: Arc<DirectProposer>,
    /// Whether each event causes another one.
    floods: bool,
    listed_on: Mutex<Option<ThreadId>>,
    synced: Mutex<HashSet<Key>>,
}

impl Controller for Probe {
    fn name(&self) -> &'static str {
        "probe"
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["configmaps".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        *self.listed_on.lock().unwrap() = Some(std::thread::current().id());
        self.direct.write(vec![put_config_map("late")]);
        keys_of(state.list(&"configmaps".into()))
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        if self.floods {
            self.direct.write(vec![put_config_map("late")]);
        }
        vec![event.key().clone()]
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.synced.lock().unwrap().insert(key.clone());
        std::future::ready(Ok(Requeue::Never)).boxed()
    }
}

fn put_config_map(name: &str) -> Change {
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"version": base::random::uid()},
        "metadata": {"name": name, "namespace": "d", "uid": name}});
    let object = Arc::new(Object::new(kind::by_kind("v1", "ConfigMap").unwrap(), &value).unwrap());
    Change::Put { key: Key::new("configmaps", "d", name), object }
}

/// Runs a probe until it has synced `count` ConfigMaps and the late one. Returns the thread on which it listed them.
async fn sync_all(count: usize, floods: bool) -> ThreadId {
    let (store, direct) = DirectProposer::start();
    let names: Vec<String> = (0..count).map(|index| format!("c{index}")).collect();
    for batch in names.chunks(100) {
        direct.write(batch.iter().map(|name| put_config_map(name)).collect());
    }
    let fenced = FencedStore::new(store.clone(), direct.lead(1));
    let reporter = Activities::new(fenced.clone()).add("probe");
    let recorder = events::recorder(fenced.clone(), Stopping::never());
    let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
    let first_pass = Arc::new(FirstPass::new(fenced.clone(), None));
    let context = Context { store: fenced, registry: registry(&store), recorder, options: Arc::new(options) };
    let probe = Arc::new(Probe { direct, floods, listed_on: Mutex::default(), synced: Mutex::default() });
    let (controller, tenure) = (Arc::clone(&probe) as Arc<dyn Controller>, Shutdown::new());
    let running = tokio::spawn(supervise(controller, context, reporter, first_pass, tenure.clone()));
    testkit::until_async("a sync of every key", async || probe.synced.lock().unwrap().len() == count + 1).await;
    tenure.trigger();
    running.await.unwrap();
    probe.listed_on.lock().unwrap().expect("a listing")
}

#[tokio::test]
async fn a_large_state_is_listed_on_another_thread_and_no_change_is_lost() {
    assert_eq!(sync_all(3, false).await, std::thread::current().id());
    assert_ne!(sync_all(INLINE_MAX + 1, false).await, std::thread::current().id());
}

#[tokio::test]
async fn events_that_never_pause_do_not_starve_syncs() {
    sync_all(10, true).await;
}
