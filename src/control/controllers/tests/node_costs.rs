//! Changes of nodes, Services and volumes read no more objects in a cluster that is ten times as large.
//!
//! The clock is simulated: it advances only when all controllers are idle.

use super::*;

const SMALL: usize = 10;
const LARGE: usize = 100;

fn node(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

/// A pod that uses the claim and is selected by the Service of its name.
fn pod(name: &str, node: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default", "labels": {"app": name}},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "a"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}})
}

fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"app": name}, "clusterIP": "None", "ports": [{"port": 80}]}})
}

/// Creates a claim, and a volume of a storage driver that only one node reaches.
fn create_storage(world: &World, name: &str, node: &str) {
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    world.create(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks",
            "claimRef": {"namespace": "default", "name": name}, "csi": {"driver": "disks.example.com", "volumeHandle": name},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}}}}));
    world.create(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default"}, "spec": {"storageClassName": "disks",
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
}

fn set_status(world: &World, key: &Key, status: Value) {
    let mut value = world.value(key).unwrap();
    value["status"] = status;
    let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
    world.put(vec![Change::Put { key: key.clone(), object }]);
}

/// The objects that the controllers visit for each change, in a cluster with `size` objects of each kind.
async fn visits(size: usize) -> Vec<(&'static str, u64)> {
    let (store, direct) = DirectProposer::start();
    let world = World::lead(store, direct, Network::DEFAULT);
    let idle = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    idle(1).await;
    for name in (0..size).map(|number| format!("other-{number}")) {
        world.create(node(&name));
        world.create(service(&name));
        create_storage(&world, &name, &name);
        world.create(pod(&name, &name));
    }
    idle(3).await;
    let (own_node, own_pod) = (Key::new("nodes", "", "n"), Key::new("pods", "default", "web"));
    let claim = Key::new("persistentvolumeclaims", "default", "web");
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let mut counts = Vec::new();
    let mut measure = async |name: &'static str, seconds: u64, change: &dyn Fn()| {
        let before = world.store.current().visits();
        change();
        idle(seconds).await;
        counts.push((name, world.store.current().visits() - before));
    };
    let attachments = || world.list("volumeattachments.storage.k8s.io", "").len();
    let endpoints = || world.value(&Key::new("endpoints", "default", "web")).unwrap()["subsets"][0].clone();

    measure("a new node", 1, &|| drop(world.create(node("n")))).await;
    measure("a new Service", 1, &|| drop(world.create(service("web")))).await;
    measure("a new claim", 1, &|| create_storage(&world, "web", "n")).await;
    measure("a new pod", 1, &|| drop(world.create(pod("web", "n")))).await;
    assert_eq!(attachments(), size + 1);
    let running = json!({"phase": "Running", "podIP": "10.244.0.9", "conditions": ready});
    measure("a ready pod", 1, &|| set_status(&world, &own_pod, running.clone())).await;
    assert_eq!(endpoints()["addresses"][0]["ip"], "10.244.0.9");
    let mut balancer = service("balancer");
    balancer["spec"] = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "clusterIP": "10.96.1.1",
        "selector": {"app": "web"}, "ports": [{"port": 80, "nodePort": 30080}], "healthCheckNodePort": 30081});
    measure("a new load balancer", 1, &|| drop(world.create(balancer.clone()))).await;
    // The first Service that lists all nodes reads them once. The one above does so too when it loses its pod.
    let mut on_all_nodes = service("on-all-nodes");
    on_all_nodes["spec"] =
        json!({"type": "LoadBalancer", "clusterIP": "10.96.1.2", "ports": [{"port": 81, "nodePort": 30082}]});
    world.create(on_all_nodes);
    idle(1).await;
    let silent_agent = json!({"conditions": ready, "nodeInfo": {"kubeletVersion": AGENT_VERSION}});
    measure("a dead node", 4, &|| set_status(&world, &own_node, silent_agent.clone())).await;
    assert_eq!(endpoints()["notReadyAddresses"][0]["ip"], "10.244.0.9");
    measure("a failed pod", 1, &|| set_status(&world, &own_pod, json!({"phase": "Failed"}))).await;
    assert_eq!(attachments(), size);
    measure("a deleted claim", 1, &|| world.delete(&claim, Propagation::Background)).await;
    assert!(world.value(&claim).is_some(), "the pod uses it");
    measure("a deleted node", 1, &|| world.put(vec![Change::Delete { key: own_node.clone() }])).await;
    assert!(world.value(&own_pod).is_none() && world.value(&claim).is_none());
    world.stop().await;
    counts
}

#[tokio::test(start_paused = true)]
async fn changes_of_nodes_services_and_volumes_cost_the_same_in_a_larger_cluster() {
    let (small, large) = (visits(SMALL).await, visits(LARGE).await);
    // Half of what a single scan would add.
    let tolerance = (LARGE - SMALL) as u64 / 2;
    let grown: Vec<_> = small.iter().zip(&large).filter(|(small, large)| large.1 > small.1 + tolerance).collect();
    assert!(grown.is_empty(), "{grown:?}");
}
