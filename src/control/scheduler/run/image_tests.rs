//! The rules that follow from imports and standbys, and the cost of a change of a node's images.

use image_model::api::CAPABLE_ANNOTATION;
use image_model::{Digest, Holding, Image, Import, Standby};
use objects::{Key, Object};
use serde_json::{Value, json};
use state::Change;

use super::engine_tests::{Stepper, on};
use super::tests::{node, pod, put};
use super::*;

fn image(architecture: &str) -> Image {
    Image { digest: Digest::of(architecture.as_bytes()), architecture: architecture.to_owned(), size_bytes: 1 << 20 }
}

fn record(stepper: &Stepper, key: Key, object: Object) {
    stepper.direct.write(vec![Change::Put { key, object: Arc::new(object) }]);
}

fn import(stepper: &Stepper, architectures: &[&str]) {
    let images = architectures.iter().map(|architecture| image(architecture)).collect();
    let import = Import { name: "app:1".parse().unwrap(), images, time: base::clock::now(), user: "u".into() };
    record(stepper, import.key(), import.object().unwrap());
}

/// A pod of the ReplicaSet `web`.
fn replica(name: &str, image: &str) -> Value {
    let mut pod = pod(name, "1");
    pod["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web", "controller": true}]);
    pod["spec"]["containers"][0]["image"] = json!(image);
    pod
}

/// The nodes `home`, `standby` and `large`, which has the best scores. The first two hold the image of `web`.
async fn cluster_with_standby(change_home: fn(&mut Value)) -> Stepper {
    let stepper = Stepper::new();
    let mut home = node("home", "4");
    change_home(&mut home);
    for node in [home, node("standby", "2"), node("large", "64")] {
        put(&stepper.store, node).await;
    }
    let standby = Standby {
        resource: "replicasets.apps".into(),
        namespace: "d".into(),
        name: "web".into(),
        uid: "web".into(),
        home: "home".into(),
        node: "standby".into(),
        images: vec![("app:1".parse().unwrap(), image("amd64"))],
    };
    record(&stepper, standby.key(), standby.object().unwrap());
    for node in ["home", "standby"] {
        let holding =
            Holding { node: node.into(), node_uid: node.into(), digest: image("amd64").digest, is_unsendable: false };
        record(&stepper, holding.key(), holding.object().unwrap());
    }
    stepper
}

fn lose(node: &mut Value) {
    node["status"]["conditions"][0]["status"] = json!("Unknown");
}

fn cordon(node: &mut Value) {
    node["spec"]["unschedulable"] = json!(true);
}

fn prefer_large(pod: &mut Value) {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["large"]}]});
    pod["spec"]["affinity"] = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]}});
}

#[tokio::test]
async fn replacement_goes_to_the_standby_while_its_home_takes_no_pods() {
    type Edit = fn(&mut Value);
    let cases: [(&str, Edit, Edit, &str); 7] = [
        ("lost home", lose, |_| {}, "standby"),
        ("drain", cordon, |_| {}, "standby"),
        ("healthy home", |_| {}, |_| {}, "large"),
        ("preference after a loss", lose, prefer_large, "standby"),
        ("preference in a drain", cordon, prefer_large, "large"),
        ("no room", lose, |pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("3"), "large"),
        ("later owner of that name", lose, |pod| pod["metadata"]["ownerReferences"][0]["uid"] = json!("new"), "large"),
    ];
    for (case, change_home, change_pod, expected) in cases {
        let mut stepper = cluster_with_standby(change_home).await;
        let mut replacement = replica("new", "app:1");
        change_pod(&mut replacement);
        put(&stepper.store, replacement).await;
        stepper.settle().await;
        assert_eq!(stepper.node_of("new"), expected, "{case}");
    }
}

#[tokio::test]
async fn only_the_first_of_several_replacements_goes_to_the_standby() {
    let mut stepper = cluster_with_standby(lose).await;
    for pod in [on("home", replica("old", "app:1")), replica("first", "app:1"), replica("second", "app:1")] {
        put(&stepper.store, pod).await;
    }
    stepper.settle().await;
    assert_eq!([stepper.node_of("first"), stepper.node_of("second")], ["standby", "large"]);
}

#[tokio::test]
async fn standby_without_the_image_is_not_preferred() {
    let mut stepper = cluster_with_standby(lose).await;
    stepper.settle().await;
    stepper.direct.write(vec![Change::Delete { key: Holding::key_of(&image("amd64").digest, "standby") }]);
    put(&stepper.store, replica("new", "app:1")).await;
    stepper.settle().await;
    assert_eq!(stepper.node_of("new"), "large");
}

#[tokio::test]
async fn imported_image_excludes_the_nodes_of_other_architectures() {
    let mut stepper = Stepper::new();
    for (name, cpu) in [("amd64", "64"), ("arm64", "2")] {
        let mut node = node(name, cpu);
        node["metadata"]["labels"]["kubernetes.io/arch"] = json!(name);
        node["metadata"]["annotations"][CAPABLE_ANNOTATION] = json!("true");
        put(&stepper.store, node).await;
    }
    import(&stepper, &["arm64"]);
    // The first pod leaves a ranking that the second must not copy.
    for (name, image, expected) in [("other", "other:1", "amd64"), ("imported", "docker.io/library/app:1", "arm64")] {
        let mut pod = pod(name, "1");
        pod["spec"]["containers"][0]["image"] = json!(image);
        put(&stepper.store, pod).await;
        stepper.settle().await;
        assert_eq!(stepper.node_of(name), expected);
    }

    import(&stepper, &["riscv64"]);
    put(&stepper.store, replica("waiting", "app:1")).await;
    stepper.settle().await;
    let waiting = stepper.store.current().get(&Key::new("pods", "d", "waiting")).unwrap().to_value().unwrap();
    let message = waiting["status"]["conditions"][0]["message"].as_str().unwrap();
    assert!(message.contains("2 node(s) didn't match the architecture of the imported image app:1"), "{message}");

    import(&stepper, &["riscv64", "amd64"]);
    stepper.settle().await;
    assert_eq!(stepper.node_of("waiting"), "amd64");
}

#[tokio::test]
async fn imported_image_excludes_a_node_until_its_agent_is_upgraded() {
    let mut stepper = Stepper::new();
    let mut old = node("old", "64");
    old["metadata"]["labels"]["kubernetes.io/arch"] = json!("amd64");
    put(&stepper.store, old.clone()).await;
    import(&stepper, &["amd64"]);
    put(&stepper.store, replica("other", "other:1")).await;
    put(&stepper.store, replica("waiting", "app:1")).await;
    stepper.settle().await;
    assert_eq!(stepper.node_of("other"), "old");
    let waiting = stepper.store.current().get(&Key::new("pods", "d", "waiting")).unwrap().to_value().unwrap();
    let message = waiting["status"]["conditions"][0]["message"].as_str().unwrap();
    assert!(message.contains("1 node(s) needed an upgrade of Barque for the imported image app:1"), "{message}");

    old["metadata"]["annotations"][CAPABLE_ANNOTATION] = json!("true");
    put(&stepper.store, old).await;
    stepper.settle().await;
    assert_eq!(stepper.node_of("waiting"), "old");
}

#[tokio::test]
async fn new_image_on_a_node_outdates_only_the_rankings_that_use_it() {
    const NODES: usize = 40;
    let mut stepper = Stepper::new();
    for number in 0..NODES {
        put(&stepper.store, node(&format!("n{number}"), "64")).await;
    }
    put(&stepper.store, pod("unschedulable", "65")).await;
    put(&stepper.store, replica("first", "app:1")).await;
    stepper.settle().await;

    for (name, pulled, is_ranked_again) in [("second", "other:1", false), ("third", "app:1", true)] {
        let mut changed = node("n7", "64");
        changed["status"]["images"] = json!([{"names": [pulled], "sizeBytes": 1 << 30}]);
        put(&stepper.store, changed).await;
        assert!(!stepper.settle().await, "the unschedulable pod was tried again");

        let before = stepper.engine.planner.evaluations();
        put(&stepper.store, replica(name, "app:1")).await;
        stepper.settle().await;
        assert_eq!(stepper.engine.planner.evaluations() - before >= NODES, is_ranked_again, "{pulled}");
    }
}
