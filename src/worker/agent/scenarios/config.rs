//! Tests of the ConfigMaps that new pods and restarted containers get.

use super::*;
use pods::config::{ConfigCache, Freshness, volume_references};
use testkit::until_async;

fn set_colour(cluster: &Cluster, colour: &str) {
    cluster.put("/api/v1/namespaces/ns/configmaps/cm", json!({"metadata": {"name": "cm"}, "data": {"COLOUR": colour}}));
}

/// A pod that prints the colour in its environment, and has it in a volume too.
fn painter(name: &str) -> Value {
    let mut spec = server();
    spec["volumes"] = json!([{"name": "v", "configMap": {"name": "cm"}}]);
    spec["containers"][0]["command"] = json!(["sh", "-c", "echo $COLOUR; exec serve"]);
    spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "cm"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/colour", "subPath": "COLOUR"}]);
    let mut pod = pod(spec);
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["uid"] = json!(name);
    pod
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_pods_and_restarted_containers_get_the_current_config_map_values() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let started_with = async |name: &str, attempt: u32, colour: &str| {
        let is_wanted = |container: &runtime::Container| container.pod.name == name && container.attempt == attempt;
        let container = until_async("a container", async || running(&sim).await.into_iter().find(is_wanted)).await;
        let file = dir.path().join("pods").join(name).join("volumes/v/COLOUR");
        assert_eq!(std::fs::read_to_string(file).unwrap(), colour);
        until_async("the colour in its log", async || {
            let response = server::ask(agent.port, "GET", &format!("/containerLogs/ns/{name}/a"), &[]).await;
            let (_, log) = server::text(response).await;
            if log.lines().last() == Some(colour) { Ok(()) } else { Err(log) }
        })
        .await;
        container
    };
    for (name, colour) in [("first", "red"), ("second", "green")] {
        set_colour(&cluster, colour);
        cluster.put(&format!("/api/v1/namespaces/ns/pods/{name}"), painter(name));
        started_with(name, 0, colour).await;
    }
    let container = started_with("second", 0, "green").await;
    assert!(container.image_ref.starts_with("docker.io/library/web@sha256:"), "{container:?}");
    until_async("the digest in the status", async || {
        let pod = cluster.get("/api/v1/namespaces/ns/pods/second").unwrap();
        pod["status"]["containerStatuses"][0]["imageID"] == container.image_ref
    })
    .await;
    set_colour(&cluster, "blue");
    sim.end(&container.id, 1, false).unwrap();
    started_with("second", 1, "blue").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_masters_restarts_use_cached_config_maps_and_new_pods_wait() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let endpoints = Endpoints::in_order([master.address.into()]).unwrap();
    let client = Client::new(endpoints, tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap());
    let cache = ConfigCache::new(Arc::new(client));
    let mut wanted = painter("p");
    let absent = json!({"name": "w", "secret": {"secretName": "absent", "optional": true}});
    wanted["spec"]["volumes"].as_array_mut().unwrap().push(absent);
    let references = volume_references(&serde_json::from_value(wanted).unwrap());
    set_colour(&cluster, "red");
    let known = cache.bundle("ns", &references, Freshness::Current).await.unwrap();
    master.kill().await;
    until_async("a new pod has to wait", async || cache.bundle("ns", &references, Freshness::Current).await.is_err())
        .await;
    assert_eq!(cache.bundle("ns", &references, Freshness::CurrentOrLastKnown).await, Ok(known));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subpath_of_a_writable_volume_is_reported_if_docker_does_not_share_mounts() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), Cluster::at(10));
    let options = SimOptions { engine: "docker", ..SimOptions::default() };
    let sim = Sim::open(Scope::new("scenario", "n").unwrap(), options).unwrap();
    let master = Master::start(&cluster).await;
    set_colour(&cluster, "red");
    let mut spec = server();
    spec["volumes"] = json!([{"name": "config", "configMap": {"name": "cm"}}, {"name": "whole", "emptyDir": {}},
        {"name": "part", "emptyDir": {}}]);
    // The event names the first unprotected mount.
    spec["containers"][0]["volumeMounts"] = json!([{"name": "config", "mountPath": "/a", "subPath": "COLOUR"},
        {"name": "whole", "mountPath": "/b"}, {"name": "part", "mountPath": "/c", "subPath": "data"}]);
    cluster.put(POD, pod(spec));
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    ready(&cluster).await;
    let is_wanted = |event: &Value| event["reason"] == "UnprotectedSubPath";
    let event = until_async("the event", async || cluster.all("/events/").into_iter().find(is_wanted)).await;
    assert_eq!(event["type"], "Warning");
    assert!(event["message"].as_str().unwrap().contains("volume \"part\""), "{event}");
    agent.stop().await;
}
