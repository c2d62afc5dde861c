//! The tables of all measurements.

use harness::figures::table;

use crate::results::{Data, number, summary};

/// One table: a row for each case, size and system.
struct Table {
    title: &'static str,
    benchmark: &'static str,
    /// The one case that it shows, or `None` for a column with all of them.
    case: Option<&'static str>,
    /// The heading of the size column.
    size: &'static str,
    /// Metrics with their headings.
    columns: &'static [(&'static str, &'static str)],
}

const FAILOVER: [(&str, &str); 3] =
    [("write_s", "First write, s"), ("bound_s", "First pod bound, s"), ("deployed_s", "Deployment's pod bound, s")];
const NOT_READY: (&str, &str) = ("not_ready", "NotReady");
const ELECTIONS: (&str, &str) = ("elections", "Elections");
const FAILED: (&str, &str) = ("failed", "Failed");
const MEMORY: (&str, &str) = ("memory_mb", "Memory, MB");
const MASTER_MEMORY: (&str, &str) = ("master_mb", "Largest master, MB");
const MEMORY_PER_POD: (&str, &str) = ("kb_per_pod", "KB per pod and master");
const CPU_PER_POD: (&str, &str) = ("cpu_ms", "CPU per pod, ms");

const TABLES: &[Table] = &[
    Table {
        title: "Requests",
        benchmark: "requests",
        case: None,
        size: "Clients",
        columns: &[
            ("per_second", "Per second"),
            ("p50", "p50, ms"),
            ("p99", "p99, ms"),
            ("cpu_us", "CPU each, µs"),
            ("generator_cpu_us", "Generator's CPU each, µs"),
            FAILED,
        ],
    },
    Table {
        title: "Scheduling",
        benchmark: "scheduling",
        case: None,
        size: "Pods",
        columns: &[
            ("per_second", "Bound per second"),
            CPU_PER_POD,
            ("deployment_ms", "One more Deployment, ms"),
            ("pod_ms", "One more pod, ms"),
            MEMORY,
            MEMORY_PER_POD,
        ],
    },
    Table {
        title: "The scheduler's decision alone",
        benchmark: "decision",
        case: None,
        size: "Nodes",
        columns: &[("per_second", "Pods per second")],
    },
    Table {
        title: "Preemption: from a pod's creation to its nomination",
        benchmark: "preemption",
        case: Some("full"),
        size: "Pods",
        columns: &[("p50", "p50, ms"), ("slowest_ms", "Slowest, ms")],
    },
    Table {
        title: "Idle cost",
        benchmark: "operations",
        case: Some("idle"),
        size: "Nodes",
        columns: &[("cpu_percent", "CPU, % of a core"), MEMORY],
    },
    Table {
        title: "Rolling update",
        benchmark: "operations",
        case: Some("update"),
        size: "Pods",
        columns: &[("create_s", "Created, s"), ("update_s", "Updated, s"), ("update_cpu_s", "CPU of the update, s")],
    },
    Table {
        title: "Leader failure",
        benchmark: "operations",
        case: Some("failover"),
        size: "Nodes",
        columns: &FAILOVER,
    },
    Table {
        title: "Hollow nodes: start",
        benchmark: "scale",
        case: Some("start"),
        size: "Nodes",
        columns: &[
            ("pods", "Pods"),
            ("nodes_s", "Nodes ready, s"),
            ("pods_s", "Pods ready, s"),
            CPU_PER_POD,
            MASTER_MEMORY,
            MEMORY_PER_POD,
            NOT_READY,
            ELECTIONS,
        ],
    },
    Table {
        title: "Hollow nodes: steady state",
        benchmark: "scale",
        case: Some("hold"),
        size: "Nodes",
        columns: &[
            ("minutes", "Minutes"),
            ("cpu_percent", "Masters' CPU, % of a core"),
            MASTER_MEMORY,
            ("p99", "API p99, ms"),
            FAILED,
            NOT_READY,
            ELECTIONS,
            ("hollow_cpu_percent", "Nodes' CPU, %"),
            ("hollow_mb", "Nodes' memory, MB"),
        ],
    },
    Table {
        title: "Hollow nodes: leader failure",
        benchmark: "scale",
        case: Some("leader"),
        size: "Nodes",
        columns: &[FAILOVER[0], FAILOVER[1], FAILOVER[2], ("restart_s", "Restart, s"), NOT_READY],
    },
    Table {
        title: "Hollow nodes: a tenth of the nodes die",
        benchmark: "scale",
        case: Some("nodes"),
        size: "Nodes",
        columns: &[("pods", "Pods lost"), ("ready_s", "Ready elsewhere, s")],
    },
    Table {
        title: "Nodes with the traffic of real agents",
        benchmark: "cluster",
        case: None,
        size: "Nodes",
        columns: &[
            ("pods", "Pods replaced"),
            ("seconds", "Seconds"),
            ("cpu_s", "Masters' CPU, s"),
            ("sent_mb", "Masters sent, MB"),
            MASTER_MEMORY,
            ("p99", "Endpoint on all nodes, p99, ms"),
            ("agent_cpu_s", "Real agent's CPU, s"),
            ("agent_mb", "Real agent, MB"),
            ("load_cpu_s", "Load's CPU, s"),
            ELECTIONS,
        ],
    },
    Table {
        title: "Starting containers",
        benchmark: "rollout",
        case: None,
        size: "Containers",
        columns: &[("ready_s", "All running, s")],
    },
];

/// The tables that have rows, each with its benchmark.
pub fn render(data: &Data) -> Vec<(&'static str, String)> {
    TABLES.iter().filter_map(|table| Some((table.benchmark, table.render(data)?))).collect()
}

impl Table {
    fn render(&self, data: &Data) -> Option<String> {
        let skipped = usize::from(self.case.is_some());
        let mut rows = Vec::new();
        for (key, metrics) in data {
            if key.benchmark != self.benchmark || self.case.is_some_and(|case| case != key.case) {
                continue;
            }
            let runs = metrics.values().map(Vec::len).max().unwrap_or(0);
            let labels = [key.case.clone(), number(key.size as f64), key.system.name().to_owned(), runs.to_string()];
            let values = self.columns.iter().map(|(name, _)| summary(metrics, name).map(number).unwrap_or_default());
            rows.push(labels.into_iter().skip(skipped).chain(values).collect());
        }
        let labels = ["Case", self.size, "System", "Runs"].into_iter().skip(skipped);
        let header: Vec<&str> = labels.chain(self.columns.iter().map(|(_, heading)| *heading)).collect();
        (!rows.is_empty()).then(|| format!("## {}\n\n{}", self.title, table(&header, &rows)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::System;
    use crate::results::{Key, Metrics};

    #[test]
    fn tables_show_medians_and_are_omitted_without_measurements() {
        let metrics = Metrics::from([("memory_mb".to_owned(), vec![1_300.0, 1_100.0, 1_200.0])]);
        let data = Data::from([(Key::new("operations", "idle", 0, System::Kubernetes), metrics)]);
        let expected = "## Idle cost\n\n\
            | Nodes | System     | Runs | CPU, % of a core | Memory, MB |\n\
            | ----- | ---------- | ---- | ---------------- | ---------- |\n\
            | 0     | Kubernetes | 3    |                  | 1,200      |\n";
        assert_eq!(render(&data), [("operations", expected.to_owned())]);
    }
}
