//! Usage reports of agents, and `metrics.k8s.io`.

use store::usage::NAMES_MAX;

use super::*;

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";
const USAGE: &str = "/barque/v1/usage";
/// 2026-01-01T00:00:00Z.
const SAMPLED_MS: i64 = 1_767_225_600_000;

/// Stores a pod in the namespace `d`. Its uid is its name.
fn stored_pod(name: &str, node: &str, phase: &str) -> Change {
    let mut value = pod(name);
    value["metadata"] = json!({"namespace": "d", "name": name, "uid": name, "labels": {"app": name}});
    value["spec"]["nodeName"] = json!(node);
    value["status"] = json!({"phase": phase});
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap());
    Change::Put { key: Key::new("pods", "d", name), object }
}

fn sample(name: &str) -> Value {
    json!({"namespace": "d", "name": name, "uid": name, "timestampMs": SAMPLED_MS, "windowMs": 5_020, "containers": [
        {"name": "main", "cpuNanocores": 250_000_000, "memoryBytes": 64 << 20},
        {"name": "side", "cpuNanocores": 1_234_567, "memoryBytes": 4_096}]})
}

fn report(node: &str, pods: Vec<Value>) -> Value {
    let usage =
        json!({"timestampMs": SAMPLED_MS, "windowMs": 5_000, "cpuNanocores": 2_000_000_000, "memoryBytes": 1 << 30});
    json!({"node": node, "usage": usage, "pods": pods})
}

async fn send(world: &World, caller: Caller, report: &Value) -> Answer {
    world.send(caller, "POST", USAGE, &[], report.to_string().as_bytes()).await
}

/// The nodes `n1` and `n2`, of which `n1` has reported the pods `db`, `done` and `web`, but not `new`.
async fn measured() -> World {
    let world = World::governed().await;
    for name in ["n1", "n2"] {
        world.post("/api/v1/nodes", &json!({"metadata": {"name": name, "labels": {"zone": name}}})).await.expect(201);
    }
    let pods = [("db", "Running"), ("done", "Succeeded"), ("new", "Running"), ("web", "Running")];
    world.direct.write(pods.map(|(name, phase)| stored_pod(name, "n1", phase)).into());
    send(&world, node("n1"), &report("n1", ["db", "done", "web"].map(sample).into())).await.expect(200);
    world
}

async fn names(world: &World, path: &str) -> Vec<String> {
    let list = world.get(&format!("{METRICS}/{path}")).await.expect(200);
    let name = |item: &Value| item["metadata"]["name"].as_str().unwrap().to_owned();
    list["items"].as_array().unwrap().iter().map(name).collect()
}

#[tokio::test]
async fn metrics_v1_and_v1beta1_have_timestamp_window_and_usage() {
    let world = measured().await;
    for version in ["metrics.k8s.io/v1", "metrics.k8s.io/v1beta1"] {
        let mut pod = world.get(&format!("/apis/{version}/namespaces/d/pods/web")).await.expect(200);
        assert!(pod["metadata"].as_object_mut().unwrap().remove("creationTimestamp").is_some());
        let expected = json!({
            "kind": "PodMetrics", "apiVersion": version, "timestamp": "2026-01-01T00:00:00Z", "window": "5.02s",
            "metadata": {"name": "web", "namespace": "d", "labels": {"app": "web"}},
            "containers": [
                {"name": "main", "usage": {"cpu": "250m", "memory": "64Mi"}},
                {"name": "side", "usage": {"cpu": "1234567n", "memory": "4Ki"}}],
        });
        assert_eq!(pod, expected);
        let nodes = world.get(&format!("/apis/{version}/nodes")).await.expect(200);
        assert_eq!((&nodes["kind"], &nodes["apiVersion"]), (&json!("NodeMetricsList"), &json!(version)));
        let node = &nodes["items"][0];
        assert_eq!((&node["usage"], &node["window"]), (&json!({"cpu": "2", "memory": "1Gi"}), &json!("5s")));
    }
}

#[tokio::test]
async fn only_selected_objects_with_a_sample_are_listed() {
    let world = measured().await;
    for (path, expected) in [
        ("nodes", &["n1"][..]),
        ("nodes?labelSelector=zone%3Dn2", &[]),
        ("pods", &["db", "web"]),
        ("pods?limit=1", &["db", "web"]),
        ("pods?fieldSelector=metadata.name%3Ddb", &["db"]),
        ("pods?fieldSelector=spec.nodeName%3Dn2", &[]),
        ("namespaces/d/pods?labelSelector=app%3Dweb", &["web"]),
        ("namespaces/default/pods", &[]),
    ] {
        assert_eq!(names(&world, path).await, expected, "{path}");
    }
    let mut successor = pod("web");
    successor["spec"]["nodeName"] = json!("n1");
    world.direct.write(vec![Change::Delete { key: Key::new("pods", "d", "web") }]);
    world.post("/api/v1/namespaces/d/pods", &successor).await.expect(201);
    let running = json!({"status": {"phase": "Running"}});
    world.patch("/api/v1/namespaces/d/pods/web/status", "merge-patch", &running).await.expect(200);
    assert_eq!(names(&world, "pods").await, ["db"], "a pod does not inherit the sample of its predecessor");
}

#[tokio::test]
async fn memory_that_a_node_cannot_measure_is_left_out() {
    let (world, mut web) = (measured().await, sample("web"));
    web["containers"][0]["memoryBytes"] = json!(0);
    send(&world, node("n1"), &report("n1", vec![web])).await.expect(200);
    let pod = world.get(&format!("{METRICS}/namespaces/d/pods/web")).await.expect(200);
    assert_eq!(pod["containers"][0]["usage"], json!({"cpu": "250m"}));
}

#[tokio::test]
async fn unservable_metrics_requests_return_the_reason() {
    let world = measured().await;
    for (path, code, words) in [
        ("nodes/n2", 404, "nodemetrics.metrics.k8s.io \"n2\" not found: its agent has reported no usage"),
        ("nodes/n3", 404, "nodes \"n3\" not found"),
        ("namespaces/d/pods/new", 404, "has only just started"),
        ("namespaces/d/pods/done", 404, "the pod is not running"),
        ("namespaces/d/pods/other", 404, "pods \"other\" not found"),
        ("pods/web", 404, "could not find"),
        ("volumes", 404, "could not find"),
        ("namespaces/d/nodes", 404, "could not find"),
        ("nodes/n1/status", 404, "could not find"),
        ("pods?watch=1", 405, "does not allow"),
        ("pods?fieldSelector=colour%3Dred", 400, "colour"),
    ] {
        let status = world.get(&format!("{METRICS}/{path}")).await.expect(code);
        assert!(status["message"].as_str().unwrap().contains(words), "{path}: {status}");
    }
    world.post(&format!("{METRICS}/nodes"), &json!({})).await.expect(405);
    world.delete(&format!("{METRICS}/namespaces/d/pods")).await.expect(405);
    world.direct.fail(Some(Error::Unavailable("no leader".into())));
    world.get(&format!("{METRICS}/nodes")).await.expect(503);
    send(&world, node("n1"), &report("n1", Vec::new())).await.expect(503);
}

#[tokio::test]
async fn metrics_are_served_as_table_or_metadata_and_as_json_if_protobuf_is_preferred() {
    let world = measured().await;
    for (path, rows) in [("namespaces/d/pods", 2), ("namespaces/d/pods/db", 1)] {
        let accept = "application/json;as=Table;v=v1;g=meta.k8s.io";
        let table = world.accepting(&format!("{METRICS}/{path}"), accept).await.expect(200);
        assert_eq!((&table["kind"], table["rows"].as_array().unwrap().len()), (&json!("Table"), rows));
        assert_eq!(table["columnDefinitions"][1]["name"], "cpu");
        assert_eq!(table["rows"][0]["cells"], json!(["db", "251234567n", "65540Ki", "5.02s"]));
        assert_eq!(table["rows"][0]["object"]["metadata"]["namespace"], "d");
    }
    for (accept, kind) in [
        ("application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io", "PartialObjectMetadata"),
        // What `kubectl top` sends.
        ("application/vnd.kubernetes.protobuf, */*", "NodeMetrics"),
    ] {
        let list = world.accepting(&format!("{METRICS}/nodes"), accept).await.expect(200);
        assert_eq!(list["kind"], format!("{kind}List"));
        assert_eq!(list["items"][0]["kind"].as_str(), (kind != "NodeMetrics").then_some(kind));
    }
}

#[tokio::test]
async fn pod_metrics_list_spanning_several_batches_contains_every_sampled_pod() {
    let world = World::new().await;
    let all: Vec<String> = (0..3 * NAMES_MAX + 1).map(|number| format!("p{number:04}")).collect();
    world.direct.write(all.iter().map(|name| stored_pod(name, "n1", "Running")).collect());
    for sampled in [&all[..], &all[..1], &all[2 * NAMES_MAX - 1..=2 * NAMES_MAX], &[]] {
        send(&world, node("n1"), &report("n1", sampled.iter().map(|name| sample(name)).collect())).await.expect(200);
        assert_eq!(names(&world, "pods").await, sampled);
    }
}

#[tokio::test]
async fn node_may_report_usage_only_for_itself_and_its_own_pods() {
    let world = measured().await;
    for caller in [node("n2"), admin()] {
        send(&world, caller, &report("n1", Vec::new())).await.expect(403);
    }
    send(&world, node("n2"), &report("n2", ["new", "invented"].map(sample).into())).await.expect(200);
    assert_eq!(names(&world, "nodes").await, ["n1", "n2"]);
    assert_eq!(names(&world, "pods").await, ["db", "web"]);
    assert_eq!(world.direct.liveness.usage().pod("d", "invented"), None);

    let (mut absurd, mut former) = (sample("db"), sample("web"));
    absurd["containers"][0]["memoryBytes"] = json!(u64::MAX);
    former["uid"] = json!("former");
    send(&world, node("n1"), &report("n1", vec![absurd, former, sample("new")])).await.expect(200);
    assert_eq!(names(&world, "pods").await, ["new"]);
    assert_eq!(world.direct.liveness.usage().pod("d", "web"), None);
    send(&world, node("n1"), &json!({"node": "n1", "pods": [{"name": 7}]})).await.expect(400);
    send(&world, node("n1"), &json!({"node": "n1", "pods": [], "other": "x".repeat(1 << 20)})).await.expect(413);
}

#[tokio::test]
async fn reading_metrics_requires_a_view_or_edit_role_in_the_requested_scope() {
    let world = measured().await;
    let viewer = binding("viewer", "ClusterRole", "view", "jo");
    world.post(&format!("{}/rolebindings", rbac_in("d")), &viewer).await.expect(201);
    let editor = binding("editor", "ClusterRole", "edit", "kim");
    world.post(&format!("{RBAC}/clusterrolebindings"), &editor).await.expect(201);
    for (user, path, code) in [
        ("jo", "namespaces/d/pods", 200),
        ("jo", "namespaces/d/pods/web", 200),
        ("jo", "pods", 403),
        ("jo", "nodes", 403),
        ("kim", "nodes", 200),
        ("eve", "namespaces/d/pods", 403),
    ] {
        assert_eq!(world.by(user, "GET", &format!("{METRICS}/{path}"), &Value::Null).await.code, code, "{user} {path}");
    }
}
