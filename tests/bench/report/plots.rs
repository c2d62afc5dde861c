//! Which plots are drawn from the results: costs against size, and latency distributions.

use std::collections::{BTreeMap, BTreeSet};

use harness::load::PERCENTILES;

use super::svg::{Line, Plot};
use crate::options::System;
use crate::results::{Data, Key, number, percentile_name, summary};

/// A metric against the size of its benchmark.
struct BySize {
    file: &'static str,
    title: &'static str,
    benchmark: &'static str,
    size: &'static str,
    /// Case, metric, and what the legend adds to the system's name. Each has its own dash pattern.
    lines: &'static [(&'static str, &'static str, &'static str)],
    logarithmic: bool,
}

const BY_SIZE: &[BySize] = &[
    BySize {
        file: "scheduling-rate",
        title: "Pods bound per second",
        benchmark: "scheduling",
        size: "pods in the cluster",
        lines: &[
            ("plain", "per_second", ""),
            ("anti-affinity", "per_second", ", anti-affinity"),
            ("spread", "per_second", ", spread"),
        ],
        logarithmic: true,
    },
    BySize {
        file: "scheduling-cpu",
        title: "CPU time of the control plane per pod, ms",
        benchmark: "scheduling",
        size: "pods in the cluster",
        lines: &[("plain", "cpu_ms", "")],
        logarithmic: true,
    },
    BySize {
        file: "scheduling-latency",
        title: "One more pod, from creation until bound, ms",
        benchmark: "scheduling",
        size: "pods in the cluster",
        lines: &[("plain", "pod_ms", ""), ("plain", "deployment_ms", ", Deployment")],
        logarithmic: false,
    },
    BySize {
        file: "scheduling-memory",
        title: "Memory of the control plane, MB",
        benchmark: "scheduling",
        size: "pods in the cluster",
        lines: &[("plain", "memory_mb", "")],
        logarithmic: true,
    },
    BySize {
        file: "creates",
        title: "Creates per second (etcd: puts)",
        benchmark: "requests",
        size: "clients",
        lines: &[("create", "per_second", "")],
        logarithmic: false,
    },
    BySize {
        file: "creates-apart",
        title: "Creates per second, by round-trip time between members (etcd: puts)",
        benchmark: "requests",
        size: "clients",
        lines: &[("create, 5 ms apart", "per_second", ", 5 ms"), ("create, 20 ms apart", "per_second", ", 20 ms")],
        logarithmic: true,
    },
    BySize {
        file: "scale-memory",
        title: "Memory of the largest master, MB",
        benchmark: "scale",
        size: "hollow nodes",
        lines: &[("start", "master_mb", "")],
        logarithmic: true,
    },
    BySize {
        file: "scale-cpu",
        title: "CPU of three masters in steady state, % of a core",
        benchmark: "scale",
        size: "hollow nodes",
        lines: &[("hold", "cpu_percent", "")],
        logarithmic: true,
    },
    BySize {
        file: "scale-recovery",
        title: "Recovery from the leader's death, s",
        benchmark: "scale",
        size: "hollow nodes",
        lines: &[
            ("leader", "write_s", ", first write"),
            ("leader", "bound_s", ", pod bound"),
            ("leader", "restart_s", ", restart"),
        ],
        logarithmic: true,
    },
];

/// The plots that have data, by file name.
pub fn all(data: &Data) -> Vec<(String, Plot)> {
    let by_size = BY_SIZE.iter().map(|plot| (plot.file.to_owned(), plot.draw(data)));
    let requests = ["create", "update", "get", "list of 500", "watch"].map(|case| {
        // At the number of clients that is closest to 16.
        let keys = || data.keys().filter(move |key| key.benchmark == "requests" && key.case == case);
        let clients = keys().map(|key| key.size).min_by_key(|size| size.abs_diff(16)).unwrap_or(0);
        let lines = keys().filter(|key| key.size == clients).map(|key| (key, key.system.name().to_owned(), 0));
        let verb = case.split(' ').next().unwrap_or(case);
        (format!("latency-{verb}"), latency(data, format!("Latency: {case}, {clients} clients, ms"), lines))
    });
    let held = data.keys().filter(|key| key.benchmark == "scale" && key.case == "hold" && key.system == System::Barque);
    let held = held.enumerate().map(|(dash, key)| (key, format!("{} nodes", number(key.size as f64)), dash));
    let scale = ("scale-latency".to_owned(), latency(data, "API latency with hollow nodes, ms".into(), held));
    by_size.chain(requests).chain([scale]).filter(|(_, plot)| !plot.lines.is_empty()).collect()
}

impl BySize {
    fn draw(&self, data: &Data) -> Plot {
        let (mut points, mut sizes) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        let position = |size: usize| (size.max(1) as f64).log10();
        for (dash, (case, metric, _)) in self.lines.iter().enumerate() {
            for (key, metrics) in data.iter().filter(|(key, _)| key.benchmark == self.benchmark && key.case == *case) {
                if let Some(value) = summary(metrics, metric) {
                    points.entry((key.system, dash)).or_default().push((position(key.size), value));
                    sizes.insert(key.size);
                }
            }
        }
        let line = |((system, dash), points): ((System, usize), _)| Line {
            label: format!("{}{}", system.name(), self.lines[dash].2),
            color: color(system),
            dash,
            points,
        };
        Plot {
            title: self.title.to_owned(),
            x_label: self.size,
            x_ticks: sizes.into_iter().map(|size| (position(size), number(size as f64))).collect(),
            logarithmic: self.logarithmic,
            lines: points.into_iter().map(line).collect(),
        }
    }
}

/// Latency against percentile, on an axis that stretches the tail. Each line is a key with its label and dash pattern.
fn latency<'a>(data: &Data, title: String, lines: impl Iterator<Item = (&'a Key, String, usize)>) -> Plot {
    let position = |percentile: f64| -(1.0 - percentile / 100.0).log10();
    let line = |(key, label, dash): (&Key, String, usize)| {
        let point =
            |percentile: &f64| Some((position(*percentile), summary(&data[key], &percentile_name(*percentile))?));
        Line { label, color: color(key.system), dash, points: PERCENTILES.iter().filter_map(point).collect() }
    };
    Plot {
        title,
        x_label: "percentile",
        x_ticks: [1.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9].map(|at| (position(at), number(at))).to_vec(),
        logarithmic: true,
        lines: lines.map(line).collect(),
    }
}

/// Colors of medium brightness, which are visible on light and dark pages.
fn color(system: System) -> &'static str {
    match system {
        System::Barque => "#2f81f7",
        System::Kubernetes => "#db6d28",
        System::Etcd => "#1f9d8a",
        System::Beside | System::Swarm | System::Nomad => "#a371f7",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Metrics;

    #[test]
    fn plot_has_one_line_per_system_across_cluster_sizes() {
        let rate = |system, pods, rate: f64| {
            (Key::new("scheduling", "spread", pods, system), Metrics::from([("per_second".to_owned(), vec![rate])]))
        };
        let data = Data::from([
            rate(System::Barque, 100, 900.0),
            rate(System::Kubernetes, 100, 50.0),
            rate(System::Barque, 1_000, 800.0),
        ]);
        let plots = all(&data);
        assert_eq!(plots.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["scheduling-rate"]);
        let lines: Vec<_> = plots[0].1.lines.iter().map(|line| (line.label.as_str(), line.points.clone())).collect();
        let expected =
            [("Barque, spread", vec![(2.0, 900.0), (3.0, 800.0)]), ("Kubernetes, spread", vec![(2.0, 50.0)])];
        assert_eq!(lines, expected);
    }
}
