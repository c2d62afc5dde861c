//! What the masters and the commands make of the faults that the nodes of a replicated volume report.

use std::process::Command;

use serde_json::{Value, json};
use testkit::until;

use crate::deployed::BARQUE;
use crate::replica_agents::Agents;

const PROMOTE: &str = "volume promote db -n default";

/// A claim `db` that is in sync on the nodes `a` and `b`.
fn in_sync() -> Agents {
    let agents = Agents::start(&[("a", "100Gi"), ("b", "100Gi")]);
    agents.database("db", "a", Value::Null);
    agents.synchronize("db");
    agents
}

/// The output of a command, whether or not it succeeds, on one line.
fn output(agents: &Agents, line: &str) -> String {
    let mut command = Command::new(BARQUE);
    let output = command.args(line.split(' ')).env("KUBECONFIG", agents.cluster.kubeconfig()).output().expect("barque");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Waits until the claim, `status` and `why` all have a text.
fn await_named(agents: &Agents, text: &str) {
    until("the claim's condition", || agents.kubectl("get pvc db -o jsonpath={.status.conditions}").contains(text));
    for line in ["status", "why", "why deployment/db"] {
        until(line, || {
            let said = output(agents, line);
            if said.contains(text) { Ok(()) } else { Err(said) }
        });
    }
}

/// Lets `a` write alone and go down. `report` is its last one.
fn lose_current_copy(agents: &Agents, report: Value) {
    agents.send("db", "a", json!("fence"), report);
    agents.set_ready("a", false);
    agents.await_health("db", "Unavailable");
}

#[test]
fn stalled_disk_and_broken_link_are_named_and_only_a_hung_disk_causes_a_takeover() {
    let agents = in_sync();
    let is_failing_over = || agents.replication("db").1["record"]["isFailingOver"] == true;
    agents.send("db", "a", Value::Null, json!({"diskFault": "stalled"}));
    await_named(&agents, "Requests to the disk of a are standing still");
    assert!(!is_failing_over());

    agents.send("db", "a", json!("fence"), json!({"brokenLink": "b"}));
    await_named(&agents, "The link between a and b loses packets");
    agents.pair("db");
    agents.request("db", "a", json!("synced"));

    let pod = agents.pod("db");
    let hung = |is_published| json!({"diskFault": "hung", "failure": "its disk hangs", "isPublished": is_published});
    agents.send("db", "a", Value::Null, hung(true));
    until("the request for a takeover", is_failing_over);
    agents.request("db", "b", json!("takeOver"));
    let deletion = format!("get pod {pod} --ignore-not-found -o jsonpath={{.metadata.deletionTimestamp}}");
    until("the pod to be deleted", || !agents.kubectl(&deletion).is_empty());
    // No agent ever confirms that its processes have exited.
    agents.send("db", "a", Value::Null, hung(false));
    until("the pod to be removed", || agents.kubectl(&deletion).is_empty());
}

#[test]
fn promotion_refuses_a_copy_that_was_never_complete() {
    let agents = in_sync();
    lose_current_copy(&agents, Value::Null);
    agents.send("db", "b", json!({"register": {"attachment": 3}}), json!({"isIncomplete": true}));
    let refusal = output(&agents, &format!("{PROMOTE} --accept-data-loss"));
    assert!(refusal.contains("use `barque restore`") && refusal.contains("was never completed"), "{refusal}");
    assert!(!agents.copies("db")["remedy"].to_string().contains("promote"));

    // As the command of release 0.4.0 asks.
    let (volume, replication) = agents.replication("db");
    let body = agents.file(&json!({"volume": volume, "node": "b", "basedOn": replication["record"]["version"]}));
    let refusal = agents.cluster.kubectl(&["create", "--raw", "/barque/v1/replicas/promote", "-f", &body]);
    assert!(refusal.expect_err("an empty copy").to_string().contains("was never complete"));
    assert_eq!(agents.nodes("db"), ["a", "b"]);
}

#[test]
fn promotion_says_whether_the_replaced_copy_is_kept_and_prints_the_way_back() {
    let agents = in_sync();
    lose_current_copy(&agents, json!({"canKeepImage": false}));
    assert!(output(&agents, PROMOTE).contains("The copy on a will be overwritten: its disk has no space"));
    agents.send("db", "a", Value::Null, json!({"canKeepImage": true}));
    let done = agents.cluster.administer(&format!("{PROMOTE} --accept-data-loss")).expect("a promotion");
    assert_eq!(agents.nodes("db"), ["b", "a"]);

    let way_back = done.lines().last().and_then(|line| line.trim().strip_prefix("barque ")).expect("a command");
    assert!(output(&agents, way_back).contains("no node of that name is Ready"));
    agents.set_ready("a", true);
    assert!(output(&agents, way_back).contains("that node has kept no copy"));
    agents.send("db", "a", Value::Null, json!({"hasReplacedImage": true}));
    agents.cluster.administer(way_back).expect("a claim");
    until("the claim", || agents.kubectl("get pvc db-replaced -o jsonpath={.status.phase}") == "Bound");
    assert_eq!(agents.copies("db-replaced")["nodes"], json!(["a"]));
    assert!(output(&agents, way_back).contains("was recovered already"));
}
