//! Tests of the rotation of data keys: Secrets are sealed again without a new revision, and old keys are deleted.

use std::sync::Arc;
use std::time::Duration;

use base::Shutdown;
use identity::{Authority, DataKeys};
use objects::sealing::{self, DATA_KEYS};
use objects::{Key, Object, kind};
use serde_json::json;
use state::{Change, Command, Origin, Precondition, State};
use store::testing::DirectProposer;
use store::{FencedStore, Store};
use tokio::time::Instant;

use crate::{Options, run};

fn key(name: &str) -> Key {
    Key::new("secrets", "d", name)
}

fn secret(name: &str, data: &str) -> Change {
    let value = json!({"apiVersion": "v1", "kind": "Secret", "data": {"k": data},
        "metadata": {"name": name, "namespace": "d", "uid": name}});
    let object = Object::new(kind::by_kind("v1", "Secret").unwrap(), &value).unwrap();
    Change::Put { key: key(name), object: Arc::new(object) }
}

/// The numbers of all data keys.
fn keys(state: &State) -> Vec<String> {
    state.list(&DATA_KEYS.into()).map(|record| record.key.name.to_string()).collect()
}

/// The number of the key with which each Secret of the test is sealed.
fn under(state: &State) -> Vec<Option<u32>> {
    state.list_in(&"secrets".into(), "d").map(|secret| secret.object.sealed().map(|(number, _)| number)).collect()
}

async fn until(store: &Store, what: &str, settled: impl Fn(&State) -> bool) {
    let mut changes = store.changes();
    let waiting = async {
        while !settled(&store.current()) {
            changes.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(3600), waiting).await.unwrap_or_else(|_| panic!("not in time: {what}"));
}

#[tokio::test(start_paused = true)]
async fn secrets_are_encrypted_with_the_newest_key_and_old_keys_are_deleted() {
    let data_keys: Arc<DataKeys> = Arc::new(Authority::generate("test").unwrap().data_keys().unwrap());
    let (store, direct) = DirectProposer::start_with(State::sealed_by(data_keys.clone()));
    // Unsealed, as an older release stored them.
    direct.write(vec![secret("a", "YQ=="), secret("b", "Yg==")]);
    let compacting = Arc::clone(&direct);
    let compact: crate::Compact = Arc::new(move |until| {
        compacting.apply(&Command::Compact { until });
        Box::pin(async { Ok(()) })
    });
    let mut options = Options::new("PEM", super::seal(), compact);
    options.data_keys = Some(data_keys);
    options.history.events_max = 0;
    let (fenced, shutdown) = (FencedStore::new(store.clone(), direct.lead(1)), Shutdown::new());
    let running =
        tokio::spawn(run(fenced, super::registry(&store), Arc::clone(&direct.liveness), options, shutdown.stopping()));

    until(&store, "they are sealed", |state| under(state) == [Some(1), Some(1)]).await;
    let state = store.current();
    let read = |state: &State, name: &str| state.get(&key(name)).unwrap().to_value().unwrap();
    assert_eq!((read(&state, "a")["data"]["k"].as_str(), state.get(&key("a")).unwrap().revision.0), (Some("YQ=="), 1));

    let write = |change: Change| {
        store.transact(Origin::Client("t".into()), vec![], vec![change], Instant::now() + store::DEADLINE)
    };
    write(secret("c", "Yw==")).await.unwrap();
    let record = Arc::clone(store.current().get(&sealing::record_key(1)).unwrap());
    let given_up = Arc::new(sealing::given_up(&record.object, base::clock::now()).unwrap());
    direct.write(vec![Change::Put { key: record.key.clone(), object: given_up }]);
    // A write waits while there is no key.
    write(secret("d", "ZA==")).await.unwrap();
    until(&store, "another key seals them all", |state| under(state) == [Some(2); 4]).await;
    until(&store, "the old key is dropped", |state| keys(state) == ["2"]).await;
    assert_eq!(read(&store.current(), "d")["data"]["k"], "ZA==");
    assert_eq!(read(&store.current(), "a")["metadata"]["resourceVersion"], "1");
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test]
async fn a_secret_is_never_stored_with_a_deleted_key() {
    let data_keys = Arc::new(Authority::generate("test").unwrap().data_keys().unwrap());
    let (store, direct) = DirectProposer::start_with(State::sealed_by(data_keys.clone()));
    let put = |number: u32| {
        let record = data_keys.make(number, base::clock::now()).unwrap();
        Change::Put { key: sealing::record_key(number), object: Arc::new(record) }
    };
    direct.write(vec![put(1)]);
    let replaced = put(2);
    // The key is replaced after the Secret was sealed, and before it is committed.
    direct.before_next_proposal(move |direct| {
        drop(direct.write(vec![replaced, Change::Delete { key: sealing::record_key(1) }]))
    });
    let deadline = Instant::now() + store::DEADLINE;
    let absent = vec![Precondition::Absent(key("a"))];
    store.transact(Origin::Client("t".into()), absent, vec![secret("a", "YQ==")], deadline).await.unwrap();
    assert_eq!(under(&store.current()), [Some(2)]);
}
