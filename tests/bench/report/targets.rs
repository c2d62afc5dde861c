//! The performance targets, each judged as met, missed or not measured.

use harness::figures::table;

use crate::options::System;
use crate::results::{Data, Key, number, summary};

/// Minutes for which a cluster must be held before it counts as stable.
const HOLD_MINUTES: f64 = 30.0;
/// The pods that a rollout must replace to count for the targets of 300 nodes.
const ROLLED_PODS: f64 = 1_000.0;

#[derive(Debug, Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

use Bound::{AtLeast, AtMost};

/// A description, the result if there is one, and its bound.
type Target = (String, Option<f64>, Bound);

/// The table of all targets.
pub fn render(data: &Data) -> String {
    let row = |(what, result, bound): Target| {
        let target = match bound {
            AtLeast(limit) => format!("at least {}", number(limit)),
            AtMost(limit) => format!("at most {}", number(limit)),
        };
        vec![what, result.map(number).unwrap_or_default(), target, verdict(result, bound).to_owned()]
    };
    let rows: Vec<_> =
        [scheduling(data), scale(data), cluster(data), others(data)].into_iter().flatten().map(row).collect();
    format!("## Targets\n\n{}", table(&["What", "Result", "Target", "Verdict"], &rows))
}

fn verdict(result: Option<f64>, bound: Bound) -> &'static str {
    match (result, bound) {
        (None, _) => "not measured",
        (Some(result), AtLeast(limit)) if result >= limit => "met",
        (Some(result), AtMost(limit)) if result <= limit => "met",
        _ => "**missed**",
    }
}

fn value(data: &Data, benchmark: &str, case: &str, size: usize, system: System, metric: &str) -> Option<f64> {
    summary(data.get(&Key::new(benchmark, case, size, system))?, metric)
}

fn ratio(dividend: Option<f64>, divisor: Option<f64>) -> Option<f64> {
    Some(dividend? / divisor.filter(|divisor| *divisor > 0.0)?)
}

fn scheduling(data: &Data) -> Vec<Target> {
    let ours = |case: &str, pods: usize, metric: &str| value(data, "scheduling", case, pods, System::Barque, metric);
    let mut targets = Vec::new();
    let mut add = |what: String, result: Option<f64>, bound: Bound| targets.push((what, result, bound));
    for pods in [5_000, 50_000] {
        let (at, plain) = (format!("at {} pods", number(pods as f64)), ours("plain", pods, "per_second"));
        add(format!("pods bound per second {at}"), plain, AtLeast(1_000.0));
        for case in ["anti-affinity", "spread"] {
            let what = format!("binding rate {at} with required {case}, relative to without");
            add(what, ratio(ours(case, pods, "per_second"), plain), AtLeast(0.5));
        }
    }
    let theirs = value(data, "scheduling", "plain", 5_000, System::Kubernetes, "per_second");
    for pods in [5_000, 50_000] {
        let what = format!("binding rate at {} pods, relative to Kubernetes at 5,000", number(pods as f64));
        add(what, ratio(ours("plain", pods, "per_second"), theirs), AtLeast(20.0));
    }
    let growth = ratio(ours("plain", 50_000, "cpu_ms"), ours("plain", 5_000, "cpu_ms"));
    add("CPU per pod at 50,000 pods, relative to 5,000".into(), growth, AtMost(1.2));
    let decision = value(data, "decision", "plain", 5_000, System::Barque, "per_second");
    add("scheduling decisions per second on 5,000 nodes".into(), decision, AtLeast(20_000.0));
    add("one more pod among 50,000, until bound, ms".into(), ours("plain", 50_000, "pod_ms"), AtMost(20.0));
    add("the same through a new Deployment, ms".into(), ours("plain", 50_000, "deployment_ms"), AtMost(20.0));
    add("a master's memory per bound pod at 50,000, KB".into(), ours("plain", 50_000, "kb_per_pod"), AtMost(15.0));
    targets
}

fn scale(data: &Data) -> Vec<Target> {
    let at = |nodes: usize, case: &str, metric: &str| {
        // The targets are for 30 pods per node.
        let pods = value(data, "scale", "start", nodes, System::Barque, "pods")?;
        value(data, "scale", case, nodes, System::Barque, metric).filter(|_| pods >= 30.0 * nodes as f64)
    };
    let rows = [
        ("1,000 nodes: 30,000 pods ready, s", "start", "pods_s", AtMost(120.0)),
        ("1,000 nodes: a master's memory per running pod, KB", "start", "kb_per_pod", AtMost(14.0)),
        ("1,000 nodes: minutes held", "hold", "minutes", AtLeast(HOLD_MINUTES)),
        ("1,000 nodes: false NotReady meanwhile", "hold", "not_ready", AtMost(0.0)),
        ("1,000 nodes: elections meanwhile", "hold", "elections", AtMost(0.0)),
        ("1,000 nodes: API p99 meanwhile, ms", "hold", "p99", AtMost(100.0)),
        ("1,000 nodes: first write after the leader's death, s", "leader", "write_s", AtMost(1.0)),
        ("1,000 nodes: first pod bound after it, s", "leader", "bound_s", AtMost(0.5)),
        ("1,000 nodes: pods of 100 dead nodes ready elsewhere, s", "nodes", "ready_s", AtMost(15.0)),
    ];
    let mut targets: Vec<Target> =
        rows.into_iter().map(|(what, case, metric, bound)| (what.to_owned(), at(1_000, case, metric), bound)).collect();
    let bound = at(5_000, "leader", "bound_s");
    targets.push(("5,000 nodes: first pod bound after the leader's death, s".into(), bound, AtMost(2.0)));
    for (nodes, pods) in [(1_000, 30_000.0), (5_000, 150_000.0)] {
        let ready = value(data, "scale", "start", nodes, System::Barque, "pods");
        targets.push((format!("{} nodes: ready pods", number(nodes as f64)), ready, AtLeast(pods)));
    }
    let costs = [
        ("memory", "start", "master_mb"),
        ("steady-state CPU", "hold", "cpu_percent"),
        ("restart time", "leader", "restart_s"),
        ("failover time", "leader", "bound_s"),
    ];
    for (small, large) in [(100, 1_000), (1_000, 5_000)] {
        for (cost, case, metric) in costs {
            let what = format!("{cost} at {} nodes, relative to {}", number(large as f64), number(small as f64));
            targets.push((
                what,
                ratio(at(large, case, metric), at(small, case, metric)),
                AtMost((large / small) as f64),
            ));
        }
    }
    targets
}

fn cluster(data: &Data) -> Vec<Target> {
    let rollout = |system, metric| {
        if value(data, "cluster", "rollout", 300, system, "pods")? < ROLLED_PODS {
            return None;
        }
        value(data, "cluster", "rollout", 300, system, metric)
    };
    let mut targets = Vec::new();
    for (cost, metric) in [("CPU time", "cpu_s"), ("bytes sent", "sent_mb")] {
        let what = format!("300 nodes: masters' {cost} in a rollout, relative to 0.4.0 as the other build");
        targets.push((
            what,
            ratio(rollout(System::Barque, metric), rollout(System::Beside, metric)),
            AtMost(1.0 / 3.0),
        ));
    }
    let latency = rollout(System::Barque, "p99");
    targets.push(("300 nodes: a ready pod's endpoint on all nodes, p99, ms".into(), latency, AtMost(500.0)));
    targets
}

fn others(data: &Data) -> Vec<Target> {
    let mut targets = Vec::new();
    for (clients, etcd, kubernetes) in [(1, 1.0, 3.0), (16, 1.2, 8.0), (64, 1.2, 10.0), (256, 1.2, 10.0)] {
        let rate = |system| value(data, "requests", "create", clients, system, "per_second");
        for (system, what, least) in
            [(System::Etcd, "etcd's puts", etcd), (System::Kubernetes, "kube-apiserver", kubernetes)]
        {
            let what = format!("creates at concurrency {clients}, relative to {what}");
            targets.push((what, ratio(rate(System::Barque), rate(system)), AtLeast(least)));
        }
    }
    let slowest = value(data, "preemption", "full", 5_000, System::Barque, "slowest_ms");
    targets.push(("victims chosen and pod nominated among 5,000 pods, slowest, ms".into(), slowest, AtMost(100.0)));
    let start = |system| value(data, "rollout", "real", 50, system, "ready_s");
    let relative = ratio(start(System::Barque), start(System::Swarm));
    targets.push(("time to start 50 real pods, relative to Swarm".into(), relative, AtMost(1.0)));
    targets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Metrics;

    #[test]
    fn an_incomplete_start_misses_its_target_and_its_time_does_not_count() {
        let metrics = Metrics::from([("pods".to_owned(), vec![20_000.0]), ("pods_s".to_owned(), vec![100.0])]);
        let text = render(&Data::from([(Key::new("scale", "start", 1_000, System::Barque), metrics)]));
        let line = |what: &str| text.lines().find(|line| line.contains(what)).unwrap();
        assert!(line("1,000 nodes: ready pods").contains("**missed**"));
        assert!(line("30,000 pods ready, s").contains("not measured"));
    }

    #[test]
    fn small_rollout_does_not_count_for_the_targets_of_300_nodes() {
        for (pods, expected) in [(108.0, None), (1_008.0, Some(400.0))] {
            let metrics = Metrics::from([("pods".to_owned(), vec![pods]), ("p99".to_owned(), vec![400.0])]);
            let data = Data::from([(Key::new("cluster", "rollout", 300, System::Barque), metrics)]);
            let (_, latency, _) = cluster(&data).pop().unwrap();
            assert_eq!(latency, expected, "{pods} pods");
        }
    }

    #[test]
    fn targets_are_met_missed_or_not_measured() {
        let creates = |system, rate: f64| {
            (Key::new("requests", "create", 16, system), Metrics::from([("per_second".to_owned(), vec![rate])]))
        };
        let data = Data::from([
            creates(System::Barque, 3_000.0),
            creates(System::Etcd, 2_500.0),
            creates(System::Kubernetes, 400.0),
        ]);
        let text = render(&data);
        let cells = |what: &str| {
            let line = text.lines().find(|line| line.contains(what)).unwrap();
            line.split('|').map(str::trim).skip(2).take(3).collect::<Vec<_>>()
        };
        assert_eq!(cells("16, relative to etcd"), ["1.2", "at least 1.2", "met"]);
        assert_eq!(cells("16, relative to kube-apiserver"), ["7.5", "at least 8", "**missed**"]);
        assert_eq!(cells("relative to Swarm"), ["", "at most 1", "not measured"]);
        assert_eq!([0.0, 1.0].map(|count| verdict(Some(count), AtMost(0.0))), ["met", "**missed**"]);
    }
}
