//! All controllers of the catalog, stepped in a seeded order, with leaders that fail between any two transactions.

use std::collections::BTreeSet;

use objects::Kind;
use registry::events::Recorder;
use state::{Command, Revision, Stored};

use super::*;
use crate::Context;
use crate::catalog::{self, Dependencies, Start};
use crate::framework::runner::{Controller, Requeue, versions};

/// A controller, with the keys that it has yet to sync and the revision up to which it has read events.
struct Stepped {
    controller: Arc<dyn Controller>,
    due: BTreeSet<Key>,
    position: Revision,
}

pub struct Cluster {
    pub world: World,
    pub dice: Box<dyn FnMut(u64) -> u64>,
    pub restarts: usize,
    all: Vec<Stepped>,
    data_keys: Arc<identity::DataKeys>,
    /// The positions in `all` of the controllers that have seen a large object, and of those that have written one.
    readers: BTreeSet<usize>,
    writers: BTreeSet<usize>,
}

fn is_large(stored: &Arc<Stored>) -> bool {
    stored.object.size() > OBJECT_BYTES_MAX - 8192
}

/// Lets another master take over after this many proposals.
fn depose_after(direct: &DirectProposer, proposals: u64) {
    direct.before_next_proposal(move |direct| {
        if proposals == 0 {
            direct.lead(2);
        } else {
            depose_after(direct, proposals - 1);
        }
    });
}

fn kind_of(value: &Value) -> Arc<Kind> {
    let (api_version, name) = (value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap());
    kind::by_kind(api_version, name).cloned().unwrap_or_else(|| {
        let ((group, version), singular) = (api_version.split_once('/').unwrap(), name.to_lowercase());
        let plural = format!("{singular}{}", if singular.ends_with('s') { "es" } else { "s" });
        Arc::new(Kind::undeclared(group, version, name, &plural, value["metadata"]["namespace"].is_string()))
    })
}

impl Cluster {
    pub async fn start(seed: u64) -> Self {
        let data_keys = Arc::new(AUTHORITY.data_keys().unwrap());
        let (store, direct) = DirectProposer::start_with(State::sealed_by(data_keys.clone()));
        // Without a key, the first controller that writes a Secret would wait for another one.
        let object = Arc::new(data_keys.make(1, base::clock::now()).unwrap());
        direct.write(vec![Change::Put { key: objects::sealing::record_key(1), object }]);
        let (liveness, shutdown, running) = (Arc::clone(&direct.liveness), Shutdown::new(), tokio::spawn(async {}));
        let founder = FencedStore::new(store.clone(), direct.lead(1));
        let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        crate::network::settle(&founder, options, &shutdown.stopping()).await.unwrap();
        let world = World { store, direct, liveness, shutdown, running };
        floating_addresses::raise_level(&world);
        world.create(node("n1"));
        let (all, readers, writers) = Default::default();
        let mut cluster = Self { world, dice: Box::new(dice(seed)), restarts: 0, all, data_keys, readers, writers };
        cluster.elect();
        cluster.settle().await;
        cluster
    }

    /// Starts again with a new state.
    pub async fn restart(&mut self) {
        let Self { world, all, data_keys, .. } = Self::start((self.dice)(1000)).await;
        (self.world, self.all, self.data_keys) = (world, all, data_keys);
        self.restarts += 1;
    }

    /// Starts the controllers of a new leader.
    pub fn elect(&mut self) {
        let World { store, direct, liveness, .. } = &self.world;
        let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        options.data_keys = Some(Arc::clone(&self.data_keys));
        options.signer = Some(AUTHORITY.clone());
        options.master_urls = Arc::new(|| vec!["https://10.0.0.1:6443".to_owned()]);
        options.extension_authentication = [("client-ca-file".to_owned(), "USERS".to_owned())].into();
        (options.node_grace, options.orphan_grace) = (Duration::from_secs(3600), Duration::ZERO);
        let context = Context {
            store: FencedStore::new(store.clone(), direct.lead(1)),
            registry: registry(store),
            recorder: Recorder::to_channel(1).0,
            options: Arc::new(options),
        };
        let (dependencies, state) = (Dependencies::new(context, Arc::clone(liveness)), store.current());
        let all = [Start::AtOnce, Start::AfterIndexes].into_iter().flat_map(|at| catalog::starting(at, &dependencies));
        let stepped = |controller: Arc<dyn Controller>| Stepped {
            due: controller.all_keys(&state).into_iter().collect(),
            position: state.revision(),
            controller,
        };
        self.all = all.map(stepped).collect();
    }

    /// As [`Cluster::settle`], with a leader that fails during its next few writes.
    pub async fn settle_with_failover(&mut self) {
        depose_after(&self.world.direct, (self.dice)(4));
        self.settle().await;
    }

    /// Steps the controllers until none has work. Panics if a write is too large, or keeps failing.
    pub async fn settle(&mut self) {
        let mut busy = Vec::new();
        for _ in 0..100 {
            let until = self.world.store.current().revision();
            let mut order: Vec<usize> = (0..self.all.len()).collect();
            order.sort_by_cached_key(|_| (self.dice)(1000));
            busy.clear();
            for index in order {
                busy.extend(self.step(index).await);
            }
            self.world.direct.apply(&Command::Compact { until });
            if busy.is_empty() {
                return;
            }
        }
        panic!("the controllers do not settle: {busy:#?}");
    }

    /// Syncs the keys of one controller that are due, and describes the outcomes.
    async fn step(&mut self, index: usize) -> Vec<String> {
        let (store, Stepped { controller, due, position }) = (&self.world.store, &mut self.all[index]);
        let (state, mut outcomes) = (store.current(), Vec::new());
        let dynamic = controller.dynamic_resources(&state).into_iter().map(|(resource, _)| resource);
        for resource in controller.resources().into_iter().chain(dynamic) {
            for event in state.events_after(&resource, *position).unwrap() {
                due.extend(controller.keys_for_event(event, &state));
                self.readers.extend(is_large(&event.current).then_some(index));
            }
        }
        *position = state.revision();
        for key in std::mem::take(due) {
            let before = store.current();
            let outcome = controller.sync(&key).await;
            self.writers.extend(changes_large_object(&before, &store.current()).then_some(index));
            let described = format!("{}, {key}: {outcome:?}", controller.name());
            assert!(!described.contains("TooLarge"), "{described}");
            outcomes.push(described);
            match outcome {
                Ok(Requeue::Never | Requeue::After(_)) => continue,
                Ok(Requeue::Soon(delay)) => tokio::time::sleep(delay).await,
                Err(error) if error.is_fenced() => {
                    self.elect();
                    break;
                }
                Ok(Requeue::Now | Requeue::Refused(_)) | Err(_) => {}
            }
            due.insert(key);
        }
        outcomes
    }

    /// The controllers that have not written a large object. It is enough for `read_only` ones to have seen one.
    pub fn uncovered(&self, read_only: &[&str]) -> Vec<&'static str> {
        let names = self.all.iter().map(|one| one.controller.name()).enumerate();
        let covered = |name: &str| if read_only.contains(&name) { &self.readers } else { &self.writers };
        names.filter(|(index, name)| !covered(name).contains(index)).map(|(_, name)| name).collect()
    }

    /// Creates an object at the size limit. Its status and creation time are stored as they are given.
    pub fn create(&mut self, mut value: Value) -> Key {
        let (kind, status) = (kind_of(&value), value.get("status").cloned());
        let created = value["metadata"]["creationTimestamp"].as_str().map_or_else(registry::now, str::to_owned);
        defaulting::apply(&kind, &mut value);
        lifecycle::prepare_create(&kind, &mut value, &base::random::uid(), &created, "abcde").unwrap();
        if let Some(status) = status {
            value["status"] = status;
        }
        self.pad(&mut value);
        self.put(value)
    }

    /// Changes any part of an object.
    pub fn edit(&self, key: &Key, mutate: impl FnOnce(&mut Value)) {
        let mut value = self.get(key);
        mutate(&mut value);
        self.put(value);
    }

    /// Changes any part of a small object, and brings it to the size limit.
    pub fn inflate(&mut self, key: &Key, mutate: impl FnOnce(&mut Value)) {
        let mut value = self.get(key);
        mutate(&mut value);
        self.pad(&mut value);
        self.put(value);
    }

    pub fn get(&self, key: &Key) -> Value {
        registry::value_of(self.world.store.current().get(key).unwrap_or_else(|| panic!("{key} is missing"))).unwrap()
    }

    pub fn keys(&self, resource: &str, namespace: &str) -> Vec<Key> {
        self.world.store.current().list_in(&resource.into(), namespace).map(|stored| stored.key.clone()).collect()
    }

    /// Pads the container of a pod or template. Other objects get managed fields, which a client may set in every kind.
    fn pad(&mut self, value: &mut Value) {
        let specs = ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"];
        let container = specs.iter().map(|spec| format!("{spec}/containers/0")).find(|at| value.pointer(at).is_some());
        let fill = |value: &mut Value, bytes: usize| match &container {
            Some(at) => value.pointer_mut(at).unwrap()["args"] = json!(["x".repeat(bytes)]),
            None => {
                let field = format!("f:{}", "x".repeat(bytes));
                value["metadata"]["managedFields"] = json!([{"manager": "padding", "operation": "Update",
                    "apiVersion": value["apiVersion"], "fieldsType": "FieldsV1", "fieldsV1": {field: {}}}]);
            }
        };
        fill(value, 1);
        canonical::canonicalize(&kind_of(value), value).unwrap();
        let free = OBJECT_BYTES_MAX - value.to_string().len();
        fill(value, 1 + free - usize::try_from((self.dice)(64)).unwrap());
    }

    fn put(&self, mut value: Value) -> Key {
        let kind = kind_of(&value);
        canonical::canonicalize(&kind, &mut value).unwrap();
        let text = |field: &str| value["metadata"][field].as_str().unwrap_or("");
        let key = Key::new(kind.resource(), text("namespace"), text("name"));
        self.world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(&kind, &value).unwrap()) }]);
        key
    }
}

/// Whether a large object was created, changed, deleted or encrypted between two states.
fn changes_large_object(before: &State, after: &State) -> bool {
    let resources = before.bytes_by_resource().chain(after.bytes_by_resource());
    let mut events = resources.flat_map(|(resource, _)| after.events_after(resource, before.revision()).unwrap());
    let is_rewritten = |new: &Arc<Stored>| before.get(&new.key).is_some_and(|old| !Arc::ptr_eq(old, new));
    events.any(|event| versions(event).any(is_large))
        || after.list(&"secrets".into()).any(|secret| is_large(secret) && is_rewritten(secret))
}
