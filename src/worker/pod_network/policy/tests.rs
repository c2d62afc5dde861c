//! From objects in a store, through the masters' feed and its JSON, to what nodes enforce.

mod random;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use network_model::policies::feed::Change;
use objects::{Key, Object, kind};
use policy_feed::{Feed, Limits};
use router::policy::Enforcement;
use serde_json::{Value, json};
use store::Store;
use store::testing::DirectProposer;

use super::model::{Changed, Model};
use super::resolve::{Holder, Holders, Resolver, Site};

const DNS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
const MASTER: &str = "192.0.2.1:6443";

struct Masters {
    store: Store,
    direct: Arc<DirectProposer>,
}

impl Masters {
    fn at_level_one() -> Self {
        let (store, direct) = DirectProposer::start();
        Self { store, direct }
    }

    fn new() -> Self {
        let masters = Self::at_level_one();
        masters.raise_level();
        masters
    }

    fn raise_level(&self) {
        let record = objects::records::level::record(state::level::NETWORK_POLICIES, "u", base::clock::now()).unwrap();
        self.direct
            .write(vec![state::Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
    }

    fn describe(object: &Value) -> (&'static objects::Kind, Key) {
        let kind: &objects::Kind =
            kind::by_kind(object["apiVersion"].as_str().unwrap(), object["kind"].as_str().unwrap()).unwrap();
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
        (kind, Key::new(kind.resource(), text("namespace"), text("name")))
    }

    fn put(&self, object: &Value) {
        let (kind, key) = Self::describe(object);
        self.direct.write(vec![state::Change::Put { key, object: Arc::new(Object::new(kind, object).unwrap()) }]);
    }

    fn delete(&self, object: &Value) {
        self.direct.write(vec![state::Change::Delete { key: Self::describe(object).1 }]);
    }
}

/// The node `nN` with the ranges `10.244.N.0/24` and `fd00:0:0:N::/64`.
struct Node {
    name: String,
    site: Site,
    feed: Feed,
    model: Model,
    changed: Changed,
    resolver: Resolver,
    holders: Holders,
}

impl Node {
    fn new(masters: &Masters, number: u8, limits: Limits) -> Self {
        let ranges = [format!("10.244.{number}.0/24"), format!("fd00:0:0:{number}::/64")];
        let ranges = ranges.iter().map(|range| range.parse().unwrap()).collect();
        let name = format!("n{number}");
        let (feed, first) = Feed::open(masters.store.clone(), &name, &masters.store.current(), limits);
        let mut node = Self {
            name,
            site: Site { ranges, dns: Some(DNS.into()), masters: vec![MASTER.parse().unwrap()] },
            feed,
            model: Model::default(),
            changed: Changed::default(),
            resolver: Resolver::default(),
            holders: Holders::new(),
        };
        node.receive(&first, true);
        node
    }

    fn reconnect(&mut self, masters: &Masters) {
        let (feed, first) = Feed::open(masters.store.clone(), &self.name, &masters.store.current(), Limits::default());
        self.feed = feed;
        self.receive(&first, true);
    }

    /// Goes on with what is saved.
    fn restart(&mut self) {
        let saved: Model = serde_json::from_slice(&serde_json::to_vec(&self.model).unwrap()).unwrap();
        assert_eq!(saved, self.model);
        (self.changed, self.resolver) = (Changed::all(&saved), Resolver::default());
    }

    fn receive(&mut self, changes: &[Change], is_first: bool) {
        let changes = serde_json::from_value(json!(changes)).unwrap();
        self.model.update(changes, is_first, &mut self.changed);
    }

    /// Receives and returns all that the masters have to say. Time is paused, so it passes only once the feed is idle.
    async fn catch_up(&mut self) -> Vec<Change> {
        let mut all = Vec::new();
        while let Ok(update) = tokio::time::timeout(Duration::from_millis(1), self.feed.next()).await {
            let update = update.unwrap();
            self.receive(&update, false);
            all.extend(update);
        }
        all
    }

    fn hold(&mut self, address: &str, uid: &str) {
        self.holders.insert(address.parse().unwrap(), Holder { uid: uid.to_owned(), ipv6: None });
    }

    async fn enforcement(&mut self) -> Enforcement {
        self.catch_up().await;
        self.model.prune(|uid| self.holders.values().any(|holder| holder.uid == uid), &mut self.changed);
        self.resolver.resolve(&self.model, std::mem::take(&mut self.changed), &self.holders, &self.site).clone()
    }

    /// The members of all groups.
    async fn peers(&mut self) -> Vec<String> {
        let enforcement = self.enforcement().await;
        let all: BTreeSet<&IpAddr> = enforcement.groups.values().flat_map(|group| group.iter()).collect();
        all.into_iter().map(IpAddr::to_string).collect()
    }
}

/// A pod in the namespace `a` whose uid is its name.
fn pod(name: &str, app: &str, node: &str, address: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "a", "name": name, "uid": name, "labels": {"app": app}},
        "spec": {"nodeName": node, "containers": []}, "status": {"phase": "Running", "podIP": address}})
}

fn policy(namespace: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": name, "uid": name}, "spec": spec})
}

/// Allows the pods of some apps to reach those of the app `db`.
fn db_policy(name: &str, apps: &[&str]) -> Value {
    let from: Vec<Value> = apps.iter().map(|app| json!({"podSelector": {"matchLabels": {"app": app}}})).collect();
    policy("a", name, json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"from": from}]}))
}

/// Node `n1` with the pod `db`, which the app `web` may reach.
fn with_db(masters: &Masters, limits: Limits) -> Node {
    masters.put(&pod("db", "db", "n1", "10.244.1.2"));
    masters.put(&db_policy("db", &["web"]));
    let mut node = Node::new(masters, 1, limits);
    node.hold("10.244.1.2", "db");
    node
}

#[tokio::test(start_paused = true)]
async fn unrelated_pod_or_policy_change_sends_no_update_to_the_node() {
    let masters = Masters::new();
    let (mut node, mut idle) = (with_db(&masters, Limits::default()), Node::new(&masters, 3, Limits::default()));
    let mut web = pod("web", "web", "n2", "10.244.2.2");
    masters.put(&web);
    assert!(matches!(node.catch_up().await[..], [Change::Joined(..)]));

    let mut elsewhere = pod("web", "web", "n2", "10.244.2.3");
    elsewhere["metadata"]["namespace"] = json!("b");
    web["metadata"]["labels"]["more"] = json!("x");
    let mut db = pod("db", "db", "n1", "10.244.1.2");
    db["status"]["message"] = json!("new");
    let other_policy = policy("a", "other", json!({"podSelector": {"matchLabels": {"app": "other"}}}));
    for object in [pod("other", "other", "n2", "10.244.2.4"), elsewhere, web, db, other_policy] {
        masters.put(&object);
        assert_eq!(node.catch_up().await, [], "{object}");
    }
    assert_eq!(idle.catch_up().await, []);
}

#[tokio::test(start_paused = true)]
async fn cost_of_adding_a_peer_is_independent_of_the_number_of_pods() {
    let mut costs = Vec::new();
    for pods in [10, 200] {
        let masters = Masters::new();
        for number in 0..pods {
            masters.put(&pod(&format!("p{number}"), "web", "n2", &format!("10.244.2.{number}")));
        }
        let mut node = with_db(&masters, Limits::default());
        node.catch_up().await;
        masters.put(&pod("new", "web", "n3", "10.244.3.2"));
        let before = masters.store.current().visits();
        let sent = json!(node.catch_up().await).to_string();
        costs.push((masters.store.current().visits() - before, sent));
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(start_paused = true)]
async fn policies_take_effect_when_the_cluster_level_is_raised() {
    let masters = Masters::at_level_one();
    let mut node = with_db(&masters, Limits::default());
    assert!(node.enforcement().await.is_empty() && node.model.pods.contains_key("db"));
    masters.raise_level();
    assert!(!node.enforcement().await.is_empty());
    masters.delete(&db_policy("db", &[]));
    assert_eq!(node.enforcement().await, Enforcement::default());
}

#[tokio::test(start_paused = true)]
async fn a_terminating_pod_is_a_peer_until_it_ends() {
    let masters = Masters::new();
    let mut node = with_db(&masters, Limits::default());
    let mut web = pod("web", "web", "n2", "10.244.2.2");
    web["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    masters.put(&web);
    assert_eq!(node.peers().await, ["10.244.2.2"]);
    // Its successor has the address before its end is reported.
    let next = pod("next", "web", "n2", "10.244.2.2");
    masters.put(&next);
    web["status"]["phase"] = json!("Succeeded");
    masters.put(&web);
    assert_eq!(node.peers().await, ["10.244.2.2"]);
    masters.delete(&next);
    assert!(node.peers().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn local_sandbox_address_overrides_the_masters_view() {
    let masters = Masters::new();
    let mut node = with_db(&masters, Limits::default());
    masters.put(&pod("web", "web", "n1", ""));
    node.hold("10.244.1.3", "web");
    assert_eq!(node.peers().await, ["10.244.1.3"], "before its address is published");
    masters.put(&pod("web", "web", "n1", "10.244.1.3"));
    masters.put(&pod("stale", "web", "former", "10.244.1.3"));
    masters.put(&pod("stranger", "other", "n1", ""));
    node.hold("10.244.1.3", "stranger");
    assert!(node.peers().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn pod_unknown_to_the_masters_stays_isolated_while_it_has_a_sandbox() {
    let masters = Masters::new();
    let mut node = with_db(&masters, Limits::default());
    let before = node.enforcement().await;
    masters.delete(&pod("db", "db", "n1", ""));
    assert_eq!(node.enforcement().await, before);
    node.reconnect(&Masters::new());
    assert_eq!(node.enforcement().await, before);
    node.holders.clear();
    assert_eq!(node.enforcement().await, Enforcement::default());
}

#[tokio::test(start_paused = true)]
async fn policy_over_the_peer_limits_allows_nothing_and_is_reported_while_others_still_apply() {
    let masters = Masters::new();
    let mut node = with_db(&masters, Limits { entries: 6, groups: 2, members: 2 });
    masters.put(&pod("web", "web", "n2", "10.244.2.2"));
    masters.put(&db_policy("big", &["x", "y", "z"]));
    assert_eq!(node.peers().await, ["10.244.2.2"]);
    assert!(node.model.summary.problem.as_ref().is_some_and(|problem| problem.contains("a/big")));
    masters.put(&db_policy("big", &["w", "x", "y", "z"]));
    assert_eq!(node.peers().await, ["10.244.2.2"]);
    assert!(node.model.summary.problem.as_ref().is_some_and(|problem| problem.contains("a/big allows nothing")));
    assert_eq!(node.model.policies["a/big"].ingress, Some(Vec::new()));
    masters.put(&db_policy("big", &["x"]));
    masters.put(&pod("x1", "x", "n2", "10.244.2.3"));
    assert_eq!((node.peers().await.len(), &node.model.summary.problem), (2, &None));
    masters.put(&pod("x2", "x", "n2", "10.244.2.4"));
    assert_eq!(node.peers().await, ["10.244.2.2"]);
    assert!(node.model.summary.problem.is_some());
}

/// Gives the namespace `b` a pod on `n1`, and a policy with many different selectors that match all pods.
fn add_greedy_namespace(masters: &Masters, selectors: usize) {
    let mut own = pod("greedy", "greedy", "n1", "10.244.1.9");
    own["metadata"]["namespace"] = json!("b");
    masters.put(&own);
    let peer = |number| {
        let absent = json!([{"key": format!("k{number}"), "operator": "DoesNotExist"}]);
        json!({"namespaceSelector": {}, "podSelector": {"matchExpressions": absent}})
    };
    let from: Vec<Value> = (0..selectors).map(peer).collect();
    masters.put(&policy("b", "greedy", json!({"ingress": [{"from": from}]})));
}

#[tokio::test(start_paused = true)]
async fn namespace_over_the_policy_size_limits_does_not_affect_other_namespaces() {
    let all = Limits::default();
    for limits in [Limits { members: 20, ..all }, Limits { groups: 4, ..all }, Limits { entries: 31, ..all }] {
        let masters = Masters::new();
        masters.put(&pod("db", "db", "n1", "10.244.1.2"));
        add_greedy_namespace(&masters, 30);
        let mut node = Node::new(&masters, 1, limits);
        masters.put(&db_policy("db", &["web"]));
        node.catch_up().await;
        for number in 2..6 {
            masters.put(&pod(&format!("web{number}"), "web", "n2", &format!("10.244.2.{number}")));
        }
        node.catch_up().await;
        let id = node.model.policies["a/db"].groups().next().unwrap();
        assert_eq!(node.model.groups[&id].1.0.len(), 4, "{limits:?}");
        assert!(node.model.summary.problem.as_ref().is_some_and(|it| it.contains("b/greedy")), "{limits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn selectors_without_an_index_cost_a_bounded_number_of_reads() {
    for (limits, most) in [(Limits::default(), 70 * 50), (Limits { members: 200, ..Limits::default() }, 500)] {
        let masters = Masters::new();
        for number in 0..49 {
            masters.put(&pod(&format!("p{number}"), "web", "n2", ""));
        }
        add_greedy_namespace(&masters, 1000);
        let before = masters.store.current().visits();
        let node = Node::new(&masters, 1, limits);
        let reads = masters.store.current().visits() - before;
        assert!(reads < most && node.model.summary.problem.is_some(), "{reads} reads within {limits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn peer_group_over_the_member_limit_resolves_no_named_ports() {
    let masters = Masters::new();
    let mut node = with_db(&masters, Limits { members: 1, ..Limits::default() });
    let to_web = json!([{"to": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": "http"}]}]);
    masters.put(&policy("a", "db", json!({"egress": to_web})));
    for (number, expected) in [(2, 1), (3, 0)] {
        let mut web = pod(&format!("web{number}"), "web", "n2", &format!("10.244.2.{number}"));
        web["spec"]["containers"] = json!([{"name": "main", "ports": [{"name": "http", "containerPort": 80}]}]);
        masters.put(&web);
        assert_eq!(node.enforcement().await.named_ports.values().map(|ports| ports.len()).sum::<usize>(), expected);
    }
}
