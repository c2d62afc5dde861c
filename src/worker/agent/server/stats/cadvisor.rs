//! `/metrics/cadvisor`: the series of cAdvisor that dashboards and alerts use.
//!
//! The node has `id="/"`. Network series belong to a pod's sandbox, which has an empty `container` label.

use std::time::Duration;

use base::metrics::{Exposition, Labels};

use crate::stats::{ContainerDetails, ContainerStats, Cpu, Details, Summary};
use crate::usage::process::{Interface, Traffic};
use crate::usage::{DeviceIo, Memory};

/// The `image` label of sandboxes. Some dashboards ignore series without one.
const SANDBOX_IMAGE: &str = "sandbox";

/// The name and the help text of a family, and how its value is read.
type Family<T, V> = (&'static str, &'static str, fn(&T) -> V);

struct Container<'a> {
    labels: Labels,
    stats: &'a ContainerStats,
    details: &'a ContainerDetails,
}

fn labels(values: [&str; 6]) -> Labels {
    Labels::new(["container", "id", "image", "name", "namespace", "pod"].into_iter().zip(values))
}

pub(super) fn encode(summary: &Summary, details: &Details) -> String {
    let node = labels(["", "/", "", "", "", ""]);
    let mut interfaces: Vec<_> = details.interface.iter().map(|it| (node.with("interface", &it.name), it)).collect();
    let mut containers = Vec::new();
    for stats in &summary.pods {
        let Some(pod) = details.pods.get(&stats.pod.uid) else { continue };
        let (namespace, name) = (stats.pod.namespace.as_str(), stats.pod.name.as_str());
        let sandbox = labels(["", &pod.cgroup, SANDBOX_IMAGE, &pod.id, namespace, name]);
        interfaces.extend(pod.interfaces.iter().map(|it| (sandbox.with("interface", &it.name), it)));
        for stats in &stats.containers {
            let Some(details) = pod.containers.get(&stats.name) else { continue };
            let labels = labels([&stats.name, &details.cgroup, &details.image, &details.id, namespace, name]);
            containers.push(Container { labels, stats, details });
        }
    }
    let mut text = Exposition::default();
    let cores = details.millicores.map(|millis| (Labels::default(), millis as f64 / 1000.0));
    text.gauges("machine_cpu_cores", "CPU capacity of the node", cores);
    let capacity = details.memory_capacity.map(|bytes| (Labels::default(), bytes));
    text.gauges("machine_memory_bytes", "Memory capacity of the node", capacity);
    show_cpu(&mut text, summary.node.cpu.map(|cpu| (&node, cpu)), &containers);
    show_memory(&mut text, summary.node.memory.map(|memory| (&node, memory)), &containers);
    show_containers(&mut text, &containers);
    let now = summary.time.as_duration().as_secs_f64();
    let seen = containers.iter().map(|it| (it.labels.clone(), now));
    text.gauges("container_last_seen", "Time of the sample, in Unix seconds", seen);
    show_block_io(&mut text, &containers);
    show_network(&mut text, &interfaces);
    text.gauge("container_scrape_error", "1 if the node's usage could not be read", summary.node.cpu.is_none());
    text.finish()
}

/// The series of the containers that have a value.
fn series<V>(containers: &[Container<'_>], value: impl Fn(&Container<'_>) -> Option<V>) -> Vec<(Labels, V)> {
    containers.iter().filter_map(|container| Some((container.labels.clone(), value(container)?))).collect()
}

fn show_cpu(text: &mut Exposition, node: Option<(&Labels, Cpu)>, containers: &[Container<'_>]) {
    let all = node.into_iter().chain(containers.iter().map(|it| (&it.labels, it.stats.cpu)));
    let used = all.map(|(labels, cpu)| (labels.with("cpu", "total"), Duration::from_nanos(cpu.total_nanos)));
    text.counters("container_cpu_usage_seconds_total", "CPU time used", used);
    let periods = series(containers, |it| Some(it.details.throttling?.periods));
    text.counters("container_cpu_cfs_periods_total", "Elapsed periods of the CPU limit", periods);
    let throttled = series(containers, |it| Some(it.details.throttling?.throttled_periods));
    text.counters("container_cpu_cfs_throttled_periods_total", "Periods in which the CPU limit was reached", throttled);
    let time = series(containers, |it| Some(Duration::from_nanos(it.details.throttling?.throttled_nanos)));
    text.counters("container_cpu_cfs_throttled_seconds_total", "Time for which the container was throttled", time);
}

fn show_memory(text: &mut Exposition, node: Option<(&Labels, Memory)>, containers: &[Container<'_>]) {
    let families: [Family<Memory, u64>; 4] = [
        ("container_memory_usage_bytes", "Memory in use, including the page cache", |it| it.usage),
        ("container_memory_working_set_bytes", "Memory in use, without the inactive page cache", |it| it.working_set),
        ("container_memory_rss", "Anonymous memory in bytes", |it| it.rss),
        ("container_memory_cache", "Page cache in bytes", |it| it.cache),
    ];
    for (name, help, value) in families {
        let all = node.into_iter().chain(containers.iter().filter_map(|it| Some((&it.labels, it.stats.memory?))));
        text.gauges(name, help, all.map(|(labels, memory)| (labels.clone(), value(&memory))));
    }
    text.gauges("container_memory_swap", "Swap space in use, in bytes", series(containers, |it| it.details.swap));
    let kills = series(containers, |it| it.details.oom_kills);
    text.counters("container_oom_events_total", "Processes killed for lack of memory", kills);
}

fn show_containers(text: &mut Exposition, containers: &[Container<'_>]) {
    let families: [Family<ContainerDetails, Option<u64>>; 5] = [
        ("container_processes", "Processes", |it| it.processes),
        ("container_threads", "Threads", |it| it.threads),
        ("container_spec_memory_limit_bytes", "Memory limit, or 0", |it| Some(it.memory_limit.unwrap_or(0))),
        ("container_spec_cpu_quota", "CPU time per period, in microseconds", |it| it.cpu_limits?.quota_micros),
        ("container_spec_cpu_period", "Period of the CPU limit, in microseconds", |it| {
            Some(it.cpu_limits?.period_micros)
        }),
    ];
    for (name, help, value) in families {
        text.gauges(name, help, series(containers, |it| value(it.details)));
    }
    let layers = series(containers, |it| Some(it.stats.rootfs?.bytes));
    text.gauges("container_fs_usage_bytes", "Size of the writable layer", layers);
    let started = series(containers, |it| Some(it.stats.started?.as_duration().as_secs_f64()));
    text.gauges("container_start_time_seconds", "Start of the container, in Unix seconds", started);
}

fn show_block_io(text: &mut Exposition, containers: &[Container<'_>]) {
    let families: [Family<DeviceIo, u64>; 4] = [
        ("container_fs_reads_bytes_total", "Bytes read from the device", |it| it.read_bytes),
        ("container_fs_writes_bytes_total", "Bytes written to the device", |it| it.written_bytes),
        ("container_fs_reads_total", "Reads from the device", |it| it.reads),
        ("container_fs_writes_total", "Writes to the device", |it| it.writes),
    ];
    let mut devices = Vec::new();
    for Container { labels, details, .. } in containers {
        devices.extend(details.block_io.iter().map(|(device, io)| (labels.with("device", device), *io)));
    }
    for (name, help, value) in families {
        text.counters(name, help, devices.iter().map(|(labels, io)| (labels.clone(), value(io))));
    }
}

fn show_network(text: &mut Exposition, interfaces: &[(Labels, &Interface)]) {
    let directions: [Family<Interface, Traffic>; 2] =
        [("receive", "received", |it| it.received), ("transmit", "sent", |it| it.transmitted)];
    let families: [Family<Traffic, u64>; 4] = [
        ("bytes", "Bytes", |it| it.bytes),
        ("packets", "Packets", |it| it.packets),
        ("packets_dropped", "Packets dropped while being", |it| it.dropped),
        ("errors", "Errors in packets being", |it| it.errors),
    ];
    for (direction, participle, traffic) in directions {
        for (name, help, value) in families {
            let series = interfaces.iter().map(|(labels, interface)| (labels.clone(), value(&traffic(interface))));
            text.counters(
                &format!("container_network_{direction}_{name}_total"),
                &format!("{help} {participle}"),
                series,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::stats::fixtures;

    #[test]
    fn cadvisor_metrics_have_the_series_and_labels_that_dashboards_select() {
        let (summary, details) = fixtures::sample();
        let text = encode(&summary, &details)
            .replace(r#"container="main",id="/c1",image="nginx:1",name="c1",namespace="ns",pod="web""#, "MAIN")
            .replace(r#"container="",id="/s1",image="sandbox",name="s1",namespace="ns",pod="web""#, "SANDBOX")
            .replace(r#"container="",id="/",image="",name="",namespace="",pod="""#, "NODE");
        let found = fixtures::series(&text);
        for expected in [
            "machine_cpu_cores 0.5",
            r#"container_cpu_usage_seconds_total{NODE,cpu="total"} 9.5"#,
            r#"container_cpu_usage_seconds_total{MAIN,cpu="total"} 1.5"#,
            "container_cpu_cfs_periods_total{MAIN} 10",
            "container_cpu_cfs_throttled_periods_total{MAIN} 4",
            "container_cpu_cfs_throttled_seconds_total{MAIN} 0.25",
            "container_memory_working_set_bytes{NODE} 700",
            "container_memory_working_set_bytes{MAIN} 70",
            "container_memory_rss{MAIN} 50",
            "container_memory_cache{MAIN} 40",
            "container_memory_swap{MAIN} 3",
            "container_spec_memory_limit_bytes{MAIN} 200",
            "container_fs_usage_bytes{MAIN} 4096",
            r#"container_fs_reads_bytes_total{MAIN,device="/dev/sda"} 11"#,
            r#"container_fs_writes_bytes_total{MAIN,device="/dev/sda"} 12"#,
            r#"container_fs_reads_total{MAIN,device="/dev/sda"} 13"#,
            r#"container_fs_writes_total{MAIN,device="/dev/sda"} 14"#,
            r#"container_network_receive_bytes_total{SANDBOX,interface="eth0"} 1"#,
            r#"container_network_receive_packets_total{SANDBOX,interface="eth0"} 2"#,
            r#"container_network_receive_packets_dropped_total{SANDBOX,interface="eth0"} 4"#,
            r#"container_network_transmit_bytes_total{SANDBOX,interface="eth0"} 5"#,
            r#"container_network_transmit_packets_total{SANDBOX,interface="eth0"} 6"#,
            r#"container_network_transmit_packets_dropped_total{SANDBOX,interface="eth0"} 8"#,
        ] {
            assert!(found.contains(&expected), "{expected} is not in {found:#?}");
        }
    }
}
