//! `/metrics/resource`: CPU and memory of the node, its pods and their containers, as metrics-server reads them.

use crate::stats::{ContainerStats, Details, PodStats, Summary};
use base::metrics::{Exposition, Labels};
use std::time::Duration;

pub(super) fn encode(summary: &Summary, details: &Details) -> String {
    let mut text = Exposition::default();
    let of_node = |bytes: Option<u64>| bytes.map(|bytes| (Labels::default(), bytes));
    let cpu = summary.node.cpu.map(|cpu| (Labels::default(), Duration::from_nanos(cpu.total_nanos)));
    text.counters("node_cpu_usage_seconds_total", "CPU time used by the node", cpu);
    let working_set = of_node(summary.node.memory.map(|memory| memory.working_set));
    text.gauges("node_memory_working_set_bytes", "Working set of the node", working_set);
    text.gauges("node_swap_usage_bytes", "Swap space used by the node", of_node(details.swap));

    let labels = |pod: &PodStats| Labels::new([("namespace", &pod.pod.namespace), ("pod", &pod.pod.name)]);
    let pods = || summary.newest_pods().into_iter();
    let cpu = pods().map(|pod| (labels(pod), Duration::from_nanos(pod.cpu.total_nanos)));
    text.counters("pod_cpu_usage_seconds_total", "CPU time used by the pod", cpu);
    let working_set = pods().filter_map(|pod| Some((labels(pod), pod.memory?.working_set)));
    text.gauges("pod_memory_working_set_bytes", "Working set of the pod", working_set);

    let mut containers: Vec<(Labels, &ContainerStats, Option<u64>)> = Vec::new();
    for pod in pods() {
        for container in &pod.containers {
            let labels = [("container", &container.name), ("namespace", &pod.pod.namespace), ("pod", &pod.pod.name)];
            let details = details.pods.get(&pod.pod.uid).and_then(|pod| pod.containers.get(&container.name));
            containers.push((Labels::new(labels), container, details.and_then(|details| details.swap)));
        }
    }
    let cpu = containers.iter().map(|(labels, it, _)| (labels.clone(), Duration::from_nanos(it.cpu.total_nanos)));
    text.counters("container_cpu_usage_seconds_total", "CPU time used by the container", cpu);
    let working_set = containers.iter().filter_map(|(labels, it, _)| Some((labels.clone(), it.memory?.working_set)));
    text.gauges("container_memory_working_set_bytes", "Working set of the container", working_set);
    let swap = containers.iter().filter_map(|(labels, _, swap)| Some((labels.clone(), (*swap)?)));
    text.gauges("container_swap_usage_bytes", "Swap space used by the container", swap);
    let started =
        containers.iter().filter_map(|(labels, it, _)| Some((labels.clone(), it.started?.as_duration().as_secs_f64())));
    text.gauges("container_start_time_seconds", "Start of the container, in Unix seconds", started);
    text.gauge("resource_scrape_error", "1 if the node's usage could not be read", summary.node.cpu.is_none());
    text.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::stats::fixtures::{sample, series};

    #[test]
    fn resource_metrics_have_the_names_and_labels_of_the_kubelet() {
        let (mut summary, details) = sample();
        // Prometheus rejects a second series with the same labels.
        let mut replaced = PodStats { started: None, ..summary.pods[0].clone() };
        (replaced.pod.uid, replaced.cpu.total_nanos) = ("old".into(), 1);
        summary.pods.push(replaced);
        let expected = [
            "node_cpu_usage_seconds_total 9.5",
            "node_memory_working_set_bytes 700",
            r#"pod_cpu_usage_seconds_total{namespace="ns",pod="web"} 2.5"#,
            r#"pod_memory_working_set_bytes{namespace="ns",pod="web"} 77"#,
            r#"container_cpu_usage_seconds_total{container="main",namespace="ns",pod="web"} 1.5"#,
            r#"container_memory_working_set_bytes{container="main",namespace="ns",pod="web"} 70"#,
            r#"container_swap_usage_bytes{container="main",namespace="ns",pod="web"} 3"#,
            r#"container_start_time_seconds{container="main",namespace="ns",pod="web"} 60.5"#,
            "resource_scrape_error 0",
        ];
        assert_eq!(series(&encode(&summary, &details)), expected);
    }
}
