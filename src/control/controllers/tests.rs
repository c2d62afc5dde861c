//! Tests of all controllers together, with a proposer that applies at once, and a simulated scheduler and agent.

mod admission;
mod api_services;
mod autoscalers;
mod backlog;
mod certificates;
mod clock_jumps;
mod cost;
mod custom_dns;
mod custom_owners;
mod data_keys;
mod encryption;
mod first_pass;
mod floating_addresses;
mod images;
mod jobs;
mod moves;
mod namespaces;
mod node_costs;
mod node_outages;
mod nodes;
mod policy_support;
mod reachability;
mod rollbacks;
mod runaways;
mod runner;
mod services;
mod sets;
mod sizes;
mod topology;
mod volumes;
mod withdrawal;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base::Shutdown;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use identity::service_account::{Claims, ISSUER, Reference};
use identity::{Authority, JoinRole, JoinToken, KeyRing, Seal};
use jiff::Timestamp;
use objects::allocation::Network;
use objects::lifecycle::{self, DeleteOptions, Deletion, Propagation};
use objects::{Key, Object, canonical, conditions, defaulting, kind, time};
use rbac::RbacKind;
use registry::{ExtensionServers, Registry, Unreachable};
use serde_json::{Value, json};
use state::{Change, Origin, State, Transaction};
use store::testing::DirectProposer;
use store::{FencedStore, Liveness, NodeHeartbeat, Store};
use tokio::time::Instant;

use crate::{Options, run};

static AUTHORITY: LazyLock<Arc<Authority>> = LazyLock::new(|| Arc::new(Authority::generate("test").unwrap()));
static SEAL: LazyLock<Arc<Seal>> = LazyLock::new(|| Arc::new(AUTHORITY.signing_seal().unwrap()));

/// The seal of all test clusters.
pub(crate) fn seal() -> Arc<Seal> {
    Arc::clone(&SEAL)
}

/// Pseudo-random numbers below a limit for property tests.
pub(crate) fn dice(mut seed: u64) -> impl FnMut(u64) -> u64 {
    move |limit| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % limit
    }
}

/// A registry that reaches no webhooks.
pub(crate) fn registry(store: &Store) -> Arc<Registry> {
    Arc::new(Registry::new(store.clone(), Arc::new(Unreachable), registry::Options::default()))
}

/// The `kubeletVersion` of nodes that send heartbeats.
const AGENT_VERSION: &str = "v1.37.0+barque.0.1.0";

/// Silence after which a node is lost.
const NODE_GRACE: Duration = Duration::from_secs(2);

struct World {
    store: Store,
    direct: Arc<DirectProposer>,
    liveness: Arc<Liveness>,
    shutdown: Shutdown,
    running: tokio::task::JoinHandle<()>,
}

/// Panics when a controller stores an object that a client could not store.
fn assert_valid(state: &State, transaction: &Transaction) {
    // The store refuses what was decided by an older state.
    if transaction.preconditions.iter().any(|condition| state.check(condition).is_err()) {
        return;
    }
    let objects = transaction.changes.iter().filter_map(|change| match change {
        Change::Put { key, object } if matches!(transaction.origin, Origin::Leader(_)) => Some((key, object)),
        _ => None,
    });
    for (key, object) in objects {
        let Some(kind) = kind::by_resource(&key.resource) else { continue };
        // In a local cluster they have loopback addresses, which clients may not name.
        if matches!(kind.kind.as_str(), "Endpoints" | "EndpointSlice") {
            continue;
        }
        let new: Value = serde_json::from_slice(&object.bytes()).unwrap();
        let causes = match state.get(key) {
            None => objects::validation::create(kind, &new),
            // The object was replaced since it was read: the store refuses the transaction.
            Some(old) if old.meta().uid != object.meta.uid => Vec::new(),
            Some(old) => {
                let mut old = old.to_value().unwrap();
                // Set by a deletion, which no other update may do.
                for key in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
                    old["metadata"][key] = new["metadata"][key].clone();
                }
                objects::validation::update(kind, &old, &new)
            }
        };
        assert!(causes.is_empty(), "{key}: {causes:?} in {new}");
    }
}

impl World {
    /// A cluster with ready nodes, running controllers, and an agent that makes every bound pod ready.
    async fn start(nodes: &[&str]) -> Self {
        Self::start_after(nodes, |_| {}).await
    }

    /// The same, after something was written.
    async fn start_after(nodes: &[&str], write: impl FnOnce(&DirectProposer)) -> Self {
        let (store, direct) = DirectProposer::start();
        write(&direct);
        direct.inspect(assert_valid);
        let world = Self::lead(store, direct, Network::DEFAULT);
        for node in nodes {
            world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node},
                "status": {"conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": AGENT_VERSION}}}));
        }
        for (index, node) in nodes.iter().enumerate() {
            tokio::spawn(beat(
                world.store.clone(),
                Arc::clone(&world.liveness),
                (*node).to_owned(),
                world.shutdown.stopping(),
            ));
            if index == 0 {
                tokio::spawn(agent(
                    world.store.clone(),
                    nodes.iter().map(|name| (*name).to_owned()).collect(),
                    world.shutdown.stopping(),
                ));
            }
        }
        world
    }

    /// Starts the controllers of a new leader, whose configuration names these ranges.
    fn lead(store: Store, direct: Arc<DirectProposer>, network: Network) -> Self {
        let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
        let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        options.signer = Some(AUTHORITY.clone());
        options.node_grace = NODE_GRACE;
        options.master_urls = Arc::new(|| ["https://10.0.0.1:6443", "https://10.0.0.2:6443"].map(str::to_owned).into());
        options.orphan_grace = Duration::from_millis(200);
        options.extension_authentication = [("client-ca-file".to_owned(), "USERS".to_owned())].into();
        options.network = network;
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&liveness), options, shutdown.stopping()));
        Self { store, direct, liveness, shutdown, running }
    }

    /// The same cluster with another leader.
    async fn succeed(self, network: Network) -> Self {
        let (store, direct) = (self.store.clone(), Arc::clone(&self.direct));
        self.stop().await;
        Self::lead(store, direct, network)
    }

    fn put(&self, changes: Vec<Change>) {
        self.direct.write(changes);
    }

    fn create(&self, mut value: Value) -> Key {
        let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
        defaulting::apply(kind, &mut value);
        defaulting::admission_defaults(kind, &mut value);
        let now = time::format(base::clock::now());
        lifecycle::prepare_create(kind, &mut value, &base::random::uid(), &now, "abcde").unwrap();
        canonical::canonicalize(kind, &mut value).unwrap();
        let metadata = &value["metadata"];
        let key =
            Key::new(kind.resource(), metadata["namespace"].as_str().unwrap_or(""), metadata["name"].as_str().unwrap());
        self.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
        key
    }

    /// Updates an object as a client does.
    fn edit(&self, key: &Key, mutate: impl Fn(&mut Value)) {
        let kind = kind::by_resource(&key.resource).unwrap();
        let stored = Arc::clone(self.store.current().get(key).expect("there"));
        let old: Value = serde_json::from_slice(&stored.object.bytes()).unwrap();
        let mut new = old.clone();
        mutate(&mut new);
        lifecycle::prepare_update(kind, &old, &mut new, None).unwrap();
        canonical::canonicalize(kind, &mut new).unwrap();
        self.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &new).unwrap()) }]);
    }

    fn delete(&self, key: &Key, propagation: Propagation) {
        let kind = kind::by_resource(&key.resource).unwrap();
        let old = self.value(key).unwrap();
        let options = DeleteOptions { propagation: Some(propagation), ..DeleteOptions::default() };
        let now = time::format(base::clock::now());
        match lifecycle::prepare_delete(kind, &old, &options, &now).unwrap() {
            Deletion::Remove => self.put(vec![Change::Delete { key: key.clone() }]),
            Deletion::Update(new) => {
                self.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &new).unwrap()) }]);
            }
            Deletion::Unchanged => {}
        }
    }

    fn value(&self, key: &Key) -> Option<Value> {
        self.store.current().get(key).map(|stored| serde_json::from_slice(&stored.object.bytes()).unwrap())
    }

    fn list(&self, resource: &str, namespace: &str) -> Vec<Value> {
        let state = self.store.current();
        let list = state.list_in(&resource.into(), namespace);
        list.map(|stored| serde_json::from_slice(&stored.object.bytes()).unwrap()).collect()
    }

    fn live_pods(&self) -> Vec<Value> {
        let mut pods = self.list("pods", "default");
        pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        pods
    }

    async fn until(&self, what: &str, settled: impl Fn(&World) -> bool) {
        until(&self.store, what, || settled(self)).await;
    }

    async fn rolled_out(&self, key: &Key, replicas: i64) {
        self.until("rolled out", |world| {
            let value = world.value(key).unwrap();
            let (status, generation) = (&value["status"], &value["metadata"]["generation"]);
            status["observedGeneration"] == *generation
                && status["updatedReplicas"].as_i64().unwrap_or(0) == replicas
                && status["replicas"].as_i64().unwrap_or(0) == replicas
                && status["availableReplicas"].as_i64().unwrap_or(0) == replicas
        })
        .await;
    }

    async fn stop(self) {
        assert_eq!(self.direct.panics(), 0, "a controller stored something invalid; see above");
        self.shutdown.trigger();
        tokio::time::timeout(Duration::from_secs(10), self.running).await.expect("stops").unwrap();
    }
}

async fn until(store: &Store, what: &str, settled: impl Fn() -> bool) {
    let mut changes = store.changes();
    let waiting = async {
        loop {
            changes.borrow_and_update();
            if settled() {
                return;
            }
            changes.changed().await.unwrap();
        }
    };
    if tokio::time::timeout(Duration::from_secs(30), waiting).await.is_err() {
        let state = store.current();
        let sets = ["deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps"];
        let others = ["jobs.batch", "cronjobs.batch", "pods", "nodes", "namespaces", "events"];
        for resource in sets.into_iter().chain(others).chain(["certificatesigningrequests.certificates.k8s.io"]) {
            for stored in state.list(&resource.into()) {
                eprintln!("{}", String::from_utf8_lossy(&stored.object.bytes()));
            }
        }
        panic!("not in time: {what}");
    }
}

/// The node in the required node affinity of a daemon pod.
const TIE: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0";

/// Binds pods, makes them ready, and removes those that are being deleted, on all nodes that are reachable.
async fn agent(store: Store, nodes: Vec<String>, stopping: base::Stopping) {
    let kind = kind::by_kind("v1", "Pod").unwrap();
    let mut changes = store.changes();
    let work = async {
        loop {
            changes.borrow_and_update();
            let state = store.current();
            for stored in state.list(&"pods".into()) {
                let mut pod: Value = serde_json::from_slice(&stored.object.bytes()).unwrap();
                let bound = pod["spec"]["nodeName"].as_str().map(str::to_owned);
                let lost = |name: &str| {
                    let node = state.get(&Key::new("nodes", "", name));
                    node.is_none_or(|node| String::from_utf8_lossy(&node.object.bytes()).contains("\"Unknown\""))
                };
                let change = match bound {
                    None => {
                        let free: Vec<&String> = nodes.iter().filter(|name| !lost(name)).collect();
                        let tied = pod.pointer(TIE).cloned();
                        pod["spec"]["nodeName"] = tied.unwrap_or_else(|| json!(free[base::random::below(free.len())]));
                        Change::Put { key: stored.key.clone(), object: Arc::new(Object::new(kind, &pod).unwrap()) }
                    }
                    Some(name) if lost(&name) => continue,
                    Some(_) if stored.meta().deleting => Change::Delete { key: stored.key.clone() },
                    Some(_) if pod["status"]["phase"] == "Running" => continue,
                    Some(_) => {
                        let now = time::format(base::clock::now());
                        pod["status"]["phase"] = json!("Running");
                        pod["status"]["conditions"] =
                            json!([{"type": "Ready", "status": "True", "lastTransitionTime": now}]);
                        Change::Put { key: stored.key.clone(), object: Arc::new(Object::new(kind, &pod).unwrap()) }
                    }
                };
                let same = state::Precondition::Unchanged { key: stored.key.clone(), revision: stored.revision };
                let deadline = Instant::now() + Duration::from_secs(5);
                let _ = store.transact(Origin::Node("n".into()), vec![same], vec![change], deadline).await;
            }
            changes.changed().await.unwrap();
        }
    };
    stopping.unless(work).await;
}

/// Sends heartbeats for a node while it lacks the label `dead: "true"`.
async fn beat(store: Store, liveness: Arc<Liveness>, node: String, stopping: base::Stopping) {
    while stopping.sleep(Duration::from_millis(200)).await {
        if let Some(stored) = store.current().get(&Key::new("nodes", "", &node))
            && stored.meta().label("dead") != Some("true")
        {
            liveness.record(NodeHeartbeat { node: node.clone(), uid: stored.meta().uid.to_string(), probes: None });
        }
    }
}

fn deployment(replicas: i64, image: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "default"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}}}})
}

fn images(pods: &[Value]) -> Vec<&str> {
    let mut images: Vec<&str> =
        pods.iter().map(|pod| pod["spec"]["containers"][0]["image"].as_str().unwrap()).collect();
    images.sort();
    images.dedup();
    images
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deployment_rolls_out_rolls_back_scales_and_is_deleted_with_its_dependents() {
    let world = World::start(&["n1", "n2", "n3"]).await;
    world
        .until("the namespace is there", |world| {
            world.value(&Key::new("serviceaccounts", "default", "default")).is_some()
        })
        .await;
    assert_eq!(world.value(&Key::new("configmaps", "default", "kube-root-ca.crt")).unwrap()["data"]["ca.crt"], "PEM");
    let key = world.create(deployment(5, "a"));
    world.rolled_out(&key, 5).await;
    assert_eq!(world.live_pods().len(), 5);
    world.edit(&key, |value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("b"));
    world.rolled_out(&key, 5).await;
    assert_eq!(images(&world.live_pods()), ["b"]);
    // As `kubectl rollout undo`: writes the old template.
    world.edit(&key, |value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("a"));
    world.rolled_out(&key, 5).await;
    assert_eq!(images(&world.live_pods()), ["a"]);
    world
        .until("the revision is shown", |world| {
            world.value(&key).unwrap()["metadata"]["annotations"]["deployment.kubernetes.io/revision"] == "3"
        })
        .await;
    assert_eq!(world.list("replicasets.apps", "default").len(), 2);
    world.edit(&key, |value| value["spec"]["replicas"] = json!(8));
    world.rolled_out(&key, 8).await;
    world.edit(&key, |value| value["spec"]["replicas"] = json!(2));
    world.rolled_out(&key, 2).await;
    world
        .until("told", |world| {
            let events = world.list("events", "default");
            ["ScalingReplicaSet", "SuccessfulCreate", "SuccessfulDelete"]
                .iter()
                .all(|reason| events.iter().any(|event| event["reason"] == *reason))
        })
        .await;
    world.delete(&key, Propagation::Background);
    world
        .until("all gone", |world| {
            world.value(&key).is_none()
                && world.list("replicasets.apps", "default").is_empty()
                && world.list("pods", "default").is_empty()
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreground_deletion_removes_the_owner_last_and_orphan_deletion_keeps_dependents() {
    let world = World::start(&["n1"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let key = world.create(deployment(2, "a"));
    world.rolled_out(&key, 2).await;
    world.delete(&key, Propagation::Foreground);
    world
        .until("the owner is the last to go", |world| {
            let gone = world.value(&key).is_none();
            let pods = world.list("pods", "default").len() + world.list("replicasets.apps", "default").len();
            assert!(!gone || pods == 0, "the owner went before its dependents");
            gone
        })
        .await;
    let key = world.create(deployment(2, "a"));
    world.rolled_out(&key, 2).await;
    world.delete(&key, Propagation::Orphan);
    world.until("the owner is gone", |world| world.value(&key).is_none()).await;
    let sets = world.list("replicasets.apps", "default");
    assert_eq!((sets.len(), &sets[0]["metadata"]["ownerReferences"]), (1, &Value::Null));
    // A new Deployment with the same selector adopts the orphan.
    let key = world.create(deployment(2, "a"));
    world.rolled_out(&key, 2).await;
    let sets = world.list("replicasets.apps", "default");
    assert_eq!((sets.len(), &sets[0]["metadata"]["ownerReferences"][0]["kind"]), (1, &json!("Deployment")));
    assert_eq!(world.live_pods().len(), 2);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pods_of_an_unreachable_node_are_replaced_on_others() {
    let world = World::start(&["n1", "n2", "n3"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let key = world.create(deployment(6, "a"));
    world.rolled_out(&key, 6).await;
    let node = Key::new("nodes", "", "n1");
    world.edit(&node, |value| value["metadata"]["labels"]["dead"] = json!("true"));
    world
        .until("it is known to be lost", |world| {
            let value = world.value(&node).unwrap();
            conditions::field(&value["status"], "Ready", "status") == "Unknown"
                && value["spec"]["taints"].as_array().is_some_and(|list| list.len() == 2)
        })
        .await;
    let uid = world.value(&node).unwrap()["metadata"]["uid"].as_str().unwrap().to_owned();
    assert!(world.liveness.silence("n1", &uid, Instant::now()) >= NODE_GRACE, "a node has its grace");
    world
        .until("six pods elsewhere", |world| {
            let pods = world.live_pods();
            let elsewhere = |pod: &Value| pod["spec"]["nodeName"] != "n1" && pod["status"]["phase"] == "Running";
            pods.len() == 6 && pods.iter().all(elsewhere)
        })
        .await;
    world.rolled_out(&key, 6).await;
    let ending: Vec<Value> =
        world.list("pods", "default").into_iter().filter(|pod| pod["spec"]["nodeName"] == "n1").collect();
    assert!(ending.iter().all(|pod| pod["metadata"]["deletionTimestamp"].is_string()), "they wait for their node");
    // Once the Node is deleted, its pods are garbage collected.
    world.put(vec![Change::Delete { key: node }]);
    world
        .until("no pod is left of it", |world| {
            world.list("pods", "default").iter().all(|pod| pod["spec"]["nodeName"] != "n1")
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_secrets_of_expired_tokens_are_deleted() {
    let world = World::start(&[]).await;
    let hours = |number: i64| base::clock::now() + jiff::SignedDuration::from_hours(number);
    let keep = |expires: Timestamp, uses: Option<u32>| {
        world.create(JoinToken::new(JoinRole::Node, "0".repeat(64)).record(expires, uses).secret())
    };
    // Another Secret with the name of a join token.
    let foreign = world.create(json!({"apiVersion": "v1", "kind": "Secret", "data": {"record": "e30="}, "metadata":
        {"name": format!("{}mine", identity::token::SECRET_PREFIX), "namespace": identity::token::NAMESPACE}}));
    let kept = [foreign, keep(hours(1), Some(0)), keep(hours(1), None)];
    let gone = [keep(hours(-2), Some(0)), keep(hours(-2), Some(1)), keep(hours(-2), None)];
    world.until("they are gone", |world| gone.iter().all(|key| world.value(key).is_none())).await;
    assert!(kept.iter().all(|key| world.value(key).is_some()));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_are_created_once_their_service_account_exists() {
    let world = World::start(&["n1"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let mut wanted = deployment(1, "a");
    wanted["spec"]["template"]["spec"]["serviceAccountName"] = json!("robot");
    let key = world.create(wanted);
    world
        .until("it is said that the account is missing", |world| {
            let sets = world.list("replicasets.apps", "default");
            sets.iter().any(|set| {
                let message = conditions::field(&set["status"], "ReplicaFailure", "message");
                message.contains("serviceaccount \"robot\" not found")
            })
        })
        .await;
    world.create(json!({"apiVersion": "v1", "kind": "ServiceAccount", "imagePullSecrets": [{"name": "pull"}],
        "metadata": {"name": "robot", "namespace": "default"}}));
    world.rolled_out(&key, 1).await;
    let pod = &world.live_pods()[0];
    assert!(pod["spec"]["volumes"][0]["name"].as_str().unwrap().starts_with("kube-api-access-"), "{pod}");
    assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "pull"}]));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signing_keys_are_created_rotated_and_replaced_when_they_are_lost() {
    let world = World::start(&[]).await;
    let key = Key::new("secrets", identity::token::NAMESPACE, identity::signing::SECRET_NAME);
    let keys = |world: &World| KeyRing::of_secret(&world.value(&key)?, &seal()).ok().map(|ring| ring.key_set());
    world.until("there are keys", |world| keys(world).is_some()).await;
    let first = keys(&world).unwrap();
    world.edit(&key, |value| value["data"]["sealed"] = json!("AAAA"));
    world.until("damaged keys are replaced", |world| keys(world).is_some_and(|found| found != first)).await;
    let second = keys(&world).unwrap();
    world.put(vec![Change::Delete { key: key.clone() }]);
    world.until("deleted keys are replaced", |world| keys(world).is_some_and(|found| found != second)).await;
    let long_ago = base::clock::now() - Duration::from_hours(24 * 91);
    let old = KeyRing::default().renewed(long_ago).unwrap().unwrap().secret(&seal()).unwrap()["data"].clone();
    world.edit(&key, |value| value["data"] = old.clone());
    let count = |set: Value| set["keys"].as_array().map_or(0, Vec::len);
    world.until("an old key gets a successor", |world| keys(world).is_some_and(|set| count(set) == 2)).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_secrets_are_filled_and_deleted_with_their_service_account() {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let secret =
        world.create(json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "s", "namespace": "default",
            "annotations": {"kubernetes.io/service-account.name": "robot"}}}));
    let account = world.create(json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "robot", "namespace": "default"}}));
    let entry = |world: &World, name: &str| {
        let bytes = STANDARD.decode(world.value(&secret)?["data"][name].as_str()?).unwrap();
        Some(String::from_utf8(bytes).unwrap())
    };
    let keys = Key::new("secrets", identity::token::NAMESPACE, identity::signing::SECRET_NAME);
    let claims = |world: &World| {
        let ring = KeyRing::of_secret(&world.value(&keys)?, &seal()).ok()?;
        let json = ring.verify(&entry(world, "token")?).ok()?;
        Some(Claims::read(&json, &[ISSUER], base::clock::now()).unwrap().0)
    };
    world.until("it is filled", |world| claims(world).is_some()).await;
    let uid = |key: &Key| world.value(key).unwrap()["metadata"]["uid"].as_str().unwrap().to_owned();
    let first = claims(&world).unwrap();
    assert_eq!(first.bound().secret, Some(Reference { name: "s".into(), uid: uid(&secret) }));
    assert_eq!(first.bound().account, Reference { name: "robot".into(), uid: uid(&account) });
    assert_eq!(entry(&world, "ca.crt").as_deref(), Some("PEM"));
    assert_eq!(entry(&world, "namespace").as_deref(), Some("default"));
    world.put(vec![Change::Delete { key: keys.clone() }]);
    world.until("the keys are new, and so is it", |world| claims(world).is_some_and(|found| found != first)).await;
    world.put(vec![Change::Delete { key: account }]);
    world.until("it goes with its account", |world| world.value(&secret).is_none()).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_controllers_stop_when_there_is_a_new_leader() {
    let world = World::start(&["n1"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    world.direct.lead(2);
    world.create(deployment(5, "a"));
    tokio::time::timeout(Duration::from_secs(10), world.running).await.expect("it ends by itself").unwrap();
    assert!(world.store.current().list(&"replicasets.apps".into()).next().is_none());
    world.shutdown.trigger();
}

/// Whether a role allows to get crontabs, which no built-in role does.
fn gets_crontabs(role: Option<Value>) -> bool {
    role.is_some_and(|role| role["rules"].to_string().contains("crontabs"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_roles_are_created_aggregated_and_reconciled() {
    let world = World::start(&[]).await;
    let named = |kind: RbacKind, object: &Value| {
        let text = |key: &str| object["metadata"][key].as_str().unwrap_or("");
        Key::new(kind.resource(), text("namespace"), text("name"))
    };
    let expected = rbac::bootstrap::objects().unwrap();
    world
        .until("all are there", |world| {
            expected.iter().all(|(kind, object)| world.value(&named(*kind, object)).is_some())
        })
        .await;
    let of = |kind: RbacKind, name: &str| Key::new(kind.resource(), "", name);
    let aggregated = ["view", "edit", "admin"].map(|name| of(RbacKind::ClusterRole, name));
    let holds_pods = |role: Option<Value>| role.is_some_and(|role| role["rules"].to_string().contains("\"pods\""));
    world.until("roles gather", |world| aggregated.iter().all(|key| holds_pods(world.value(key)))).await;
    let crontabs = world.create(json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "crontabs", "labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}},
        "rules": [{"verbs": ["get"], "apiGroups": ["example.com"], "resources": ["crontabs"]}],
    }));
    world.until("they gather more", |world| aggregated.iter().all(|key| gets_crontabs(world.value(key)))).await;
    world.put(vec![Change::Delete { key: crontabs }]);
    world.until("and less", |world| aggregated.iter().all(|key| !gets_crontabs(world.value(key)))).await;

    // A role with `autoupdate: "false"`.
    let protected = of(RbacKind::ClusterRole, "system:discovery");
    world.edit(&protected, |value| {
        value["rules"] = json!([]);
        value["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] = json!("false");
    });
    let emptied = of(RbacKind::ClusterRole, "system:basic-user");
    let rules = world.value(&emptied).unwrap()["rules"].clone();
    world.edit(&emptied, |value| value["rules"] = json!([]));
    let moved = of(RbacKind::ClusterRoleBinding, "system:basic-user");
    world.edit(&moved, |value| value["roleRef"]["name"] = json!("view"));
    let deleted = of(RbacKind::ClusterRoleBinding, "cluster-admin");
    world.put(vec![Change::Delete { key: deleted.clone() }]);
    world
        .until("they are as they were", |world| {
            world.value(&emptied).unwrap()["rules"].as_array().is_some_and(|list| list.len() >= 3)
                && world.value(&moved).is_some_and(|value| value["roleRef"]["name"] == "system:basic-user")
                && world.value(&deleted).is_some()
        })
        .await;
    assert_eq!(rules.as_array().unwrap().len(), 2);
    assert!(world.value(&protected).unwrap()["rules"].is_null(), "no rules are not written down");
    world.stop().await;
}

/// A definition of the group `example.com`, without defaults that the API server would fill in.
fn definition(plural: &str, kind: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.com")},
        "spec": {"group": "example.com", "scope": "Namespaced", "conversion": {"strategy": "None"},
            "names": {"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}})
}

impl World {
    fn create_custom(&self, plural: &str, namespace: &str, name: &str, metadata: Value) -> Key {
        let kind = objects::Kind::undeclared("example.com", "v1", "Widget", plural, true);
        let mut value = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata});
        for (key, text) in [("name", name), ("namespace", namespace), ("uid", name)] {
            value["metadata"][key] = json!(text);
        }
        let key = Key::new(kind.resource(), namespace, name);
        self.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(&kind, &value).unwrap()) }]);
        key
    }

    fn condition(&self, key: &Key, ty: &str) -> String {
        let value = self.value(key).unwrap_or_default();
        conditions::field(&value["status"], ty, "status").to_owned()
    }

    /// Deletes a definition as the API server does.
    fn delete_definition(&self, key: &Key) {
        self.edit(key, |value| crd::definition::begin_removal(value, base::clock::now()));
        self.delete(key, Propagation::Background);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crd_is_established_once_its_names_are_free_and_deleted_after_its_objects() {
    let world = World::start(&[]).await;
    let first = world.create(definition("widgets", "Widget"));
    world.until("it is established", |world| world.condition(&first, "Established") == "True").await;
    assert_eq!(world.value(&first).unwrap()["status"]["acceptedNames"]["kind"], "Widget");
    let second = world.create(definition("gadgets", "Widget"));
    world.until("it is refused", |world| world.condition(&second, "NamesAccepted") == "False").await;
    assert_eq!(world.condition(&second, "Established"), "False");

    world.create_custom("widgets", "default", "plain", json!({}));
    let held = world.create_custom("widgets", "default", "held", json!({"finalizers": ["example.com/mine"]}));
    world.delete_definition(&first);
    world.until("all that can go is gone", |world| world.list("widgets.example.com", "default").len() == 1).await;
    world.until("the last is going", |world| world.store.current().get(&held).unwrap().meta().deleting).await;
    assert_eq!(world.condition(&first, "Terminating"), "True");
    world.put(vec![Change::Delete { key: held }]);
    world.until("the definition is gone", |world| world.value(&first).is_none()).await;
    world.until("its names are free", |world| world.condition(&second, "Established") == "True").await;

    // A definition that was never established is deleted as well.
    let third = world.create(definition("things", "Widget"));
    world.until("it is refused", |world| world.condition(&third, "NamesAccepted") == "False").await;
    world.delete_definition(&third);
    world.until("it is gone", |world| world.value(&third).is_none()).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_resources_are_garbage_collected_and_deleted_with_their_namespace() {
    let world = World::start(&[]).await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    // The definition is created after the controllers have started.
    let crd = world.create(definition("widgets", "Widget"));
    world.until("it is established", |world| world.condition(&crd, "Established") == "True").await;
    let owned_by = |api: &str, kind: &str, name: &str| json!({"ownerReferences": [{"apiVersion": api, "kind": kind, "name": name, "uid": name}]});
    let owner = world.create_custom("widgets", "team", "owner", json!({}));
    let child = world.create_custom("widgets", "team", "child", owned_by("example.com/v1", "Widget", "owner"));
    let mut config =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": owned_by("example.com/v1", "Widget", "owner")});
    config["metadata"]["name"] = json!("owned");
    config["metadata"]["namespace"] = json!("team");
    let config = world.create(config);
    world.put(vec![Change::Delete { key: owner }]);
    world.until("dependents follow", |world| world.value(&child).is_none() && world.value(&config).is_none()).await;
    // An owner of an unknown kind counts as existing.
    let stranger = world.create_custom("widgets", "team", "stranger", owned_by("other.org/v1", "Nothing", "x"));
    let orphan = world.create_custom("widgets", "team", "lost", owned_by("example.com/v1", "Widget", "never"));
    world.until("what has lost its owner goes", |world| world.value(&orphan).is_none()).await;
    assert!(world.value(&stranger).is_some());
    world.delete(&namespace, Propagation::Background);
    world.until("the namespace is gone", |world| world.value(&namespace).is_none()).await;
    assert!(world.list("widgets.example.com", "team").is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deeply_nested_objects_are_garbage_collected_and_deleted_with_their_namespace() {
    let world = World::start(&[]).await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    let deep = (0..200).fold(json!({"$serde_json::private::RawValue": 1}), |below, _| Value::Array(vec![below]));
    let revision = |name: &str, owners: Value| {
        let mut value = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 1,
            "metadata": {"name": name, "namespace": "team", "ownerReferences": owners}});
        value["data"] = deep.clone();
        world.create(value)
    };
    let kept = revision("kept", json!([]));
    let orphan = revision("orphan", json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"}]));
    world.until("the orphan is collected", |world| world.store.current().get(&orphan).is_none()).await;
    world.delete(&namespace, Propagation::Background);
    world.until("the namespace is gone", |world| world.store.current().get(&namespace).is_none()).await;
    assert!(world.store.current().get(&kept).is_none());
    world.stop().await;
}
