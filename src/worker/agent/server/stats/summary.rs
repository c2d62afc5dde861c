//! `/stats/summary`: the kubelet's `stats/v1alpha1` Summary. A figure that is not known is omitted.

use jiff::Timestamp;
use objects::time;
use serde_json::{Value, json};

use crate::stats::{ContainerDetails, ContainerStats, Cpu, Details, PodDetails, PodStats, Summary, VolumeStats};
use crate::usage::process::Interface;
use crate::usage::{DiskUsage, FileSystem, Memory};

/// The fields that `only_cpu_and_memory=true` omits.
const STORAGE_AND_NETWORK: [&str; 9] =
    ["network", "fs", "runtime", "rlimit", "volume", "ephemeral-storage", "process_stats", "rootfs", "logs"];

pub(super) fn encode(summary: &Summary, details: &Details) -> String {
    encode_without(summary, details, &[])
}

pub(super) fn encode_cpu_and_memory(summary: &Summary, details: &Details) -> String {
    encode_without(summary, details, &STORAGE_AND_NETWORK)
}

/// Pod by pod: the tree of a whole node would take megabytes.
fn encode_without(summary: &Summary, details: &Details, omitted: &[&str]) -> String {
    let encoder = Encoder { summary, time: time::format(summary.time) };
    let text = |mut value: Value| {
        prune(&mut value, omitted);
        value.to_string()
    };
    let mut body = format!(r#"{{"node":{},"pods":["#, text(encoder.node(details)));
    let unknown = PodDetails::default();
    for (index, pod) in summary.pods.iter().enumerate() {
        body.extend((index > 0).then_some(','));
        body += &text(encoder.pod(pod, details.pods.get(&pod.pod.uid).unwrap_or(&unknown)));
    }
    body + "]}"
}

/// Removes nulls and the `omitted` fields.
fn prune(value: &mut Value, omitted: &[&str]) {
    match value {
        Value::Object(fields) => fields.retain(|name, field| {
            prune(field, omitted);
            !field.is_null() && !omitted.contains(&name.as_str())
        }),
        Value::Array(items) => items.iter_mut().for_each(|item| prune(item, omitted)),
        _ => {}
    }
}

struct Encoder<'a> {
    summary: &'a Summary,
    time: String,
}

impl Encoder<'_> {
    fn node(&self, details: &Details) -> Value {
        let node = &self.summary.node;
        let whole = |fs: FileSystem| self.fs(DiskUsage { bytes: fs.used_bytes, inodes: fs.inodes_used() }, Some(fs));
        let booted = details.boot_time.and_then(|second| Timestamp::from_second(i64::try_from(second).ok()?).ok());
        json!({
            "nodeName": details.node,
            "startTime": booted.map(time::format),
            "cpu": node.cpu.map(|cpu| self.cpu(cpu)),
            "memory": node.memory.map(|memory| self.memory(memory, node.memory_available)),
            "swap": details.swap.map(|bytes| self.swap(bytes)),
            "network": self.network(details.interface.as_slice(), details.interface.as_ref()),
            "fs": node.fs.map(whole),
            "runtime": node.image_fs.map(|fs| json!({"imageFs": whole(fs), "containerFs": whole(fs)})),
            "rlimit": node.process_ids.map(|ids| json!({"time": self.time, "maxpid": ids.max, "curproc": ids.used})),
        })
    }

    fn pod(&self, pod: &PodStats, details: &PodDetails) -> Value {
        let containers = pod.containers.iter().map(|it| self.container(it, details.containers.get(&it.name)));
        let volumes: Vec<Value> = pod.volumes.iter().map(|it| self.volume(it, &pod.pod.namespace)).collect();
        let swap = details.containers.values().filter_map(|it| it.swap).reduce(u64::saturating_add);
        json!({
            "podRef": {"name": pod.pod.name, "namespace": pod.pod.namespace, "uid": pod.pod.uid},
            "startTime": pod.started.map(time::format),
            "containers": containers.collect::<Vec<_>>(),
            "cpu": self.cpu(pod.cpu),
            "memory": pod.memory.map(|memory| self.memory(memory, None)),
            "swap": swap.map(|bytes| self.swap(bytes)),
            "network": self.network(&details.interfaces, details.interfaces.iter().find(|it| it.name == "eth0")),
            "volume": (!volumes.is_empty()).then_some(volumes),
            "ephemeral-storage": pod.ephemeral_storage.map(|used| self.fs(used, self.summary.node.fs)),
            "process_stats": {"process_count": details.processes},
        })
    }

    fn container(&self, container: &ContainerStats, details: Option<&ContainerDetails>) -> Value {
        let limit = details.and_then(|details| details.memory_limit);
        let memory = |memory: Memory| self.memory(memory, limit.map(|limit| limit.saturating_sub(memory.working_set)));
        json!({
            "name": container.name,
            "startTime": container.started.map(time::format),
            "cpu": self.cpu(container.cpu),
            "memory": container.memory.map(memory),
            "swap": details.and_then(|details| details.swap).map(|bytes| self.swap(bytes)),
            "rootfs": container.rootfs.map(|used| self.fs(used, self.summary.node.image_fs)),
            "logs": container.logs.map(|used| self.fs(used, self.summary.node.log_fs)),
        })
    }

    fn volume(&self, volume: &VolumeStats, namespace: &str) -> Value {
        let mut stats = self.fs(volume.used, Some(volume.fs));
        stats["name"] = json!(volume.name);
        stats["pvcRef"] = json!(volume.claim.as_ref().map(|name| json!({"name": name, "namespace": namespace})));
        stats
    }

    fn cpu(&self, cpu: Cpu) -> Value {
        let rate = cpu.rate.map(|rate| rate.nano_cores);
        json!({"time": self.time, "usageNanoCores": rate, "usageCoreNanoSeconds": cpu.total_nanos})
    }

    fn memory(&self, memory: Memory, available: Option<u64>) -> Value {
        json!({
            "time": self.time,
            "availableBytes": available,
            "usageBytes": memory.usage,
            "workingSetBytes": memory.working_set,
            "rssBytes": memory.rss,
            "pageFaults": memory.page_faults,
            "majorPageFaults": memory.major_page_faults,
        })
    }

    fn swap(&self, bytes: u64) -> Value {
        json!({"time": self.time, "swapUsageBytes": bytes})
    }

    /// The counters of the `main` interface are repeated at the top.
    fn network(&self, interfaces: &[Interface], main: Option<&Interface>) -> Option<Value> {
        let counters = |Interface { name, received, transmitted }: &Interface| {
            json!({
                "name": name,
                "rxBytes": received.bytes,
                "rxErrors": received.errors,
                "txBytes": transmitted.bytes,
                "txErrors": transmitted.errors,
            })
        };
        let mut stats = counters(main.or(interfaces.first())?);
        stats["time"] = json!(self.time);
        stats["interfaces"] = interfaces.iter().map(counters).collect();
        Some(stats)
    }

    fn fs(&self, used: DiskUsage, fs: Option<FileSystem>) -> Value {
        json!({
            "time": self.time,
            "availableBytes": fs.map(|fs| fs.available_bytes),
            "capacityBytes": fs.map(|fs| fs.capacity_bytes),
            "usedBytes": used.bytes,
            "inodesFree": fs.map(|fs| fs.inodes_free),
            "inodes": fs.map(|fs| fs.inodes),
            "inodesUsed": used.inodes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::stats::fixtures::sample;

    #[test]
    fn the_summary_has_the_fields_of_the_kubelet() {
        let (mut summary, details) = sample();
        summary.pods.push(PodStats::default());
        let text = encode(&summary, &details);
        assert!(!text.contains("null"), "{text}");
        let found: Value = serde_json::from_str(&text).unwrap();
        for (pointer, expected) in [
            ("/node/nodeName", json!("n1")),
            ("/node/cpu/usageCoreNanoSeconds", json!(9_500_000_000_u64)),
            ("/node/memory/availableBytes", json!(300)),
            ("/pods/0/podRef", json!({"name": "web", "namespace": "ns", "uid": "uid"})),
            ("/pods/0/startTime", json!("1970-01-01T00:01:00Z")),
            ("/pods/0/network/txBytes", json!(5)),
            ("/pods/0/network/interfaces/0/rxErrors", json!(3)),
            ("/pods/0/process_stats/process_count", json!(2)),
            ("/pods/0/ephemeral-storage/usedBytes", json!(4096)),
            ("/pods/0/containers/0/cpu/usageNanoCores", json!(250_000_000)),
            ("/pods/0/containers/0/memory/workingSetBytes", json!(70)),
            ("/pods/0/containers/0/memory/availableBytes", json!(130)),
            ("/pods/0/containers/0/rootfs/inodesUsed", json!(2)),
            ("/pods/0/volume/0/pvcRef", json!({"name": "data-web", "namespace": "ns"})),
            ("/pods/0/volume/0/capacityBytes", json!(8192)),
            ("/pods/1/containers", json!([])),
        ] {
            assert_eq!(found.pointer(pointer), Some(&expected), "{pointer}");
        }
        let brief = encode_cpu_and_memory(&summary, &details);
        assert!(
            brief.contains("workingSetBytes") && !brief.contains("usedBytes") && !brief.contains("txBytes"),
            "{brief}"
        );
    }
}
