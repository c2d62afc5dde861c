//! A volume that several nodes reach has one writer, also when the node of that writer is lost from sight.

use nix::sys::signal::Signal;
use testkit::require;

use super::*;

/// A pod that marks the shared folder as its own while it runs, and notes whom it met there.
const WRITER: &str = "mkdir /data/lock || echo $HOSTNAME >> /data/clash
trap 'rmdir /data/lock; exit 0' TERM
echo $HOSTNAME >> /data/writers
while :; do sleep 1 & wait $!; done";

#[test]
fn volume_has_one_writer_at_a_time() {
    require!(let Some(cluster) = crate::containers::failover_cluster(), "a Docker engine");
    let shared = tempfile::tempdir().expect("a folder");
    let path = shared.path().join("data");
    apply(
        &cluster,
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "shared"},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "by-hand",
                "hostPath": {"path": path.display().to_string()}}}),
    );
    let mut wanted = claim("data", "1Gi");
    wanted["spec"]["storageClassName"] = json!("by-hand");
    apply(&cluster, &wanted);
    let main = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", WRITER],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    // By default a pod stays for minutes while its node's router answers.
    let briefly = json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists", "tolerationSeconds": 1,
        "effect": "NoExecute"});
    apply(
        &cluster,
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "writer"},
            "spec": {"selector": {"matchLabels": {"app": "writer"}}, "template": {
                "metadata": {"labels": {"app": "writer"}},
                "spec": {"terminationGracePeriodSeconds": 5, "containers": [main], "tolerations": [briefly],
                    "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}}}),
    );
    ok(&cluster, &["rollout", "status", "deployment", "writer", "--timeout=60s"]);
    let node = ok(&cluster, &["get", "pods", "-l", "app=writer", "-o", "jsonpath={.items[0].spec.nodeName}"]);
    let agents = cluster.nodes().expect("nodes");
    let agent = agents.iter().find(|agent| agent.name == node).expect("the writer's node");

    // Its agent hangs: nobody knows whether the writer still runs, and it does.
    cluster.signal(agent.pid, Signal::SIGSTOP).expect("stopped");
    wait(&cluster, "a replacement that says whom it waits for", || {
        let path = "jsonpath={.items[*].status.conditions[?(@.type==\"PodScheduled\")].message}";
        let told = cluster.kubectl(&["get", "pods", "-l", "app=writer", "-o", path])?;
        Ok(told.contains("the node where a ReadWriteOnce volume is in use").then_some(()))
    });
    let writers = || std::fs::read_to_string(path.join("writers")).map_or(0, |text| text.lines().count());
    assert_eq!(writers(), 1);
    assert!(path.join("lock").is_dir(), "the first writer goes on");

    // Back again, it ends the pod that was given up, and only then the next one starts.
    cluster.signal(agent.pid, Signal::SIGCONT).expect("continued");
    ok(&cluster, &["rollout", "status", "deployment", "writer", "--timeout=90s"]);
    wait(&cluster, "the second writer", || Ok((writers() == 2).then_some(())));
    assert!(!path.join("clash").exists(), "two writers met");
}
