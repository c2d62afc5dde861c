//! Workloads that ask for pods without end: too many replicas, or pods that their node rejects.

use super::*;

/// A cluster without an agent, in which pods stay pending.
async fn started() -> World {
    let world = World::start(&[]).await;
    let account = Key::new("serviceaccounts", "default", "default");
    world.until("the namespace is there", |world| world.value(&account).is_some()).await;
    world
}

fn workload(kind: &str, name: &str, replicas: i32) -> Value {
    let mut value = deployment(replicas.into(), "a");
    value["kind"] = json!(kind);
    value["metadata"]["name"] = json!(name);
    if kind == "StatefulSet" {
        value["spec"]["podManagementPolicy"] = json!("Parallel");
    }
    if kind == "Job" {
        value["apiVersion"] = json!("batch/v1");
        value["spec"] = json!({"parallelism": replicas, "template": value["spec"]["template"]});
        value["spec"]["template"]["spec"]["restartPolicy"] = json!("Never");
    }
    value
}

fn pods_of(world: &World, name: &str) -> Vec<Key> {
    let state = world.store.current();
    state.list(&"pods".into()).filter(|pod| pod.key.name.starts_with(name)).map(|pod| pod.key.clone()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runaways_are_refused_while_their_neighbor_gets_pods() {
    let world = started().await;
    world.store.set_bytes_max(2 << 20);
    for kind in ["ReplicaSet", "StatefulSet", "Job"] {
        world.create(workload(kind, &kind.to_lowercase(), i32::MAX));
        let words = format!("the cluster is full for pods of {kind}");
        let is_refusal = |event: &Value| event["message"].as_str().unwrap().contains(&words);
        world.until(&words, |world| world.list("events", "default").iter().any(is_refusal)).await;
    }
    world.create(workload("Deployment", "shop", 2));
    world.until("the neighbor has pods", |world| pods_of(world, "shop").len() == 2).await;
    assert!(world.store.current().bytes() < 1 << 20);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rejected_pods_are_replaced_with_a_backoff_and_do_not_pile_up() {
    for kind in ["ReplicaSet", "StatefulSet"] {
        let world = started().await;
        world.create(workload(kind, "web", 1));
        let has_new_pod = |world: &World| world.live_pods().iter().any(|pod| pod["status"]["phase"] == "Pending");
        world.until("the first pod", has_new_pod).await;
        let mut delays = Vec::new();
        for _ in 0..5 {
            let [key] = <[Key; 1]>::try_from(pods_of(&world, "web")).unwrap();
            let mut pod = world.value(&key).unwrap();
            pod["status"] = json!({"phase": "Failed", "reason": "OutOfcpu", "message": "Pod was rejected: no room"});
            let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap());
            world.put(vec![Change::Put { key, object }]);
            let rejected_at = Instant::now();
            world.until("the next pod", has_new_pod).await;
            delays.push(rejected_at.elapsed().as_secs());
        }
        assert_eq!(delays, [0, 1, 2, 4, 8], "{kind}");
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn stateful_set_scales_down_in_a_full_cluster_that_refuses_its_missing_pod() {
    for policy in ["Parallel", "OrderedReady"] {
        scale_down_without_the_first_pod(policy).await;
    }
}

async fn scale_down_without_the_first_pod(policy: &str) {
    let world = started().await;
    let set = world.create(workload("StatefulSet", "web", 5));
    world.until("all pods", |world| pods_of(world, "web").len() == 5).await;
    world.edit(&set, |set| set["spec"]["podManagementPolicy"] = json!(policy));
    world.store.set_bytes_max(1);
    world.put(vec![Change::Delete { key: Key::new("pods", "default", "web-0") }]);
    world.edit(&set, |set| set["spec"]["replicas"] = json!(2));
    let left = [Key::new("pods", "default", "web-1")];
    world.until("the surplus pods are gone", |world| pods_of(world, "web") == left).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn small_cluster_keeps_32_terminated_pods_for_each_mib() {
    let world = started().await;
    world.store.set_bytes_max(2 << 20);
    for number in 0..70 {
        let key = world.create(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("done-{number}"), "namespace": "default"},
            "spec": {"containers": [{"name": "c", "image": "i"}]}}));
        let mut pod = world.value(&key).unwrap();
        pod["status"] = json!({"phase": "Succeeded"});
        let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap());
        world.put(vec![Change::Put { key, object }]);
    }
    world.until("the oldest are deleted", |world| pods_of(world, "done").len() == 64).await;
    world.stop().await;
}
