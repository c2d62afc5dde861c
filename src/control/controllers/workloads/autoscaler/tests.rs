//! Table tests of the autoscaler's decisions, by rule.

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use objects::selector::Labels;
use objects::{Key, Object, conditions, kind, time};
use serde_json::{Value, json};
use state::{Revision, Stored};
use store::usage::{ContainerUsage, PodUsage, UsageReport, UsageTable};
use tokio::time::Instant;

use super::decide::{self, ABLE, ACTIVE, AT_ZERO, Evidence, LIMITED, Outcome, Verdict};
use super::history::{Direction, History};
use super::proposal::{Failure, Proposal, Reading, Sample, Workload};
use super::readings;
use super::replicas::{Replica, Rollouts};
use super::spec::Spec;

fn ago(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 - seconds).unwrap()
}

fn spec(mut given: Value) -> Spec {
    given["scaleTargetRef"] = json!({"kind": "Deployment", "name": "web"});
    if given["maxReplicas"].is_null() {
        given["maxReplicas"] = json!(100);
    }
    Spec::of(&serde_json::from_value(given).unwrap())
}

fn cpu() -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}})
}

fn container_cpu(name: &str) -> Value {
    let mut source = cpu()["resource"].clone();
    source["container"] = json!(name);
    json!({"type": "ContainerResource", "containerResource": source})
}

/// A metric named `m` of type `Pods`, `Object` or `External`, with a target of 10 in a field.
fn named(kind: &str, field: &str) -> Value {
    let target = json!({"type": if field == "value" { "Value" } else { "AverageValue" }, field: "10"});
    let described = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "main"});
    let metric = json!({"name": "m", "selector": {"matchLabels": {"queue": "a"}}});
    json!({"type": kind, kind.to_lowercase(): {"metric": metric, "target": target, "describedObject": described}})
}

/// A pod of revision `a` that requests 100m and has been ready for an hour, after a change.
fn pod(name: &str, change: impl FnOnce(&mut Value)) -> Replica {
    let mut value = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "d", "uid": name, "labels": {"pod-template-hash": "a"}},
        "spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": "100m"}}}]},
        "status": {"phase": "Running"}});
    aged(&mut value, 3600, "True", 3590);
    change(&mut value);
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap());
    Replica::of(&Stored::new(Key::new("pods", "d", name), object, Revision(1), Revision(1))).unwrap()
}

fn aged(pod: &mut Value, age: i64, ready: &str, changed: i64) {
    pod["metadata"]["creationTimestamp"] = json!(time::format(ago(age)));
    pod["status"]["startTime"] = json!(time::format(ago(age)));
    pod["status"]["conditions"] =
        json!([{"type": "Ready", "status": ready, "lastTransitionTime": time::format(ago(changed))}]);
}

/// Pods and their samples from words such as `50` (millicores), `-` (no sample) and `failed:50`.
fn fleet(words: &str) -> (Vec<Replica>, Reading) {
    let (mut pods, mut samples) = (Vec::new(), Vec::new());
    for (index, word) in words.split_whitespace().enumerate() {
        let (name, (state, usage)) = (format!("p{index}"), word.split_once(':').unwrap_or(("", word)));
        pods.push(pod(&name, |pod| match state {
            "" => {}
            "pending" => pod["status"] = json!({"phase": "Pending"}),
            "failed" => pod["status"]["phase"] = json!("Failed"),
            "done" => pod["status"]["phase"] = json!("Succeeded"),
            "deleted" => pod["metadata"]["deletionTimestamp"] = json!(time::format(ago(0))),
            "starting" => aged(pod, 60, "False", 60),
            "just-ready" => aged(pod, 60, "True", 3),
            "young" => aged(pod, 60, "True", 10),
            "never-ready" => aged(pod, 3600, "False", 3595),
            "overloaded" => aged(pod, 3600, "False", 10),
            other => panic!("{other}"),
        }));
        let window = SignedDuration::from_secs(5);
        samples.extend(usage.parse().ok().map(|milli| (name, Sample { milli, at: ago(0), window })));
    }
    (pods, Reading::PerPod(samples.into_iter().collect()))
}

fn propose(spec: &Spec, current: i64, pods: &[Replica], reading: &Reading) -> Result<Proposal, Failure> {
    Workload { spec, current, existing: current, pods, now: ago(0) }.propose(&spec.metrics[0], reading)
}

fn assert_proposals(given: Value, cases: &[(i64, &str, i64)]) {
    let spec = spec(given);
    for (current, words, expected) in cases {
        let (pods, reading) = fleet(words);
        assert_eq!(propose(&spec, *current, &pods, &reading).unwrap().replicas, *expected, "{current}: {words}");
    }
}

#[test]
fn replicas_follow_the_ratio_outside_the_tolerance() {
    let cases = [
        (2, "150 150", 6),
        (2, "55 55", 2),
        (2, "56 56", 3),
        (4, "45 45 45 45", 4),
        (4, "10 20 30 40", 2),
        (1, "0", 0),
    ];
    assert_proposals(json!({"metrics": [cpu()]}), &cases);
    let behavior = json!({"scaleUp": {"tolerance": "0.02"}, "scaleDown": {"tolerance": "0.6"}});
    assert_proposals(
        json!({"metrics": [cpu()], "behavior": behavior}),
        &[(2, "52 52", 3), (2, "25 25", 2), (2, "15 15", 1)],
    );
    let cases = [(2, "30000 10000", 4), (3, "1000 1000 -", 2), (2, "starting:30000 starting:30000", 6)];
    assert_proposals(json!({"metrics": [named("Pods", "averageValue")]}), &cases);
}

#[test]
fn requests_come_from_containers_sidecars_or_pod_level_resources() {
    let sidecar = |pod: &mut Value, requests: Value| {
        pod["spec"]["initContainers"] = json!([{"name": "once"}, {"name": "proxy", "restartPolicy": "Always", "resources": {"requests": requests}}]);
    };
    let (whole, reading) = (spec(json!({"metrics": [cpu()]})), fleet("200").1);
    let with = |spec: &Spec, pod: Replica| propose(spec, 1, &[pod], &reading).map_err(|failure| failure.message);
    let both = with(&whole, pod("p0", |pod| sidecar(pod, json!({"cpu": "100m"})))).unwrap();
    assert_eq!((both.replicas, both.shown), (2, json!({"averageUtilization": 100, "averageValue": "200m"})));

    let blind = pod("p0", |pod| sidecar(pod, json!({})));
    let message = with(&whole, blind.clone()).unwrap_err();
    assert!(message.starts_with("missing request for cpu in container proxy of Pod p0; set "), "{message}");
    assert_eq!(with(&spec(json!({"metrics": [container_cpu("app")]})), blind.clone()).unwrap().replicas, 4);
    let message = with(&spec(json!({"metrics": [container_cpu("ap")]})), blind).unwrap_err();
    assert_eq!(message, "container ap not found in Pod p0, which has: app, proxy");

    let shared = pod("p0", |pod| {
        sidecar(pod, json!({}));
        pod["spec"]["resources"] = json!({"requests": {"cpu": "400m"}});
    });
    assert_eq!(with(&whole, shared).unwrap().replicas, 1);
    let zero = pod("p0", |pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("0"));
    assert!(with(&whole, zero).unwrap_err().contains("are zero"));
}

#[test]
fn object_and_external_metrics_derive_replicas_from_a_total_value() {
    for (field, current, pods, total, expected) in [
        ("value", 2, "- -", 30, 6),
        ("value", 2, "- -", 11, 2),
        ("value", 4, "- - starting:- starting:-", 30, 6),
        ("value", 4, "starting:-", 30, 4),
        ("value", 2, "- -", 0, 0),
        ("value", 0, "", 25, 3),
        ("averageValue", 2, "", 55, 6),
        ("averageValue", 2, "- - -", 21, 2),
        ("averageValue", 0, "", 1, 1),
        ("averageValue", 0, "", 0, 0),
        ("averageValue", 2, "", 9_000_000_000_000_000, i64::from(i32::MAX)),
    ] {
        for kind in ["Object", "External"] {
            let spec = spec(json!({"metrics": [named(kind, field)]}));
            let proposal = propose(&spec, current, &fleet(pods).0, &Reading::Total(total * 1000)).unwrap();
            assert_eq!(proposal.replicas, expected, "{kind} {field} {current} {total}");
        }
    }
}

#[test]
fn pods_without_usable_samples_dampen_scaling() {
    let cases = [
        (2, "100 100 failed:900 done:900 deleted:900", 4),
        (3, "100 100 pending:-", 4),
        (3, "100 100 starting:900", 4),
        (3, "100 100 just-ready:900", 4),
        (3, "100 100 never-ready:900", 4),
        (3, "100 100 young:100", 6),
        (3, "100 100 overloaded:100", 6),
        (4, "100 100 100 -", 6),
        (4, "70 70 - -", 4),
        (4, "5 5 5 -", 3),
        (4, "20 20 - -", 4),
        (3, "10 10 starting:900", 1),
    ];
    assert_proposals(json!({"metrics": [cpu()]}), &cases);
    for (words, lacks_samples) in [("- -", true), ("starting:5 pending:-", true), ("failed:5", false), ("", false)] {
        let (pods, reading) = fleet(words);
        let failure = propose(&spec(json!({"metrics": [cpu()]})), 2, &pods, &reading).unwrap_err();
        assert_eq!(failure.lacks_samples, lacks_samples, "{words}");
    }
}

#[test]
fn surge_and_missing_pods_of_a_rollout_do_not_count_as_demand() {
    let cases = [
        // The same load on more pods, and on fewer.
        (4, "40 40 40 40 40", 4),
        (4, "70 70 70", 4),
        (4, "44 44 44 44 44 44", 4),
        // Real demand counts as it would without the surge.
        (4, "75 75 75 75 75 75", 6),
        (4, "100 100 100", 6),
        // Pods that a quota refuses.
        (10, "75 75", 10),
    ];
    assert_proposals(json!({"metrics": [cpu()]}), &cases);
}

#[test]
fn a_rollout_lasts_until_its_pods_have_settled_or_it_is_stuck() {
    let new = |age: i64, ready: &str| {
        pod("new", |pod| {
            aged(pod, age, ready, age);
            pod["metadata"]["labels"]["pod-template-hash"] = json!("b");
        })
    };
    let old = || pod("old", |_| {});
    for (what, steps) in [
        (
            "rolling",
            vec![(vec![old(), new(1, "False")], true), (vec![new(10, "True")], true), (vec![new(30, "True")], false)],
        ),
        ("recreate", vec![(vec![old()], false), (vec![], false), (vec![new(1, "False")], true)]),
        ("foreign pod", vec![(vec![old(), Replica { is_foreign: true, ..new(1, "False") }], false)]),
        ("two workloads", vec![(vec![old(), Replica { workload: "other".into(), ..new(1, "False") }], false)]),
        ("stuck", vec![(vec![old(), new(299, "False")], true), (vec![old(), new(300, "False")], false)]),
        ("scaled up", vec![(vec![new(100, "True")], false), (vec![new(100, "True"), new(1, "False")], false)]),
    ] {
        let mut rollouts = Rollouts::default();
        for (step, (pods, expected)) in steps.into_iter().enumerate() {
            assert_eq!(rollouts.observe("", &pods, ago(0)), expected, "{what}, step {step}");
        }
    }
}

/// The outcome of a metric that proposes replicas, or fails if they are negative.
fn outcome(replicas: i64) -> Outcome {
    let proposal = Proposal { replicas, shown: json!({"averageUtilization": 1}), is_partial: false };
    Some(if replicas < 0 { Err("broken".to_owned().into()) } else { Ok(proposal) })
}

fn evidence<'a>(spec: &'a Spec, current: i64, outcomes: &'a [Outcome], now: Instant) -> Evidence<'a> {
    Evidence { spec, current, outcomes, is_rolling: false, is_new_leader: false, now }
}

/// The verdict of an autoscaler whose windows have passed.
fn judge(evidence: Evidence<'_>) -> Option<Verdict> {
    let mut history = History::new(evidence.current, None, evidence.now);
    decide::by_metrics(&Evidence { now: evidence.now + Duration::from_secs(3600), ..evidence }, &mut history)
}

#[test]
fn largest_replica_proposal_wins_and_a_failed_metric_prevents_scaling_down() {
    let spec = spec(json!({"metrics": [cpu(), named("External", "value")]}));
    for (proposals, expected, reason, warnings) in [
        ([6, 3], Some(6), "ValidMetricFound", 0),
        ([2, 3], Some(3), "ValidMetricFound", 0),
        ([6, -1], Some(6), "ValidMetricFound", 1),
        ([4, -1], Some(4), "ValidMetricFound", 1),
        ([2, -1], None, "FailedGetExternalMetric", 1),
        ([-1, -1], None, "FailedGetResourceMetric", 2),
    ] {
        let verdict = judge(evidence(&spec, 4, &proposals.map(outcome), Instant::now())).unwrap();
        assert_eq!(
            (verdict.desired, verdict.warnings.len(), verdict.metrics.len()),
            (expected, warnings, 2),
            "{proposals:?}"
        );
        assert_eq!(conditions::field(&verdict.status(&Value::Null, 1, ago(0)), ACTIVE, "reason"), reason);
    }
}

#[test]
fn partial_samples_cause_no_scale_down_during_a_rollout_or_under_a_new_leader() {
    let (spec, now) = (spec(json!({"metrics": [cpu()]})), Instant::now());
    let partial = |replicas| [Some(Ok(Proposal { replicas, shown: Value::Null, is_partial: true }))];
    for (is_rolling, is_new_leader, proposed, expected) in
        [(false, false, 2, 2), (true, false, 2, 4), (false, true, 2, 4), (true, true, 6, 6)]
    {
        let outcomes = partial(proposed);
        let verdict = judge(Evidence { is_rolling, is_new_leader, ..evidence(&spec, 4, &outcomes, now) });
        assert_eq!(verdict.unwrap().desired, Some(expected));
    }
    let waiting = [Some(Err(Failure { message: "none".into(), lacks_samples: true, is_foreign: false }))];
    assert!(judge(Evidence { is_new_leader: true, ..evidence(&spec, 4, &waiting, now) }).is_none());
    assert_eq!(judge(evidence(&spec, 4, &waiting, now)).unwrap().warnings.len(), 1);
}

/// Evaluates at each second with its proposal, and compares the replicas and the reason of `ScalingLimited`.
fn assert_course(
    mut given: Value,
    start: i64,
    exhausted: Option<(Direction, Duration)>,
    steps: &[(u64, i64, i64, &str)],
) {
    given["metrics"] = json!([cpu()]);
    let (spec, began, mut current) = (spec(given), Instant::now(), start);
    let mut history = History::new(start, exhausted, began);
    for (second, proposed, expected, reason) in steps {
        let now = began + Duration::from_secs(*second);
        let verdict = decide::by_metrics(&evidence(&spec, current, &[outcome(*proposed)], now), &mut history).unwrap();
        if let Some((from, to)) = verdict.change() {
            history.record_change(&spec, to - from, now);
            current = to;
        }
        let status = verdict.status(&Value::Null, 1, ago(0));
        assert_eq!((current, conditions::field(&status, LIMITED, "reason")), (*expected, *reason), "at {second} s");
    }
}

const FREE: &str = "DesiredWithinRange";
const UP: &str = "ScaleUpLimit";
const DOWN: &str = "ScaleDownLimit";

#[test]
fn without_behavior_replicas_double_in_15_seconds_and_fall_after_five_minutes() {
    let steps = [
        (0, 50, 4, UP),
        (3, 50, 4, UP),
        (12, 50, 4, UP),
        (15, 50, 8, UP),
        (30, 50, 10, "TooManyReplicas"),
        (33, 3, 10, FREE),
        (329, 0, 10, FREE),
        (330, 0, 3, FREE),
        (345, 0, 1, "TooFewReplicas"),
    ];
    assert_course(json!({"maxReplicas": 10}), 1, None, &steps);
    // A spike that is over adds no more pods.
    assert_course(json!({}), 2, None, &[(0, 50, 4, UP), (15, 2, 4, FREE)]);
    // Neither a new history nor failing metrics count towards the window.
    assert_course(json!({}), 8, None, &[(0, 2, 8, FREE), (299, 2, 8, FREE), (300, 2, 2, FREE)]);
    assert_course(json!({}), 8, None, &[(400, -1, 8, ""), (403, 2, 8, FREE), (700, 2, 2, FREE)]);
}

#[test]
fn samples_from_before_a_scale_down_cause_no_second_one() {
    let eager = || json!({"behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}});
    assert_course(eager(), 8, None, &[(0, 4, 4, FREE), (3, 2, 4, FREE), (14, 2, 4, FREE), (15, 2, 2, FREE)]);
    assert_course(eager(), 8, None, &[(0, 4, 4, FREE), (3, 6, 6, FREE)]);
}

#[test]
fn stabilization_windows_and_scaling_policies_limit_replica_changes() {
    let policies = json!([{"type": "Pods", "value": 4, "periodSeconds": 60}, {"type": "Percent", "value": 10, "periodSeconds": 60}]);
    let behavior = |side: &str, select: &str, window: i64| json!({"behavior": {side: {"selectPolicy": select, "policies": policies, "stabilizationWindowSeconds": window}}});
    assert_course(behavior("scaleDown", "Max", 0), 80, None, &[(0, 1, 72, DOWN), (59, 1, 72, DOWN), (60, 1, 64, DOWN)]);
    assert_course(behavior("scaleDown", "Min", 0), 80, None, &[(0, 78, 78, FREE), (15, 1, 76, DOWN)]);
    assert_course(behavior("scaleDown", "Disabled", 0), 80, None, &[(0, 1, 80, DOWN)]);
    assert_course(behavior("scaleUp", "Max", 0), 10, None, &[(0, 99, 14, UP), (30, 99, 14, UP), (60, 99, 18, UP)]);
    assert_course(behavior("scaleUp", "Min", 0), 10, None, &[(0, 99, 11, UP), (60, 99, 13, UP)]);
    assert_course(behavior("scaleUp", "Min", 0), 0, None, &[(0, 99, 1, UP)]);
    assert_course(behavior("scaleUp", "Max", 30), 2, None, &[(3, 5, 2, FREE), (20, 4, 2, FREE), (30, 6, 4, FREE)]);

    // A new leader waits for the rest of the period that its predecessor had used up.
    let status = json!({"lastScaleTime": time::format(ago(20)), "conditions": [{"type": LIMITED, "reason": UP}]});
    let exhausted = decide::exhausted(&status, ago(0));
    assert_course(behavior("scaleUp", "Max", 0), 10, exhausted, &[(0, 99, 10, UP), (39, 99, 10, UP), (40, 99, 14, UP)]);
}

#[test]
fn zero_replicas_disable_an_autoscaler_unless_it_scaled_to_zero_itself() {
    let chosen = Verdict::about(1).scaled(0).status(&Value::Null, 1, ago(0));
    assert!(conditions::is_true(&chosen, AT_ZERO));
    for (min, status, current, expected) in [
        (2, &Value::Null, 0, Some(0)),
        (0, &Value::Null, 0, Some(0)),
        (0, &chosen, 0, None),
        (2, &chosen, 0, Some(2)),
        (2, &Value::Null, 1, Some(2)),
        (2, &Value::Null, 101, Some(100)),
        (2, &Value::Null, 2, None),
    ] {
        let verdict = decide::by_range(&spec(json!({"minReplicas": min})), status, current);
        assert_eq!(verdict.and_then(|verdict| verdict.desired), expected, "{min} {current}");
    }
    assert!(!conditions::is_true(&Verdict::about(3).status(&chosen, 1, ago(0)), AT_ZERO));
}

#[test]
fn current_metrics_are_kept_while_the_scale_cannot_be_read() {
    let old = json!({"currentMetrics": [{"type": "External"}]});
    let unread = Verdict::default().blocked(ABLE, "FailedGetScale", "not found");
    assert_eq!(unread.status(&old, 1, ago(0))["currentMetrics"], old["currentMetrics"]);
    assert_eq!(Verdict::about(0).status(&old, 1, ago(0))["currentMetrics"], json!([]));
}

#[test]
fn only_errors_and_replica_changes_are_written_immediately() {
    let spec = spec(json!({"metrics": [cpu()]}));
    let after = |old: &Value, proposed: i64| {
        let (now, outcomes) = (Instant::now(), [outcome(proposed)]);
        let verdict = decide::by_metrics(&evidence(&spec, 4, &outcomes, now), &mut History::new(4, None, now));
        verdict.unwrap().status(old, 1, ago(0))
    };
    let steady = after(&Value::Null, 4);
    assert!(decide::is_urgent(&Value::Null, &steady));
    assert_eq!(conditions::field(&after(&steady, 2), ABLE, "reason"), "ScaleDownStabilized");
    assert_eq!(
        [2, 4, 5, -1].map(|proposed| decide::is_urgent(&steady, &after(&steady, proposed))),
        [false, false, true, true]
    );
}

#[test]
fn usage_table_provides_pod_and_container_samples() {
    let usage = |name: &str, uid: &str, memory_bytes: u64| {
        let container = |name: &str| ContainerUsage { name: name.into(), cpu_nanocores: 20_000_000, memory_bytes };
        let (namespace, containers) = ("d".into(), vec![container("app"), container("proxy")]);
        PodUsage { namespace, name: name.into(), uid: uid.into(), timestamp_ms: 1, window_ms: 1, containers }
    };
    let table = UsageTable::default();
    let pods = vec![usage("p0", "p0", 3), usage("p1", "earlier", 3), usage("p2", "p2", 0)];
    table.record(UsageReport { node: "n".into(), usage: None, pods });
    let memory = json!({"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1"}}});
    let spec = spec(json!({"metrics": [cpu(), container_cpu("app"), container_cpu("other"), memory]}));
    let expected: [&[i64]; 4] = [&[40, 40], &[20, 20], &[], &[6000]];
    for (metric, expected) in spec.metrics.iter().zip(expected) {
        assert_eq!(values(readings::from_table(&table, &metric.source, "d", &fleet("- - - -").0)), expected);
    }
}

fn values(reading: Reading) -> Vec<i64> {
    match reading {
        Reading::PerPod(samples) => samples.values().map(|sample| sample.milli).collect(),
        Reading::Total(total) => vec![total],
    }
}

#[test]
fn metrics_apis_are_queried_like_upstream() {
    let series = "metricLabelSelector=queue%3Da";
    for (metric, resource, expected) in [
        (cpu(), "", "pods?labelSelector=app%3Dweb".to_owned()),
        (named("Pods", "averageValue"), "", format!("pods/*/m?labelSelector=app%3Dweb&{series}")),
        (
            named("Object", "value"),
            "ingresses.networking.k8s.io",
            format!("ingresses.networking.k8s.io/main/m?{series}"),
        ),
        (named("Object", "value"), "namespaces", format!("metrics/m?{series}")),
        (named("External", "value"), "", "m?labelSelector=queue%3Da".to_owned()),
    ] {
        let (spec, pods) = (spec(json!({"metrics": [metric]})), Labels::parse("app=web").unwrap());
        let path = readings::path(&spec.metrics[0].source, "d", &pods, |_, _| resource.to_owned());
        assert_eq!(path.unwrap(), format!("/namespaces/d/{expected}"));
    }
}

#[test]
fn stale_and_absurd_values_are_not_used() {
    let item = |name: &str, value: &str, age: i64| json!({"describedObject": {"name": name}, "value": value, "timestamp": time::format(ago(age))});
    let usage = json!({"metadata": {"name": "p0"}, "timestamp": time::format(ago(0)), "window": "15.2s",
        "containers": [{"name": "app", "usage": {"cpu": "5000000n"}}, {"name": "proxy", "usage": {"cpu": "2m"}}]});
    let (external, pods) = (named("External", "value"), named("Pods", "averageValue"));
    for (metric, items, expected) in [
        (&cpu(), json!([usage]), Ok(7)),
        (&container_cpu("proxy"), json!([usage]), Ok(2)),
        (&external, json!([item("", "1500m", 0), item("", "2", 600), {"value": "1", "timestamp": null}]), Ok(4500)),
        (&external, json!([]), Err("no values")),
        (&external, json!("text"), Err("no values")),
        (&external, json!([item("", "1", 0), item("", "1", 601)]), Err("stale")),
        (&external, json!([item("", "-9223372036854775808m", 0)]), Err("negative")),
        (&external, json!([item("", "9223372036854775807m", 0)]), Err("too large")),
        (&external, json!([item("", "9P", 0), item("", "9P", 0)]), Err("too large")),
        (&external, json!([item("", "NaN", 0)]), Err("not a number")),
        (&named("Object", "value"), json!([item("a", "1", 0), item("b", "1", 0)]), Err("2 values")),
        (&pods, json!([item("p0", "3", 0), item("p1", "-1", 0), item("p2", "1", 601), 7]), Ok(3000)),
        (&pods, json!([item("p0", "3", 601)]), Err("stale")),
    ] {
        let spec = spec(json!({"metrics": [metric]}));
        match (readings::from_response(&spec.metrics[0].source, &json!({"items": items}), ago(0)), expected) {
            (Ok(reading), Ok(value)) => assert_eq!(values(reading), [value], "{items}"),
            (Err(why), Err(part)) => assert!(why.contains(part), "{why}"),
            (found, _) => panic!("{items}: {found:?}"),
        }
    }
}
