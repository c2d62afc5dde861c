//! Tests of what the control plane may write.

use std::sync::Arc;

use objects::{Key, Object, canonical, kind};
use serde_json::{Value, json};
use state::Change;
use store::testing::DirectProposer;
use store::{FencedStore, Store};

use crate::{Draft, Error, Options, Registry, Unreachable, binding, value_of};

/// A leader, whose store holds one namespace.
struct Leader {
    store: Store,
    fenced: FencedStore,
    registry: Registry,
    direct: Arc<DirectProposer>,
}

impl Leader {
    fn start() -> Self {
        let (store, direct) = DirectProposer::start();
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let registry = Registry::new(store.clone(), Arc::new(Unreachable), Options::default());
        let leader = Self { store, fenced, registry, direct };
        leader.put(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d"}}));
        leader
    }

    /// Stores an object as it is.
    fn put(&self, mut value: Value) -> Key {
        value["metadata"]["uid"] = json!("u");
        let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
        let kind = kind::by_kind(&text(&value["apiVersion"]), &text(&value["kind"])).unwrap();
        let key = Key::new(kind.resource(), &text(&value["metadata"]["namespace"]), &text(&value["metadata"]["name"]));
        self.direct.write(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
        key
    }

    async fn edit(&self, key: &Key, mutate: impl FnOnce(&mut Value)) -> Result<Value, Error> {
        let state = self.store.current();
        let mut draft = Draft::new();
        draft.edit(state.get(key).unwrap(), mutate)?;
        draft.commit(&self.fenced).await?;
        value_of(self.store.current().get(key).unwrap())
    }
}

#[tokio::test]
async fn controller_edit_that_fails_validation_is_rejected() {
    let leader = Leader::start();
    let key = leader.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "d"}}));
    let refused = leader.edit(&key, |value| value["metadata"]["labels"] = json!({"a": "x".repeat(64)})).await;
    assert!(refused.unwrap_err().to_string().contains("must be no more than 63"));
    let changed = leader.edit(&key, |value| value["metadata"]["labels"] = json!({"a": "x".repeat(63)})).await;
    assert_eq!(changed.unwrap()["metadata"]["labels"]["a"], "x".repeat(63));
}

#[tokio::test]
async fn setting_an_absent_list_to_empty_causes_no_write() {
    let leader = Leader::start();
    let key = leader.put(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "e", "namespace": "d", "generation": 1}}));
    let state = leader.store.current();
    let mut draft = Draft::new();
    assert!(!draft.edit(state.get(&key).unwrap(), |value| value["endpoints"] = json!([])).unwrap());
    assert!(draft.is_empty());
}

#[tokio::test]
async fn controllers_can_renew_a_secret_that_a_user_made_immutable() {
    let leader = Leader::start();
    let token = leader.put(json!({"apiVersion": "v1", "kind": "Secret", "immutable": true, "data": {"token": "YQ=="},
        "type": "Opaque", "metadata": {"name": "t", "namespace": "d"}}));
    let renewed = leader.edit(&token, |value| value["data"]["token"] = json!("Yg==")).await.unwrap();
    assert_eq!((&renewed["data"]["token"], &renewed["immutable"]), (&json!("Yg=="), &json!(true)));
}

#[tokio::test]
async fn controllers_may_write_loopback_addresses_to_endpoints() {
    let leader = Leader::start();
    let subsets = json!([{"addresses": [{"ip": "127.0.0.1"}], "ports": [{"port": 6443}]}]);
    let endpoints = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "e", "namespace": "d"}, "subsets": subsets});
    let mut draft = Draft::new();
    let kind = kind::by_kind("v1", "Endpoints").unwrap();
    let key = draft.create(&leader.registry, &leader.store.current(), kind, endpoints).await.unwrap();
    draft.commit(&leader.fenced).await.unwrap();
    let moved =
        leader.edit(&key, |value| value["subsets"][0]["addresses"][0]["ip"] = json!("127.0.0.2")).await.unwrap();
    assert_eq!(moved["subsets"][0]["addresses"][0]["ip"], "127.0.0.2");
}

/// Canonical pods with every combination of some optional fields.
fn pod_variants() -> Vec<Value> {
    let condition =
        |status: &str| json!({"type": "PodScheduled", "status": status, "lastTransitionTime": "2020-01-01T00:00:00Z"});
    let options = [
        ("metadata", "generation", json!(3)),
        ("metadata", "annotations", json!({"a": "\"spec\":{\\\n\u{1}é"})),
        ("spec", "nodeName", json!("other")),
        ("spec", "nodeSelector", json!({"nodeName": "}\""})),
        ("spec", "schedulerName", json!("s")),
        ("status", "nominatedNodeName", json!("n")),
        ("status", "conditions", json!([{"type": "Ready", "status": "False"}, condition("False")])),
        ("status", "conditions", json!([condition("True")])),
    ];
    let variant = |bits: usize| {
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": "Pending"},
            "metadata": {"name": format!("p{bits}"), "namespace": "d", "uid": "u", "labels": {"app": "a"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]}});
        for (_, (part, field, value)) in options.iter().enumerate().filter(|(at, _)| (bits >> at) & 1 == 1) {
            pod[*part][*field] = value.clone();
        }
        canonical::canonicalize(kind::by_kind("v1", "Pod").unwrap(), &mut pod).unwrap();
        pod
    };
    (0..1 << options.len()).map(variant).collect()
}

#[tokio::test]
async fn binding_spliced_into_stored_bytes_equals_binding_the_parsed_pod() {
    let (leader, kind, now) = (Leader::start(), kind::by_kind("v1", "Pod").unwrap(), base::clock::now());
    leader.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}));
    for mut pod in pod_variants() {
        let key = leader.put(pod.clone());
        let mut draft = Draft::new();
        draft.bind(leader.store.current().get(&key).unwrap(), "n1", "u", now).unwrap();
        draft.commit(&leader.fenced).await.unwrap();
        binding::assign(&mut pod, "n1", now);
        canonical::canonicalize(kind, &mut pod).unwrap();
        assert_eq!(*leader.store.current().get(&key).unwrap().object, Object::new(kind, &pod).unwrap());
    }
}

#[tokio::test]
async fn a_pod_is_marked_unschedulable_once_per_message() {
    let (leader, kind, now) = (Leader::start(), kind::by_kind("v1", "Pod").unwrap(), base::clock::now());
    for pod in pod_variants().into_iter().step_by(7) {
        let key = leader.put(pod.clone());
        for (message, changes) in [("full", true), ("full", false), ("tainted", true)] {
            let mut draft = Draft::new();
            draft.mark_unschedulable(leader.store.current().get(&key).unwrap(), message, now).unwrap();
            assert_eq!(draft.is_empty(), !changes);
            draft.commit(&leader.fenced).await.unwrap();
            let state = leader.store.current();
            let stored = state.get(&key).unwrap();
            let mut marked = value_of(stored).unwrap();
            assert_eq!(objects::conditions::field(&marked["status"], "PodScheduled", "message"), message);
            assert_eq!((&marked["metadata"], &marked["spec"]), (&pod["metadata"], &pod["spec"]));
            canonical::canonicalize(kind, &mut marked).unwrap();
            assert_eq!(*stored.object, Object::new(kind, &marked).unwrap());
        }
    }
}

#[tokio::test]
async fn status_edit_of_stored_bytes_equals_editing_the_parsed_pod() {
    let (leader, kind) = (Leader::start(), kind::by_kind("v1", "Pod").unwrap());
    let change = |status: &mut Value| {
        status["phase"] = json!("Running");
        status["message"] = json!("");
    };
    for mut pod in pod_variants().into_iter().step_by(7) {
        let key = leader.put(pod.clone());
        let read = Arc::clone(leader.store.current().get(&key).unwrap());
        let mut draft = Draft::new();
        draft.edit_pod_status(&read, |_| {}).unwrap();
        assert!(draft.is_empty());
        draft.edit_pod_status(&read, change).unwrap();
        draft.commit(&leader.fenced).await.unwrap();
        change(&mut pod["status"]);
        canonical::canonicalize(kind, &mut pod).unwrap();
        assert_eq!(*leader.store.current().get(&key).unwrap().object, Object::new(kind, &pod).unwrap());

        let mut outdated = Draft::new();
        outdated.edit_pod_status(&read, change).unwrap();
        assert!(outdated.commit(&leader.fenced).await.is_err());
    }
}

#[tokio::test]
async fn each_part_of_a_split_draft_charges_quotas_and_checks_preconditions() {
    for (is_interrupted, created) in [(false, 4), (true, 1)] {
        let leader = Leader::start();
        let quota = leader.put(json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "d"},
            "spec": {"hard": {"configmaps": "9"}}, "status": {"hard": {"configmaps": "9"}, "used": {"configmaps": "0"}}}));
        let owner = leader.put(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
        let (state, mut draft) = (leader.store.current(), Draft::new());
        for name in ["a", "b", "c", "d"] {
            let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "d"},
                "data": {"a": "x".repeat(1_000_000)}});
            draft.create(&leader.registry, &state, kind::by_kind("v1", "ConfigMap").unwrap(), large).await.unwrap();
            draft.allow_split();
        }
        draft.require_unchanged(state.get(&owner).unwrap());
        if is_interrupted {
            let delete = |direct: &DirectProposer| drop(direct.write(vec![Change::Delete { key: owner }]));
            leader.direct.before_next_proposal(|direct| direct.before_next_proposal(delete));
        }
        assert_eq!(draft.commit(&leader.fenced).await.is_err(), is_interrupted);
        let state = leader.store.current();
        assert_eq!(state.count(&"configmaps".into()), created);
        assert_eq!(value_of(state.get(&quota).unwrap()).unwrap()["status"]["used"]["configmaps"], created.to_string());
    }
}

#[tokio::test]
async fn controller_edit_drops_managed_fields_only_if_they_make_the_object_too_large() {
    let (leader, field) = (Leader::start(), format!("f:{}", "x".repeat(1_000_000)));
    let entry = json!({"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {field: {}}});
    let key = leader.put(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "namespace": "d", "managedFields": [entry]}}));
    for (bytes, are_kept) in [(500_000, true), (700_000, false)] {
        let edited = leader.edit(&key, |value| value["data"] = json!({"a": "x".repeat(bytes)})).await.unwrap();
        assert_eq!(edited["metadata"]["managedFields"].is_array(), are_kept);
    }
}
