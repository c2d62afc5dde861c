//! The resource usage of a pod with a known load, as its node serves it through the API's proxy.

use std::path::Path;

use harness::{Cluster, Error, IMAGE, Shape};
use serde_json::{Value, json};
use testkit::require;

use super::{apply, ok, until, wait};

const MIB: u64 = 1 << 20;

/// Takes 16 MiB of memory, 8 of its layer, 4 of an emptyDir and 2 of a claim, and all the CPU that it gets.
const LOAD: &str = "fill() { dd if=/dev/zero of=$1/file bs=1M count=$2 conv=fsync; }; \
                    fill /memory 16; fill /tmp 8; fill /scratch 4; fill /data 2; while :; do :; done";

fn start_pod(cluster: &Cluster) {
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "32Mi"}}}});
    let mounts = ["memory", "scratch", "data"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "nodeSelector": {"kubernetes.io/hostname": "node-1"},
        "volumes": [
            {"name": "memory", "emptyDir": {"medium": "Memory"}},
            {"name": "scratch", "emptyDir": {}},
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [
            {"name": "load", "image": IMAGE, "command": ["sh", "-c", LOAD], "volumeMounts": mounts,
             "resources": {"limits": {"cpu": "200m", "memory": "64Mi"}}},
            {"name": "web", "image": IMAGE, "command": ["httpd", "-f", "-p", "8080"],
             "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}}]}});
    apply(cluster, &json!({"apiVersion": "v1", "kind": "List", "items": [claim, pod]}));
    until(cluster, "shop", "{.status.conditions[?(@.type=='Ready')].status}", "True");
}

fn get(cluster: &Cluster, node: &str, path: &str) -> String {
    ok(cluster, &["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/{path}")])
}

fn summary(cluster: &Cluster, node: &str) -> Value {
    serde_json::from_str(&get(cluster, node, "stats/summary")).expect("JSON")
}

/// The figures of the summary that are not in their range.
fn unexpected(summary: &Value) -> Vec<String> {
    // Containers and volumes are ordered by name; the token's volume is the second.
    let expected = [
        ("/pods/0/containers/0/cpu/usageNanoCores", 20_000_000..240_000_000),
        ("/pods/0/containers/0/memory/workingSetBytes", 16 * MIB..40 * MIB),
        ("/pods/0/containers/0/memory/availableBytes", 24 * MIB..48 * MIB),
        ("/pods/0/containers/0/rootfs/usedBytes", 8 * MIB..9 * MIB),
        ("/pods/0/containers/0/logs/usedBytes", 1..MIB),
        ("/pods/0/containers/1/cpu/usageNanoCores", 0..20_000_000),
        ("/pods/0/containers/1/memory/workingSetBytes", 1..8 * MIB),
        ("/pods/0/volume/0/usedBytes", 2 * MIB..4 * MIB),
        ("/pods/0/volume/0/capacityBytes", 20 * MIB..33 * MIB),
        ("/pods/0/volume/2/usedBytes", 16 * MIB..17 * MIB),
        ("/pods/0/volume/3/usedBytes", 4 * MIB..5 * MIB),
        ("/pods/0/ephemeral-storage/usedBytes", 12 * MIB..14 * MIB),
        ("/pods/0/network/rxBytes", 1..MIB),
        ("/pods/0/process_stats/process_count", 3..6),
        ("/node/cpu/usageNanoCores", 20_000_000..1_000_000_000),
        ("/node/memory/workingSetBytes", 16 * MIB..1024 * MIB),
        ("/node/fs/capacityBytes", 1..u64::MAX),
        ("/node/runtime/imageFs/capacityBytes", 1..u64::MAX),
        ("/node/rlimit/curproc", 3..u64::MAX),
    ];
    let check = |(pointer, range): (&str, std::ops::Range<u64>)| {
        let found = summary.pointer(pointer).and_then(Value::as_u64);
        (!found.is_some_and(|found| range.contains(&found))).then(|| format!("{pointer} is {found:?}, not {range:?}"))
    };
    expected.into_iter().filter_map(check).collect()
}

/// The value of the first series of a metric that has this label.
fn value(text: &str, name: &str, label: &str) -> Option<f64> {
    let is_it = |line: &&str| line.split(['{', ' ']).next() == Some(name) && line.contains(label);
    text.lines().find(is_it)?.rsplit(' ').next()?.parse().ok()
}

fn assert_positive(text: &str, label: &str, names: &[&str]) {
    for name in names {
        assert!(value(text, name, label).is_some_and(|value| value > 0.0), "{name} with {label} in:\n{text}");
    }
}

#[test]
fn a_node_serves_the_usage_of_its_pods() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(testkit::precondition::is_root(), "root");
    harness::ensure_image().unwrap();
    let shape = Shape { masters: 1, nodes: 2, runtime: "docker" };
    let cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape).unwrap();
    start_pod(&cluster);

    let found = wait(&cluster, "the load in the summary", || {
        let found = summary(&cluster, "node-1");
        let wrong = unexpected(&found);
        if wrong.is_empty() { Ok(Some(found)) } else { Err(Error::Answer(format!("{wrong:#?} in {found}"))) }
    });
    assert_eq!(found["pods"][0]["volume"][0]["pvcRef"], json!({"name": "data", "namespace": "default"}));
    assert_eq!(summary(&cluster, "node-2")["pods"], json!([]), "the other node of the machine");

    let (load, pod) = (r#"container="load""#, r#"namespace="default",pod="shop""#);
    let of_containers =
        ["container_cpu_usage_seconds_total", "container_memory_working_set_bytes", "container_start_time_seconds"];
    let resource = get(&cluster, "node-1", "metrics/resource");
    assert_positive(&resource, &format!("{load},{pod}"), &of_containers);
    assert_positive(&resource, pod, &["pod_cpu_usage_seconds_total", "pod_memory_working_set_bytes"]);
    assert_positive(&resource, "", &["node_cpu_usage_seconds_total", "node_memory_working_set_bytes"]);

    wait(&cluster, "throttling", || {
        let throttled =
            value(&get(&cluster, "node-1", "metrics/cadvisor"), "container_cpu_cfs_throttled_periods_total", load);
        Ok(throttled.filter(|periods| *periods > 0.0))
    });
    let cadvisor = get(&cluster, "node-1", "metrics/cadvisor");
    assert_positive(&cadvisor, load, &of_containers);
    assert_positive(&cadvisor, load, &["container_memory_rss", "container_memory_cache", "container_threads"]);
    assert_positive(&cadvisor, pod, &["container_network_transmit_packets_total"]);
    assert_eq!(value(&cadvisor, "container_spec_cpu_quota", load), Some(20_000.0));
    assert_positive(&get(&cluster, "node-1", "metrics/probes"), r#"result="successful""#, &["prober_probe_total"]);

    let kubelet = wait(&cluster, "the claim's metrics", || {
        let text = get(&cluster, "node-1", "metrics");
        Ok(text.contains("kubelet_volume_stats_used_bytes{").then_some(text))
    });
    let of_claims = ["kubelet_volume_stats_available_bytes", "kubelet_volume_stats_inodes_used"];
    assert_positive(&kubelet, r#"namespace="default",persistentvolumeclaim="data""#, &of_claims);
    assert_positive(&kubelet, "start_container", &["kubelet_runtime_operations_total"]);
    assert_positive(&kubelet, r#"code="200""#, &["rest_client_requests_total"]);
    let others = ["kubelet_pleg_relist_duration_seconds_count", "kubelet_certificate_manager_server_ttl_seconds"];
    assert_positive(&kubelet, "", &others);
    assert_eq!(value(&kubelet, "kubelet_pod_start_duration_seconds_count", ""), Some(1.0));

    ok(&cluster, &["delete", "pod", "shop", "--wait=false"]);
    wait(&cluster, "the pod's series to end", || {
        let texts = ["metrics/cadvisor", "metrics/probes"].map(|path| get(&cluster, "node-1", path));
        Ok(texts.iter().all(|text| !text.contains("shop")).then_some(()))
    });
}
