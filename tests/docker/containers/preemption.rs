//! Preemption of real containers.

use serde_json::{Value, json};
use testkit::require;

use super::{apply, cluster, deployment, ok, pod, rolled_out, until, wait};

/// Makes a pod need the only seat of the cluster.
fn seat(spec: &mut Value) {
    spec["containers"][0]["resources"] = json!({"limits": {"example.com/seat": "1"}});
}

#[test]
fn high_priority_pod_preempts_a_running_one() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let seats = json!({"example.com/seat": "1"});
    let patch = json!({"status": {"capacity": seats, "allocatable": seats}}).to_string();
    ok(&cluster, &["patch", "node", "node-1", "--subresource=status", "--type=merge", "-p", &patch]);
    ok(&cluster, &["create", "priorityclass", "important", "--value=1000"]);

    // The victim ends only when the test lets it, and its finalizer keeps its last status.
    let mut web = deployment(1);
    let template = &mut web["spec"]["template"];
    template["metadata"]["finalizers"] = json!(["example.com/keep"]);
    template["spec"]["terminationGracePeriodSeconds"] = json!(120);
    let script = "trap 'echo stopping' TERM; echo up; until [ -e /tmp/done ]; do sleep 0.1; done";
    template["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
    seat(&mut template["spec"]);
    apply(&cluster, &web);
    rolled_out(&cluster);
    let victim = ok(&cluster, &["get", "pods", "-l", "app=web", "-o", "jsonpath={.items[0].metadata.name}"]);
    let logs =
        |line: &str| wait(&cluster, line, || Ok(cluster.kubectl(&["logs", &victim])?.contains(line).then_some(())));
    logs("up");

    let mut important = pod("important", &["sleep", "1000000"]);
    important["spec"]["priorityClassName"] = json!("important");
    seat(&mut important["spec"]);
    apply(&cluster, &important);
    until(&cluster, "important", "{.status.nominatedNodeName}/{.spec.nodeName}", "node-1/");
    logs("stopping");
    // The command may be ended with its container, so the victim's phase is what counts.
    let _ = cluster.kubectl(&["exec", &victim, "--", "sh", "-c", ": > /tmp/done"]);
    let disruption = "{.status.phase} {.status.conditions[?(@.type==\"DisruptionTarget\")].reason}";
    until(&cluster, &victim, disruption, "Succeeded PreemptionByScheduler");
    until(&cluster, "important", "{.status.phase} {.status.nominatedNodeName}/{.spec.nodeName}", "Running /node-1");

    wait(&cluster, "one replacement that is not scheduled", || {
        let path = "jsonpath={.items[*].status.conditions[0].reason}";
        let reasons = cluster.kubectl(&["get", "pods", "--field-selector", "spec.nodeName=", "-o", path])?;
        Ok((reasons == "Unschedulable").then_some(()))
    });
    wait(&cluster, "the victim's event", || {
        let events = cluster.kubectl(&["get", "events", "--field-selector", "reason=Preempted"])?;
        Ok(events
            .contains("by pod important with priority 1000 on node node-1: Insufficient example.com/seat")
            .then_some(()))
    });
}
