//! Replicated volumes on nodes without DRBD. `make test-replicas` tests them in guests whose kernels have it.

use std::path::Path;

use harness::{Cluster, Shape};
use serde_json::{Value, json};
use testkit::until;

use crate::deployed::BARQUE;

#[test]
fn claim_for_two_copies_waits_for_drbd_and_starts_with_one_copy_when_asked() {
    let cluster = Cluster::start(Path::new(BARQUE), Shape { masters: 1, nodes: 2, runtime: "sim" }).unwrap();
    let kubectl = |line: &str| cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap();
    let volumes = || -> Value {
        let listed = cluster.administer("volume list -o json").unwrap();
        serde_json::from_str::<Value>(&listed).unwrap()["volumes"].take()
    };
    assert!(!kubectl("get storageclasses -o name").contains("replicated"));

    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "annotations": {"volumes.barque/replicas": "2"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": {
        "containers": [{"name": "db", "image": "db:1"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
    let manifest = cluster.dir().join("db.json");
    std::fs::write(&manifest, json!({"apiVersion": "v1", "kind": "List", "items": [claim, pod]}).to_string()).unwrap();
    kubectl(&format!("create -f {}", manifest.display()));

    // The pod must not start on a single copy that nobody asked for.
    until("`barque why` to name DRBD", || {
        let answer = cluster.administer("why pod/db -n default").unwrap_or_else(|error| error.to_string());
        if answer.contains("DRBD") { Ok(()) } else { Err(answer) }
    });
    assert_eq!(kubectl("get pvc/data pod/db -o jsonpath={.items[*].status.phase}"), "Pending Pending");
    assert_eq!(volumes(), json!([]));

    kubectl("annotate --overwrite pvc/data volumes.barque/replicas=1");
    until("the pod", || kubectl("get pod/db -o jsonpath={.status.phase}") == "Running");
    let node = kubectl("get pod/db -o jsonpath={.spec.nodeName}");
    let volume = &volumes()[0];
    assert!(volume["health"] == "Local" && volume["wanted"] == 1 && volume["nodes"] == json!([node]), "{volume}");
    let refusal = cluster.administer("volume promote data -n default --accept-data-loss").unwrap_err().to_string();
    assert!(refusal.contains("it has no replicated volume"), "{refusal}");
}
