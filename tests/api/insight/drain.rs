//! `barque drain` on simulated nodes, with its plan and the answers of `barque why`.

use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};

use harness::{Cluster, Shape};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::insight::site::{Answer, BARQUE, Site, barque, object, with, workload};

const GATE: &str = "example.com/warm";

fn deployment(name: &str, pod: &Value) -> Value {
    workload("Deployment", name, pod, &json!({}))
}

fn budget(app: &str) -> Value {
    object("PodDisruptionBudget", app, &json!({"spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": app}}}}))
}

/// Creates objects whose pods all go to node-1, and waits until this many are ready.
fn fill_first_node(site: &Site, objects: &[Value], pods: usize) {
    site.kubectl("cordon node-2");
    site.apply(objects);
    await_ready(site, "node-1", pods);
    site.kubectl("uncordon node-2");
    site.cluster.settle().expect("idle controllers");
}

fn await_ready(site: &Site, node: &str, pods: usize) {
    let ready = r#"jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}"#;
    testkit::until(&format!("{pods} ready pods on {node}"), || {
        let found = site.kubectl(&format!("get pods -A --field-selector spec.nodeName={node} -o {ready}"));
        if found.matches("True").count() == pods { Ok(()) } else { Err(site.kubectl("get pods -A -o wide")) }
    });
}

fn pods_on(site: &Site, node: &str) -> String {
    site.kubectl(&format!("get pods -A --field-selector spec.nodeName={node} -o name"))
}

fn is_cordoned(site: &Site) -> bool {
    site.kubectl("get node node-1 -o jsonpath={.spec.unschedulable}") == "true"
}

fn run(site: &Site, line: &str) -> Answer {
    let answer = barque(&site.admin, line, b"");
    println!("$ barque {line}\n{}", answer.text);
    answer
}

/// Asserts the exit code, and that the text has these phrases, wherever its lines are broken.
#[track_caller]
fn expect(answer: &Answer, code: i32, phrases: &[&str]) {
    let text = answer.text.split_whitespace().collect::<Vec<_>>().join(" ");
    for phrase in phrases {
        assert!(text.contains(phrase), "no {phrase:?} in\n{}", answer.text);
    }
    assert_eq!(answer.code, code, "{}", answer.text);
}

#[test]
fn drain_moves_what_it_can_and_says_what_will_be_down() {
    let site = Site::start(1, 2, "sim");
    let claim = json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}});
    let with_claim = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    let objects = [
        deployment("web", &json!({})),
        budget("web"),
        with(deployment("api", &json!({})), &json!({"replicas": 3})),
        with(deployment("legacy", &json!({})), &json!({"strategy": {"type": "Recreate"}})),
        object("PersistentVolumeClaim", "data", &claim),
        workload("StatefulSet", "db", &with_claim, &json!({})),
        object("Namespace", "tight", &json!({})),
        object("ResourceQuota", "tight/one", &json!({"spec": {"hard": {"pods": "1"}}})),
        deployment("tight/cart", &json!({})),
    ];
    fill_first_node(&site, &objects, 7);

    let effects = [
        "Will be down until node-1 is uncordoned - StatefulSet default/db: its claim data is on node-1",
        "Will be down until a replacement is ready - Deployment default/legacy: its Deployment has the strategy Recreate \
         - Deployment tight/cart: its replacement",
        "exceeded quota: one",
        "Replaced first - Deployment default/api (3 pods) - Deployment default/web",
    ];
    let plan = run(&site, "plan --drain node-1");
    expect(&plan, 3, &effects);
    let with_kubectl =
        ["outage of Deployment default/api.", "waits for the disruption budget of Deployment default/web."];
    expect(&plan, 3, &with_kubectl);
    assert!(plan.first_line().ends_with("StatefulSet default/db will be down until node-1 is uncordoned."));
    assert!(!plan.text.contains("add a node") && !plan.text.contains("kubectl uncordon"));
    let json: Value =
        serde_json::from_str(&barque(&site.admin, "plan --drain node-1 -o json", b"").text).expect("JSON");
    assert_eq!(json["drain"]["workloads"][0]["effect"], "down");
    assert_eq!(json["drain"]["workloads"][0]["hindrance"], "local-volume");
    assert_eq!(json["shortfalls"][0]["workload"]["name"], "db");

    let dry_run = run(&site, "drain node-1 --dry-run");
    expect(&dry_run, 0, &effects);
    expect(&dry_run, 0, &["Unavoidable outages of a drain and a reboot - No pod of StatefulSet default/db"]);
    assert!(!dry_run.text.contains("should not stop yet"), "{}", dry_run.text);
    assert!(!is_cordoned(&site));

    let drained = run(&site, "drain node/node-1");
    expect(&drained, 0, &effects);
    expect(&drained, 0, &["could not move, and was evicted instead", "kubectl uncordon node-1 barque rebalance"]);
    assert_eq!(drained.text.matches("evicted instead").count(), 1);
    assert_eq!(pods_on(&site, "node-1"), "");
    await_ready(&site, "node-2", 6);
    testkit::until("four moves", || {
        site.kubectl("get events --field-selector reason=Moved -o name").lines().count() == 4
    });
    expect(&run(&site, "why statefulset/db"), 3, &["because its data is there", "Run to fix kubectl uncordon node-1"]);
    expect(&run(&site, "drain node-1"), 0, &["Node node-1 is drained."]);
}

#[test]
fn plan_names_the_jobs_that_an_eviction_fails_for_good() {
    let site = Site::start(1, 2, "sim");
    let job = |name: &str, spec: Value| with(workload("Job", name, &json!({}), &json!({})), &spec);
    let ignore = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
    let objects = [
        job("indexed", json!({"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0})),
        job("once", json!({"backoffLimit": 0})),
        job("retries", json!({})),
        job("tolerant", json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [ignore]}})),
    ];
    fill_first_node(&site, &objects, 4);

    let answer = barque(&site.admin, "plan --drain node-1 -o json", b"");
    let plan: Value = serde_json::from_str(&answer.text).expect("JSON");
    let workloads = plan["drain"]["workloads"].as_array().expect("workloads");
    let effects: Vec<Value> = workloads.iter().map(|one| json!([one["workload"]["name"], one["effect"]])).collect();
    let expected =
        json!([["indexed", "fails"], ["once", "fails"], ["retries", "interrupted"], ["tolerant", "interrupted"]]);
    assert_eq!(json!(effects), expected, "{plan}");
    expect(&run(&site, "drain node-1 --dry-run"), 0, &["Job default/once would be aborted: it fails for good"]);
}

#[test]
fn drain_refuses_unknown_nodes_and_lasting_losses() {
    let site = Site::start(1, 2, "sim");
    let scratch = |source: Value| json!({"volumes": [{"name": "cache", "emptyDir": source}]});
    let objects = [
        workload("Pod", "bare", &json!({}), &json!({})),
        deployment("disk", &scratch(json!({}))),
        deployment("memory", &scratch(json!({"medium": "Memory"}))),
    ];
    fill_first_node(&site, &objects, 3);
    expect(&run(&site, "drain nod-1"), 1, &["Did you mean node-1?"]);
    expect(&run(&site, "drain ../pods"), 1, &["The nodes are node-1 and node-2."]);

    let refused = run(&site, "drain node-1");
    expect(
        &refused,
        1,
        &["pod default/bare, which has no", "emptyDir cache of pod default/disk-", "--accept-data-loss"],
    );
    assert!(!refused.text.contains("pod default/memory-") && !is_cordoned(&site));

    // The plan names exactly the flags that kubectl asks for.
    expect(&run(&site, "plan --drain node-1"), 3, &["--force for default/bare.", "and default/memory-"]);
    let dry_run = |flags: &[&str]| site.cluster.kubectl(&[&["drain", "node-1", "--dry-run=server"], flags].concat());
    let refusal = dry_run(&["--force"]).expect_err("a refusal").to_string();
    assert!(refusal.contains("default/memory-") && refusal.contains("default/disk-"), "{refusal}");
    dry_run(&["--force", "--delete-emptydir-data"]).expect("a dry run");

    expect(&run(&site, "drain node-1 --accept-data-loss"), 0, &["Node node-1 is drained."]);
    assert_eq!(pods_on(&site, "node-1"), "");
}

#[test]
fn budget_without_room_for_a_move_holds_the_drain_and_why_names_the_remedy() {
    let site = Site::start(1, 2, "sim");
    let quota = |pods: &str| object("ResourceQuota", "small", &json!({"spec": {"hard": {"pods": pods}}}));
    fill_first_node(&site, &[quota("1"), deployment("web", &json!({})), budget("web")], 1);
    site.kubectl("cordon node-1");
    expect(&run(&site, "why node/node-1"), 3, &["its replacement would be refused", "Give the quota room"]);

    expect(&run(&site, "drain node-1 --dry-run"), 0, &["Cannot be evicted", "exceeded quota: small"]);

    // The move fails a few seconds after the first attempt.
    let held = testkit::until("a refused eviction", || {
        let answer = run(&site, "drain node-1 --timeout 1s");
        answer.text.contains("waiting to evict").then_some(answer)
    });
    expect(&held, 1, &["it could not move", "exceeded quota: small", "barque why node/node-1"]);
    expect(&run(&site, "why"), 3, &["its pod could not move", "exceeded quota: small"]);

    site.kubectl("uncordon node-1");
    site.apply(&[quota("2")]);
    site.kubectl("cordon node-2");
    site.cluster.settle().expect("idle controllers");
    site.kubectl("cordon node-1");
    expect(&run(&site, "why node/node-1"), 3, &["it fits on no other node"]);
    site.kubectl("uncordon node-2");
    site.cluster.settle().expect("idle controllers");
    let restart = "rollout restart -n default deployment/web";
    expect(&run(&site, "why node/node-1"), 3, &[&format!("Run to fix kubectl {restart}")]);
    site.kubectl(restart);
    testkit::until("an empty node", || pods_on(&site, "node-1").is_empty());
}

/// A Deployment whose pods become ready only through [`open_gate`].
fn gated_deployment() -> Value {
    deployment("web", &json!({"readinessGates": [{"conditionType": GATE}]}))
}

#[test]
fn replicas_under_a_full_quota_are_evicted_one_at_a_time() {
    let site = Site::start(1, 2, "sim");
    let quota = object("ResourceQuota", "full", &json!({"spec": {"hard": {"pods": "2"}}}));
    site.kubectl("cordon node-2");
    site.apply(&[quota, gated_deployment()]);
    site.kubectl("scale deployment web --replicas 2");
    testkit::until("two pods", || pods_on(&site, "node-1").lines().count() == 2);
    pods_on(&site, "node-1").lines().for_each(|pod| open_gate(&site, pod));
    await_ready(&site, "node-1", 2);
    site.kubectl("uncordon node-2");
    site.cluster.settle().expect("idle controllers");
    let plan = run(&site, "drain node-1 --dry-run");
    assert!(plan.text.contains("exceeded quota") && !plan.text.contains("Will be down"), "{}", plan.text);

    let with_kubectl = run(&site, "plan --drain node-1").text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(with_kubectl.contains("It causes an outage of Deployment default/web."), "{with_kubectl}");

    // The first new pod stays unready, so the second replica has to stay.
    testkit::until("a replica that waits for its turn", || {
        let answer = run(&site, "drain node-1 --timeout 1s");
        assert_eq!(answer.code, 1, "{}", answer.text);
        answer.text.contains("waits until another replica") && !pods_on(&site, "node-2").is_empty()
    });
    testkit::until("the first replica to be gone", || pods_on(&site, "node-1").lines().count() == 1);
    expect(&run(&site, "drain node-1 --timeout 1s"), 1, &["waits until another replica", "--accept-outage"]);

    open_gate(&site, &await_only_pod(&site, "node-2"));
    expect(&run(&site, "drain node-1"), 0, &["Node node-1 is drained."]);
}

/// Starts a drain, and waits until the replacement of the pod exists. Returns the command and that pod.
fn begin_drain(site: &Site) -> (Child, String) {
    let mut command = Command::new(BARQUE);
    command.args(["drain", "node-1", "--timeout", "2m", "--kubeconfig"]).arg(&site.admin);
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the program");
    (child, await_only_pod(site, "node-2"))
}

fn await_only_pod(site: &Site, node: &str) -> String {
    testkit::until(&format!("a pod on {node}"), || pods_on(site, node).lines().next().map(str::to_owned))
}

fn open_gate(site: &Site, pod: &str) {
    let patch = json!({"status": {"conditions": [{"type": GATE, "status": "True"}]}});
    site.kubectl(&format!("patch {pod} --subresource=status -p {patch}"));
}

fn answer_of(child: Child) -> Answer {
    let output = child.wait_with_output().expect("its end");
    Answer { code: output.status.code().expect("an exit code"), text: String::from_utf8_lossy(&output.stderr).into() }
}

#[test]
fn drain_can_be_cancelled_interrupted_and_repeated_while_the_old_pod_serves() {
    let site = Site::start(1, 2, "sim");
    site.kubectl("cordon node-2");
    site.apply(&[gated_deployment(), budget("web")]);
    let old = await_only_pod(&site, "node-1");
    open_gate(&site, &old);
    site.kubectl("rollout status deployment/web --timeout=60s");
    site.kubectl("uncordon node-2");

    let (cancelled, _) = begin_drain(&site);
    site.kubectl("uncordon node-1");
    expect(&answer_of(cancelled), 1, &["was uncordoned"]);
    testkit::until("no replacement", || pods_on(&site, "node-2").is_empty());

    let (interrupted, replacement) = begin_drain(&site);
    kill(Pid::from_raw(interrupted.id().try_into().expect("a pid")), Signal::SIGINT).expect("a signal");
    expect(&answer_of(interrupted), 1, &["interrupted", "Run `barque drain node-1` again"]);
    assert!(run(&site, "why node/node-1").text.contains("Deployment default/web is moving off node-1"));
    expect(&run(&site, "drain node-1 --timeout 1s"), 1, &["its move has begun", "still moving"]);
    assert_eq!(pods_on(&site, "node-1").trim(), old);
    await_ready(&site, "node-1", 1);

    open_gate(&site, &replacement);
    expect(&run(&site, "drain node-1"), 0, &["Node node-1 is drained."]);
    assert_eq!(site.kubectl("get pods -o name").trim(), replacement);
}

#[test]
fn drain_stops_before_any_outage_if_a_replacement_never_becomes_ready() {
    let site = Site::start(1, 2, "sim");
    site.kubectl("cordon node-2");
    site.apply(&[gated_deployment()]);
    open_gate(&site, &await_only_pod(&site, "node-1"));
    fill_first_node(&site, &[workload("StatefulSet", "db", &json!({}), &json!({}))], 2);
    site.kubectl(r#"patch deployment web -p {"spec":{"progressDeadlineSeconds":2}}"#);
    let before = pods_on(&site, "node-1");

    expect(&run(&site, "drain node-1"), 1, &["keeps running, because its replacement was not", "--accept-outage"]);
    assert_eq!(pods_on(&site, "node-1"), before);
    expect(&run(&site, "why deployment/web"), 0, &["could not move off node-1"]);
    expect(&run(&site, "drain node-1 --accept-outage"), 0, &["could not move, and was evicted instead"]);
    assert_eq!(pods_on(&site, "node-1"), "");
}

#[test]
fn drain_below_level_4_evicts_and_says_so() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("earlier");
    std::fs::write(&program, format!("#!/bin/sh\nBARQUE_TEST_LEVEL=3 exec {BARQUE} \"$@\"\n")).expect("a file");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("permissions");
    let cluster = Cluster::start(&program, Shape { masters: 1, nodes: 2, runtime: "sim" }).expect("a cluster");
    let site = Site { admin: cluster.kubeconfig(), cluster };
    fill_first_node(&site, &[deployment("web", &json!({}))], 1);
    let phrases = ["Will be down until a replacement is ready - Deployment default/web", "`barque upgrade finish`"];
    expect(&run(&site, "drain node-1"), 0, &phrases);
    assert_eq!(pods_on(&site, "node-1"), "");
}
