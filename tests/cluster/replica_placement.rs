//! The second copy of a replicated volume is one that can take over: its node, and drains that wait for it.

use serde_json::{Value, json};
use testkit::until;

use crate::replica_agents::Agents;

/// The error of an eviction of the pod of `db`.
fn evict(agents: &Agents, query: &str) -> Option<String> {
    let pod = agents.pod("db");
    let eviction = agents.file(&json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}));
    let path = format!("/api/v1/namespaces/default/pods/{pod}/eviction{query}");
    agents.cluster.kubectl(&["create", "--raw", &path, "-f", &eviction]).err().map(|error| error.to_string())
}

/// The output of a command on one line, whatever its exit code.
fn output(agents: &Agents, line: &str) -> String {
    let text = agents.cluster.administer(line).unwrap_or_else(|error| error.to_string());
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn pod_on(node: &str, name: &str, tier: &str, cpu: &str) -> Value {
    let container = json!({"name": "main", "image": "any", "resources": {"requests": {"cpu": cpu}}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"tier": tier}},
        "spec": {"nodeName": node, "containers": [container]}})
}

fn apart_from_databases() -> Value {
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"tier": "database"}}});
    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
}

#[test]
fn eviction_waits_until_the_other_copy_is_current() {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi")]);
    agents.database("db", "a", Value::Null);
    agents.synchronize("db");
    let dry_run = || evict(&agents, "?dryRun=All");
    assert_eq!(dry_run(), None);

    agents.send("db", "b", Value::Null, json!({"failure": "its disk is gone"}));
    assert!(dry_run().expect("a refusal").contains("its disk is gone"));
    agents.request("db", "b", Value::Null);
    agents.set_ready("b", false);
    assert!(dry_run().expect("a refusal").contains("Node b is down"));
    agents.set_ready("b", true);

    agents.request("db", "a", json!("fence"));
    agents.request("db", "b", json!({"register": {"attachment": 3, "lastClean": 2}}));
    agents.pair("db");
    agents.send("db", "b", Value::Null, json!({"percent": 10}));
    let plan = output(&agents, "plan --drain a");
    assert!(plan.contains("The drain waits for default/db-") && !plan.contains("never ends"), "{plan}");
    agents.kubectl("cordon a");
    let refusal = evict(&agents, "").expect("a refusal");
    for words in ["TooManyRequests", "claim default/db", "10 %", "kubectl delete pod db-", "--disable-eviction"] {
        assert!(refusal.contains(words), "{words}: {refusal}");
    }
    let why = output(&agents, "why node/a");
    assert!(why.contains("only a has the current data of claim default/db"), "{why}");

    agents.request("db", "a", json!("synced"));
    assert_eq!(evict(&agents, ""), None);
}

#[test]
fn second_copy_goes_where_the_pod_could_start_and_status_notices_when_it_no_longer_can() {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi"), ("c", "95Gi"), ("d", "90Gi")]);
    agents.create(&pod_on("b", "sibling", "database", "0"));
    agents.create(&pod_on("c", "large", "web", "3500m"));
    agents.database("db", "a", apart_from_databases());
    assert_eq!(agents.nodes("db"), ["a", "d"]);
    agents.synchronize("db");
    assert_eq!(agents.kubectl("get events --field-selector reason=FailoverUnavailable -o name"), "");
    let finding = || {
        let status = agents.cluster.status().expect("the status");
        let mut findings = status["findings"].as_array().into_iter().flatten();
        findings.find(|finding| finding["code"] == "volume-no-failover").map(Value::to_string)
    };
    assert_eq!(finding(), None);

    for (tier, cpu, reason) in [("database", "0", "anti-affinity"), ("web", "3500m", "Insufficient cpu")] {
        agents.create(&pod_on("d", "late", tier, cpu));
        let found = until("the finding", finding);
        assert!(found.contains("default/db") && found.contains(reason), "{found}");
        agents.kubectl("delete pod late --force");
        until("the end of the finding", || finding().is_none());
    }
}

#[test]
fn claim_gets_an_event_if_its_pod_could_start_beside_no_second_copy() {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi")]);
    agents.create(&pod_on("b", "sibling", "database", "0"));
    agents.database("db", "a", apart_from_databases());
    until("the event", || {
        let events = agents.kubectl("get events --field-selector reason=FailoverUnavailable");
        events.contains("could not start on b") && events.contains("anti-affinity")
    });
}

#[test]
fn undeleted_volume_is_served_while_its_second_node_is_cordoned_down_or_deleted() {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi")]);
    agents.database("db", "a", Value::Null);
    agents.synchronize("db");
    agents.kubectl("delete deployment db");
    until("the pods to go", || {
        agents.kubectl("delete pods --all --force");
        agents.kubectl("get pods,replicasets -o name").is_empty()
    });
    let (volume, _) = agents.replication("db");
    let delete_and_undelete = || {
        agents.kubectl("delete pvc db");
        until("the end of the replication", || agents.kubectl("get pv -o json").contains("retired"));
        agents.kubectl(&format!("patch pv {volume} -p {}", json!({"metadata": {"finalizers": null}})));
        until("the volume to go", || agents.kubectl("get pv -o name").is_empty());
        agents.cluster.administer("undelete pvc/db -n default").unwrap();
        until("the second node", || agents.copies("db")["nodes"] == json!(["a", "b"]));
        agents.request("db", "a", json!({"register": {"attachment": 1}}));
        agents.request("db", "a", json!("fence"));
        assert_eq!(agents.replication("db").1["record"]["phase"], "single");
    };
    agents.kubectl("cordon b");
    delete_and_undelete();
    agents.set_ready("b", false);
    delete_and_undelete();
    agents.kubectl("delete node b");
    delete_and_undelete();
}

#[test]
fn pending_expansion_does_not_hide_a_lost_copy() {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi")]);
    agents.database("db", "a", Value::Null);
    agents.synchronize("db");
    agents.set_ready("b", false);
    agents.kubectl(&format!("annotate pv --all volumes.barque/size={}", 1 << 30));
    agents.kubectl(&format!("patch pvc db -p {}", json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}})));
    until("the expansion", || agents.kubectl("get pvc db -o json").contains("FileSystemResizePending"));
    let why = output(&agents, "why -n default");
    assert!(why.contains("has only one current copy"), "{why}");
}
