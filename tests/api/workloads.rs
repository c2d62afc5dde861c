//! Workloads on a whole cluster: deadlines of rollouts, lost nodes, tolerations, and every kind of set, driven by two
//! versions of kubectl. Containers are simulated.

use std::path::Path;
use std::time::Duration;

use harness::{Cluster, Error, Node, Shape};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::require;

const PATIENCE: Duration = Duration::from_secs(60);
/// Longer than a node's grace and the default toleration together.
const LONG_LOST_SECONDS: i64 = 9;

fn cluster(nodes: u8) -> Cluster {
    let shape = Shape { masters: 1, nodes, runtime: "sim" };
    Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster")
}

/// A cluster in which nodes are lost.
fn failover_cluster(nodes: u8) -> Cluster {
    let shape = Shape { masters: 1, nodes, runtime: "sim" };
    Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster")
}

fn ok(cluster: &Cluster, line: &str) -> String {
    let arguments: Vec<&str> = line.split_whitespace().collect();
    cluster.kubectl(&arguments).unwrap_or_else(|error| panic!("{error}"))
}

fn list(cluster: &Cluster, what: &str) -> Result<Vec<Value>, Error> {
    let text = cluster.kubectl(&["get", what, "-o", "json"])?;
    let list: Value = serde_json::from_str(&text).map_err(|error| Error::Answer(error.to_string()))?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

fn apply(cluster: &Cluster, object: &Value) {
    let path = cluster.dir().join("object.json");
    std::fs::write(&path, object.to_string()).expect("a file");
    ok(cluster, &format!("apply -f {}", path.display()));
}

/// Nodes that are NotReady, and have been for long.
fn long_lost(cluster: &Cluster) -> Result<Vec<String>, Error> {
    let lost = |node: &Value| {
        let conditions = node["status"]["conditions"].as_array()?;
        let ready = conditions.iter().find(|condition| condition["type"] == "Ready")?;
        let since = ready["lastTransitionTime"].as_str()?.parse().ok()?;
        let long = base::clock::now().duration_since(since).as_secs() >= LONG_LOST_SECONDS;
        let name = node["metadata"]["name"].as_str()?;
        (long && ready["status"] == "Unknown").then(|| name.to_owned())
    };
    Ok(list(cluster, "nodes")?.iter().filter_map(lost).collect())
}

fn freeze(cluster: &Cluster, nodes: &[Node], signal: Signal) {
    for node in nodes {
        cluster.signal(node.pid, signal).expect("it runs");
    }
}

#[test]
fn rollout_past_its_deadline_fails_with_upstream_message() {
    let cluster = cluster(1);
    apply(
        &cluster,
        &json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
            "spec": {"progressDeadlineSeconds": 2, "selector": {"matchLabels": {"app": "web"}}, "template": {
                "metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "main", "image": "missing:1"}]}}},
        }),
    );
    let failed =
        cluster.kubectl(&["rollout", "status", "deployment", "web", "--timeout=60s"]).expect_err("no progress");
    let said = failed.to_string();
    assert!(said.contains(r#"error: deployment "web" exceeded its progress deadline"#), "{said}");
    let reason = "get deployment web -o jsonpath={.status.conditions[?(@.type=='Progressing')].reason}";
    assert_eq!(ok(&cluster, reason), "ProgressDeadlineExceeded");
    // A good image ends it.
    let template = json!({"spec": {"containers": [{"name": "main", "image": "sim:1"}]}});
    ok(
        &cluster,
        &format!("patch deployment web -p {}", json!({"spec": {"progressDeadlineSeconds": 60, "template": template}})),
    );
    ok(&cluster, "rollout status deployment web --timeout=60s");
}

#[test]
fn no_pods_are_evicted_when_most_nodes_disappear() {
    let cluster = failover_cluster(3);
    ok(&cluster, "create deployment web --image=sim --replicas=6");
    ok(&cluster, "rollout status deployment web --timeout=60s");
    let pods = || {
        let all = list(&cluster, "pods")?;
        let moved = all.iter().any(|pod| !pod["metadata"]["deletionTimestamp"].is_null());
        let mut names: Vec<String> = all.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect();
        names.sort();
        Ok::<_, Error>((names, moved))
    };
    let before = pods().unwrap();
    let nodes = cluster.nodes().unwrap();
    freeze(&cluster, &nodes[..2], Signal::SIGSTOP);
    let lost = cluster.wait("two nodes long lost", PATIENCE, || {
        assert_eq!(pods()?, before, "a pod was moved");
        Ok((long_lost(&cluster)?.len() == 2).then_some(()))
    });
    let status = cluster.status().unwrap();
    freeze(&cluster, &nodes[..2], Signal::SIGCONT);
    lost.unwrap();
    assert!(status["warnings"].to_string().contains("evictions are paused"), "{status}");
    cluster
        .wait("the nodes to be back", PATIENCE, || {
            let status = cluster.status()?;
            let held = status["warnings"].to_string().contains("evictions are paused");
            Ok((!held && cluster.nodes()?.iter().all(|node| node.ready)).then_some(()))
        })
        .unwrap();
    assert_eq!(pods().unwrap(), before);
}

#[test]
fn pod_with_its_own_unreachable_toleration_stays_on_a_dead_node() {
    let cluster = failover_cluster(2);
    let [victim, other] = &cluster.nodes().unwrap()[..] else { panic!("two nodes") };
    ok(&cluster, &format!("cordon {}", other.name));
    let mut patient = set("Deployment", "patient", "sim", json!({}));
    patient["spec"]["template"]["spec"]["tolerations"] = json!([{"key": "node.kubernetes.io/unreachable",
        "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]);
    apply(&cluster, &patient);
    apply(&cluster, &set("Deployment", "usual", "sim", json!({})));
    ok(&cluster, "run bare --image=sim --labels=app=bare");
    ok(&cluster, "wait --for=condition=Available deployment/usual deployment/patient --timeout=60s");
    ok(&cluster, "wait --for=condition=Ready pod/bare --timeout=60s");
    ok(&cluster, &format!("uncordon {}", other.name));
    // A simulated node has no router.
    cluster.signal(victim.pid, Signal::SIGKILL).unwrap();
    let staying = || {
        let stays =
            |pod: &Value| pod["spec"]["nodeName"] == *victim.name && pod["metadata"]["deletionTimestamp"].is_null();
        let pods = list(&cluster, "pods")?.into_iter().filter(stays);
        Ok::<_, Error>(pods.map(|pod| pod["metadata"]["labels"]["app"].clone()).collect::<Vec<_>>())
    };
    cluster
        .wait("a node long lost, and its usual pod evicted", PATIENCE, || {
            Ok((!staying()?.contains(&json!("usual")) && long_lost(&cluster)? == [victim.name.clone()]).then_some(()))
        })
        .unwrap();
    assert_eq!(staying().unwrap(), ["bare", "patient"]);
}

/// A set of `apps/v1` whose pods run `image`, with `more` in its spec.
fn set(kind: &str, name: &str, image: &str, more: Value) -> Value {
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": image}]}}});
    for (key, value) in more.as_object().expect("an object") {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// What clients print of a set and its pods, once the controllers are idle.
fn shown(cluster: &Cluster, line: &str, wanted: &str) {
    cluster.settle().expect("idle controllers");
    let text = ok(cluster, line);
    assert!(text.contains(wanted), "{line}: {wanted:?} is missing in\n{text}");
}

/// Rolls a set out, back and out again.
fn rolls(cluster: &Cluster, kind: &str, name: &str) {
    let set = format!("{kind}/{name}");
    let image = format!("get {set} -o jsonpath={{.spec.template.spec.containers[0].image}}");
    let status = format!("rollout status {set} --timeout=60s");
    ok(cluster, &status);
    ok(cluster, &format!("set image {set} main=sim:2"));
    ok(cluster, &status);
    shown(cluster, &format!("rollout history {set}"), "\n2 ");
    shown(cluster, &format!("rollout history {set} --revision=2"), "sim:2");
    ok(cluster, &format!("rollout undo {set}"));
    ok(cluster, &status);
    assert_eq!(ok(cluster, &image), "sim:1");
    shown(cluster, &format!("rollout history {set}"), "\n3 ");
    ok(cluster, &format!("rollout restart {set}"));
    ok(cluster, &status);
}

#[test]
fn kubectl_manages_stateful_sets_daemon_sets_and_other_workloads() {
    let mut cluster = cluster(2);
    for client in ["kubectl-1.32", "kubectl-1.37"] {
        require!(let Some(client) = harness::fetched_client(client), "{client}, which `make test` fetches");
        cluster = cluster.with_kubectl(client);
        stateful_sets_roll_and_keep_their_claims(&cluster);
        daemon_sets_roll_and_outlive_a_drain(&cluster);
        cron_jobs_and_replication_controllers_work(&cluster);
    }
}

fn stateful_sets_roll_and_keep_their_claims(cluster: &Cluster) {
    apply(cluster, &set("StatefulSet", "db", "sim:1", json!({"replicas": 2, "serviceName": "db"})));
    rolls(cluster, "statefulset", "db");
    shown(cluster, "get pods -l app=db -o name", "pod/db-0\npod/db-1");
    ok(cluster, "scale statefulset db --replicas=3");
    ok(cluster, "rollout status statefulset db --timeout=60s");
    shown(cluster, "get statefulset db", "3/3");
    ok(cluster, "delete statefulset db --timeout=30s");
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let keeping = |claim: &Value| {
        set("StatefulSet", "kept", "sim:1", json!({"serviceName": "kept", "volumeClaimTemplates": [claim]}))
    };
    apply(cluster, &keeping(&claim));
    ok(cluster, "rollout status statefulset kept --timeout=60s");
    ok(cluster, "delete statefulset kept --timeout=30s");
    shown(cluster, "get pvc data-kept-0", "Bound");
    shown(cluster, "delete pvc data-kept-0 --timeout=30s", "deleted");
    let mut lost = claim;
    lost["spec"]["storageClassName"] = json!("absent");
    apply(cluster, &keeping(&lost));
    let told = cluster.wait("the reason why a pod waits", PATIENCE, || {
        let text = cluster.kubectl(&["describe", "pod", "kept-0"])?;
        Ok(text.contains("storageclass.storage.k8s.io \"absent\" not found").then_some(()))
    });
    told.expect("an event");
    ok(cluster, "delete statefulset kept --timeout=30s");
    shown(cluster, "delete pvc data-kept-0 --timeout=30s", "deleted");
}

fn daemon_sets_roll_and_outlive_a_drain(cluster: &Cluster) {
    apply(cluster, &set("DaemonSet", "log", "sim:1", json!({})));
    rolls(cluster, "daemonset", "log");
    let node = cluster.nodes().expect("nodes").remove(0).name;
    let pods = || ok(cluster, &format!("get pods -l app=log -o name --field-selector spec.nodeName={node}"));
    let before = pods();
    assert_eq!(before.lines().count(), 1, "{before}");
    let refused = cluster.kubectl(&["drain", &node, "--timeout=30s"]).expect_err("it is a daemon set's");
    assert!(refused.to_string().contains("cannot delete DaemonSet-managed Pods"), "{refused}");
    ok(cluster, &format!("drain {node} --ignore-daemonsets --timeout=60s"));
    cluster.settle().expect("idle controllers");
    assert_eq!(pods(), before);
    ok(cluster, &format!("uncordon {node}"));
    ok(cluster, "delete daemonset log --timeout=30s");
    // The next client makes a set of the same name.
    ok(cluster, "wait --for=delete pod -l app=log --timeout=60s");
}

fn cron_jobs_and_replication_controllers_work(cluster: &Cluster) {
    let never = ["create", "cronjob", "tick", "--image=sim", "--schedule=0 0 1 1 *", "--", "true"];
    cluster.kubectl(&never).expect("a cron job");
    ok(cluster, "create job now --from=cronjob/tick");
    ok(cluster, "wait --for=condition=Complete job/now --timeout=60s");
    let often = ["patch", "cronjob", "tick", "-p", r#"{"spec": {"schedule": "@every 1s"}}"#];
    cluster.kubectl(&often).expect("another schedule");
    cluster
        .wait("a job of its own", PATIENCE, || {
            let jobs = list(cluster, "jobs")?;
            let own = |job: &Value| job["metadata"]["name"].as_str().is_some_and(|name| name.starts_with("tick-"));
            Ok(jobs.iter().any(own).then_some(()))
        })
        .expect("it is made");
    ok(cluster, "delete cronjob tick --timeout=30s");
    let gone = || Ok(list(cluster, "jobs")?.is_empty().then_some(()));
    cluster.wait("its jobs to go with it", PATIENCE, gone).expect("they are gone");
    let mut controller =
        set("ReplicationController", "old", "sim:1", json!({"selector": {"app": "old"}, "replicas": 1}));
    controller["apiVersion"] = json!("v1");
    apply(cluster, &controller);
    ok(cluster, "scale rc old --replicas=2");
    let ready = || Ok((ok(cluster, "get rc old -o jsonpath={.status.readyReplicas}") == "2").then_some(()));
    cluster.wait("two pods", PATIENCE, ready).expect("they are ready");
    ok(cluster, "delete rc old --timeout=30s");
}
