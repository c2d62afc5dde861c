//! Decisions about preemption, by rows. Nodes have four cores.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::fixtures::{labelled, node, snapshot};
use crate::{Plan, Planner, PodInfo, Snapshot};

const HOST: &str = "kubernetes.io/hostname";
const SYSTEM: i32 = 2_000_000_000;

/// A pod whose label `app` is the first letter of its name, with `more` in its spec.
fn with(name: &str, priority: i32, cores: u32, mut more: Value) -> PodInfo {
    more["priority"] = json!(priority);
    let ports = more.as_object_mut().unwrap().remove("ports").unwrap_or(json!([]));
    more["containers"] = json!([{"name": "c", "ports": ports, "resources": {"requests": {"cpu": cores.to_string()}}}]);
    Arc::unwrap_or_clone(labelled(name, json!({"app": &name[..1]}), more))
}

fn pod(name: &str, priority: i32, cores: u32) -> PodInfo {
    with(name, priority, cores, json!({}))
}

/// The pod while it terminates, with these seconds left of its grace period.
fn ending(pod: PodInfo, seconds: i64) -> PodInfo {
    PodInfo { deleting: true, deadline_seconds: Some(seconds), ..pod }
}

fn nominated(pod: PodInfo, node: &str) -> PodInfo {
    PodInfo { nominated: Some(node.to_owned()), ..pod }
}

fn affinity(kind: &str, app: &str, key: &str) -> Value {
    let term = json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key});
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

fn spread(apps: &[&str]) -> Value {
    let selector = json!({"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]});
    json!({"topologySpreadConstraints":
        [{"topologyKey": HOST, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]})
}

/// Nodes n1, n2, … of one zone, with these pods from the oldest to the youngest. Nominated pods get their reservation.
fn cluster(nodes: Vec<Vec<PodInfo>>) -> Snapshot {
    let names: Vec<String> = (1..=nodes.len()).map(|number| format!("n{number}")).collect();
    let mut snapshot = snapshot(names.iter().map(|name| node(name, json!({"zone": "z"}), json!({}))).collect());
    let pods = names.iter().zip(nodes).flat_map(|(name, pods)| pods.into_iter().map(move |pod| (name, pod)));
    for (created, (name, pod)) in (0..).zip(pods) {
        if pod.nominated.is_some() {
            super::reserve(&pod, &mut snapshot);
        } else {
            snapshot.add_pod(name, Arc::new(PodInfo { created, ..pod }));
        }
    }
    snapshot
}

fn protect(snapshot: &mut Snapshot, app: &str, allowed: i32) {
    let budget =
        json!({"spec": {"selector": {"matchLabels": {"app": app}}}, "status": {"disruptionsAllowed": allowed}});
    snapshot.budgets.set("d", app, Some(serde_json::from_value(budget).unwrap()));
}

fn plan(snapshot: &mut Snapshot, pod: PodInfo) -> Plan {
    super::reserve(&pod, snapshot);
    Planner::default().plan(snapshot, &[Arc::new(pod)], &[])
}

/// `n1 -a ~b`: n1 is nominated, a is evicted, and b loses its nomination.
fn outcome(snapshot: &mut Snapshot, pod: PodInfo) -> String {
    let plan = plan(snapshot, pod);
    if let Some((nomination, _)) = plan.nomination {
        let victims = nomination.victims.iter().map(|pod| format!(" -{}", pod.name));
        let displaced = nomination.displaced.iter().map(|pod| format!(" ~{}", pod.name));
        return format!("{}{}", nomination.node, victims.chain(displaced).collect::<String>());
    }
    match plan.bindings.first() {
        Some(binding) => format!("bound to {}", binding.node),
        None if plan.waiting.is_empty() => "unschedulable".to_owned(),
        None => "waits".to_owned(),
    }
}

fn check(rows: Vec<(PodInfo, Vec<Vec<PodInfo>>, &str)>) {
    for (row, (pod, nodes, expected)) in rows.into_iter().enumerate() {
        assert_eq!(outcome(&mut cluster(nodes), pod), expected, "row {row}");
    }
}

#[test]
fn pod_preempts_only_lower_priorities_if_its_policy_allows_and_it_fits_nowhere() {
    let never = json!({"preemptionPolicy": "Never"});
    check(vec![
        (pod("p", 9, 2), vec![vec![pod("a", 0, 4)], vec![pod("b", 0, 2)]], "bound to n2"),
        (pod("p", 9, 2), vec![vec![pod("a", 0, 4)]], "n1 -a"),
        (pod("p", 0, 2), vec![vec![pod("a", -1, 4)]], "n1 -a"),
        (pod("p", 9, 2), vec![vec![pod("a", 9, 4)]], "unschedulable"),
        (with("p", 9, 2, never.clone()), vec![vec![pod("a", 0, 4)]], "unschedulable"),
        // The policy protects nobody.
        (pod("p", 9, 2), vec![vec![with("a", 0, 4, never)]], "n1 -a"),
    ]);
}

#[test]
fn a_nominated_pod_waits_while_its_victims_terminate() {
    let nominee = || nominated(pod("p", 9, 4), "n1");
    let other = || vec![pod("c", 0, 4)];
    check(vec![
        (nominee(), vec![vec![ending(pod("a", 1, 4), 30)], other()], "waits"),
        // Also if it will need another victim.
        (nominee(), vec![vec![ending(pod("a", 1, 2), 30), pod("b", 1, 2)], other()], "waits"),
        (nominee(), vec![vec![], vec![]], "bound to n1"),
        (nominated(pod("p", 9, 4), "n2"), vec![vec![], vec![]], "bound to n2"),
        (nominee(), vec![vec![ending(pod("a", 1, 4), 30)], vec![]], "bound to n2"),
        // It does not wait for a node that can no longer take it, for a pod that is stuck, or for a node that is gone.
        (nominee(), vec![vec![ending(pod("a", 1, 2), 30), pod("b", 9, 2)], other()], "n2 -c"),
        (nominee(), vec![vec![ending(pod("a", 1, 4), -60)], other()], "n2 -c"),
        (nominated(pod("p", 9, 4), "gone"), vec![other()], "n1 -c"),
    ]);
}

#[test]
fn reprieve_keeps_as_many_pods_as_fit_highest_priority_first() {
    let four = || vec![vec![pod("a", 1, 1), pod("b", 3, 1), pod("c", 2, 1), pod("d", 1, 1)]];
    check(vec![
        (pod("p", 9, 1), four(), "n1 -d"),
        (pod("p", 9, 3), four(), "n1 -c -a -d"),
        (pod("p", 2, 2), four(), "n1 -a -d"),
        (pod("p", 2, 3), four(), "unschedulable"),
        // A less important pod stays if its room is not needed.
        (pod("p", 9, 2), vec![vec![pod("a", 5, 3), pod("b", 1, 1)]], "n1 -a"),
    ]);
}

#[test]
fn pods_with_an_exhausted_disruption_budget_are_reprieved_first() {
    for (allowed, cores, expected) in
        [(0, 1, "n1 -b"), (0, 3, "n1 -c -b -a2"), (1, 3, "n1 -c -b -a1"), (2, 1, "n1 -a2")]
    {
        let mut snapshot = cluster(vec![vec![pod("a1", 1, 1), pod("a2", 1, 1), pod("c", 6, 1), pod("b", 5, 1)]]);
        protect(&mut snapshot, "a", allowed);
        assert_eq!(outcome(&mut snapshot, pod("p", 9, cores)), expected, "{allowed} allowed, {cores} cores");
    }
}

#[test]
fn victims_are_chosen_to_satisfy_pod_count_port_affinity_and_spread_filters() {
    let port = || json!({"ports": [{"containerPort": 80, "hostPort": 80}]});
    let shuns = |app: &str, key: &str| affinity("podAntiAffinity", app, key);
    let tiny = |count: usize| (0..count).map(|number| pod(&format!("t{number}"), 0, 0)).collect::<Vec<_>>();
    let unspread = || vec![vec![pod("h", 9, 4)], vec![pod("a1", 1, 1), pod("a2", 1, 1), pod("a3", 1, 2)]];
    check(vec![
        (pod("p", 9, 0), vec![tiny(10)], "n1 -t9"),
        (with("p", 9, 1, port()), vec![vec![with("a", 5, 1, port()), pod("b", 0, 1)]], "n1 -a"),
        (with("p", 9, 1, shuns("a", HOST)), vec![vec![pod("a", 5, 1), pod("b", 0, 1)]], "n1 -a"),
        (pod("p", 9, 1), vec![vec![with("a", 5, 1, shuns("p", HOST)), pod("b", 0, 1)]], "n1 -a"),
        (with("p", 9, 1, spread(&["a", "h", "p"])), unspread(), "n2 -a2 -a3"),
        (
            with("p", 9, 4, affinity("podAffinity", "h", HOST)),
            vec![vec![pod("a", 0, 4)], vec![pod("h", 9, 0), pod("b", 5, 4)]],
            "n2 -b",
        ),
        // No victim of one node cures these.
        (with("p", 9, 1, shuns("a", "zone")), vec![vec![pod("a1", 0, 1)], vec![pod("a2", 0, 1)]], "unschedulable"),
        (with("p", 9, 4, affinity("podAffinity", "a", HOST)), vec![vec![pod("a", 0, 4)]], "unschedulable"),
        (with("p", 9, 4, json!({"nodeSelector": {"zone": "y"}})), vec![vec![pod("a", 0, 4)]], "unschedulable"),
        (pod("p", 9, 5), vec![vec![pod("a", 0, 4)]], "unschedulable"),
    ]);
}

#[test]
fn terminating_pods_are_waited_for_and_not_evicted() {
    let other = || vec![pod("c", 0, 4)];
    check(vec![
        (pod("p", 9, 4), vec![other(), vec![ending(pod("a", 5, 4), 3600)]], "n2"),
        (pod("p", 9, 4), vec![vec![ending(pod("a", 5, 2), 30), pod("b", 0, 2)]], "n1 -b"),
        (pod("p", 9, 2), vec![vec![ending(pod("a", 5, 2), 30), pod("b", 0, 2)]], "n1"),
        (pod("p", 9, 4), vec![other(), vec![ending(pod("a", 9, 4), 30)]], "n2"),
        (pod("p", 9, 4), vec![other(), vec![ending(pod("a", 9, 4), 3600)]], "n1 -c"),
        (pod("p", 9, 4), vec![other(), vec![ending(pod("a", 5, 4), -3600)]], "n1 -c"),
    ]);
}

#[test]
fn nothing_is_evicted_from_a_node_that_is_not_ready() {
    let mut snapshot = cluster(vec![vec![pod("a", 0, 4)], vec![pod("b", 5, 4)]]);
    let silent = json!({"metadata": {"name": "n1"}, "status": {"allocatable": {"cpu": "4", "pods": "10"}}});
    snapshot.set_node(crate::NodeInfo::of(serde_json::from_value(silent).unwrap()));
    assert_eq!(outcome(&mut snapshot, with("p", 9, 4, json!({"tolerations": [{"operator": "Exists"}]}))), "n2 -b");
}

#[test]
fn node_is_chosen_by_its_victims_top_priority_then_sum_count_and_age() {
    check(vec![
        // The lowest top priority, although it takes more victims.
        (pod("p", 9, 4), vec![vec![pod("a", 5, 4)], vec![pod("b", 4, 2), pod("c", 4, 2)]], "n2 -b -c"),
        // The lowest sum.
        (pod("p", 9, 4), vec![vec![pod("a", 5, 2), pod("b", 1, 2)], vec![pod("c", 5, 2), pod("d", 2, 2)]], "n1 -a -b"),
        // Negative priorities do not lower it.
        (pod("p", 9, 4), vec![vec![pod("a", -5, 4)], vec![pod("b", -5, 2), pod("c", -5, 2)]], "n1 -a"),
        // The fewest victims.
        (pod("p", 9, 4), vec![vec![pod("a", 5, 4)], vec![pod("b", 5, 2), pod("c", i32::MIN, 2)]], "n1 -a"),
        // The youngest.
        (pod("p", 9, 4), vec![vec![pod("a", 5, 4)], vec![pod("b", 5, 4)]], "n2 -b"),
    ]);
}

#[test]
fn budgets_count_before_priorities_and_are_broken_only_as_a_last_resort() {
    for (budgets, expected) in [(&[("a", 1)][..], "n1 -a"), (&[("a", 0)], "n2 -b"), (&[("a", 0), ("b", 0)], "n1 -a")] {
        let mut snapshot = cluster(vec![vec![pod("a", 1, 4)], vec![pod("b", 5, 4)]]);
        budgets.iter().for_each(|(app, allowed)| protect(&mut snapshot, app, *allowed));
        assert_eq!(outcome(&mut snapshot, pod("p", 9, 4)), expected, "{budgets:?}");
    }
}

#[test]
fn nominated_capacity_yields_only_to_a_higher_priority() {
    let reserved = || vec![nominated(pod("m", 5, 4), "n1")];
    check(vec![
        (pod("p", 1, 1), vec![reserved()], "unschedulable"),
        (pod("p", 5, 1), vec![reserved()], "unschedulable"),
        (pod("p", 9, 1), vec![reserved()], "n1 ~m"),
        (pod("p", 9, 1), vec![reserved(), vec![pod("a", 0, 3)]], "bound to n2"),
        (pod("p", 9, 1), vec![vec![pod("a", 0, 4)], vec![nominated(pod("m", 5, 4), "n2")]], "n2 ~m"),
        // A nomination that still fits is kept.
        (pod("p", 9, 2), vec![vec![ending(pod("a", 0, 4), 30), nominated(pod("m", 5, 2), "n1")]], "n1"),
    ]);
}

#[test]
fn nominated_pod_counts_for_anti_affinity_but_not_for_affinity() {
    let nominee = |spec: Value| vec![vec![nominated(with("m", 5, 1, spec), "n1")]];
    check(vec![
        (pod("a", 0, 1), nominee(json!({})), "bound to n1"),
        (pod("a", 0, 1), nominee(affinity("podAntiAffinity", "a", "zone")), "unschedulable"),
        (pod("a", 0, 1), nominee(spread(&["a"])), "unschedulable"),
        (pod("a", 5, 1), nominee(spread(&["a"])), "bound to n1"),
        (with("a", 0, 1, affinity("podAffinity", "m", HOST)), nominee(json!({})), "unschedulable"),
    ]);
}

#[test]
fn pod_that_cannot_preempt_reports_the_reason() {
    let full = "0/1 nodes are available: 1 Insufficient cpu.";
    let in_vain = " preemption: evicting pods of lower priority would not make room on any ready node.";
    let system = " System pods are never preempted for a user-defined priority: add a node or lower the requests.";
    let exempt = " Pods of other schedulers, and those whose controller sets nodeName, are not preempted.";
    let highest = || pod("p", 1_000_000_000, 4);
    for (pod, others, reason) in [
        (pod("p", 0, 4), vec![pod("s", SYSTEM, 1)], String::new()),
        (highest(), vec![pod("s", SYSTEM, 1)], format!(" preemption: no pod has a lower priority.{system}")),
        (highest(), vec![pod("s", SYSTEM, 1), pod("a", 0, 3)], format!("{in_vain}{system}")),
        (highest(), vec![with("a", 0, 4, json!({"schedulerName": "other"}))], format!("{in_vain}{exempt}")),
        (highest(), vec![PodInfo { is_pinned: true, ..pod("a", 0, 4) }], format!("{in_vain}{exempt}")),
        (
            with("p", 9, 4, json!({"preemptionPolicy": "Never"})),
            vec![pod("a", 0, 4)],
            " preemption: not eligible due to preemptionPolicy=Never.".to_owned(),
        ),
    ] {
        assert_eq!(plan(&mut cluster(vec![others]), pod).unschedulable[0].message, format!("{full}{reason}"));
    }
}

#[test]
fn pods_queued_after_a_preempting_pod_are_postponed_to_the_next_plan() {
    let pods = [pod("low", 1, 0), pod("p", 5, 2), pod("high", 9, 0)].map(Arc::new);
    let plan = Planner::default().plan(&mut cluster(vec![vec![pod("a", 0, 4)]]), &pods, &[]);
    let (nomination, _) = plan.nomination.unwrap();
    assert_eq!([&plan.bindings[0].pod.name, &nomination.pod.name, &plan.postponed[0].name], ["high", "p", "low"]);
    assert_eq!(nomination.lacking, "Insufficient cpu");
}

#[test]
fn failed_victim_search_runs_once_per_template_and_never_without_lower_priorities() {
    let evaluations = |priority: i32, pending: usize| {
        let mut snapshot = cluster(vec![vec![pod("a", 0, 1), pod("b", 9, 3)]; 20]);
        let pods: Vec<_> = (0..pending).map(|number| Arc::new(pod(&format!("p{number}"), priority, 2))).collect();
        let mut planner = Planner::default();
        assert_eq!(planner.plan(&mut snapshot, &pods, &[]).unschedulable.len(), pending);
        planner.evaluations()
    };
    // The ranking and the explanation look at each node once.
    assert_eq!([evaluations(0, 1), evaluations(0, 100), evaluations(5, 1), evaluations(5, 100)], [40, 40, 60, 60]);
}
