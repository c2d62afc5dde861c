//! `/metrics`: this node's pods, volumes and operations, under the names of upstream's kubelet
//! (`pkg/kubelet/metrics/metrics.go`), and the metrics of its network. Also `/metrics/probes` and `/metrics/slis`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use base::metrics::{self, Exposition, Labels};
use http::header::CONTENT_TYPE;
use k8s_openapi::api::core::v1::Pod;
use pods::observed::RuntimeSnapshot;
use pods::view;

use super::state::ServerState;
use crate::instruments::{
    CGROUP_OPERATIONS, EVICTIONS, IMAGE_TRANSFER_BYTES, IMAGE_TRANSFERS, POD_OPERATIONS, POD_STARTS, PROBES,
    ProbeSeries, RELIST_INTERVALS, RELISTS, RENEWAL_ERRORS, STORAGE_OPERATIONS,
};
use crate::node;
use crate::stats::{Summary, VolumeStats};
use crate::{Certificates, StoredCertificate, usage};

pub(super) async fn handle(State(server): State<ServerState>) -> Response {
    let context = &server.context;
    let (node, pods, snapshot) = (&context.options.node, context.pods(), context.runtime_cache.snapshot());
    let mut text = Exposition::default();
    show_pods(&mut text, node, pods.len(), &snapshot);
    show_volume_counts(&mut text, &pods, &snapshot);
    show_claims(&mut text, &context.stats.latest());
    show_operations(&mut text);
    show_image_exchange(&mut text, context.exchange.copy_count());
    runtime::docker::show_metrics(&mut text);
    client::show_metrics(&mut text);
    show_certificates(&mut text, context.options.certificates.as_ref());
    show_process(&mut text);
    context.network.show_numbers(node, &mut text);
    respond(text)
}

/// `/metrics/probes`.
pub(super) async fn probes() -> Response {
    let results = PROBES.series(|ProbeSeries { pod, container, kind, result }| {
        let names = ["container", "namespace", "pod", "pod_uid", "probe_type", "result"];
        let values: [&str; 6] = [container, &pod.namespace, &pod.name, &pod.uid, kind, result];
        Labels::new(names.into_iter().zip(values))
    });
    let mut text = Exposition::default();
    text.counters("prober_probe_total", "Results of probes", results);
    respond(text)
}

/// `/metrics/slis`: the checks of `/healthz`, which only shows that the agent responds.
pub(super) async fn slis() -> Response {
    let mut text = Exposition::default();
    let ping = Labels::new([("name", "ping"), ("type", "healthz")]);
    text.gauges("kubernetes_healthcheck", "1 if the health check passes", [(ping, true)]);
    respond(text)
}

fn respond(text: Exposition) -> Response {
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text.finish()).into_response()
}

fn show_pods(text: &mut Exposition, node: &str, desired: usize, snapshot: &RuntimeSnapshot) {
    let mut states = [("created", 0_u64), ("exited", 0), ("running", 0)];
    for container in snapshot.pods.values().flat_map(|(_, observed)| &observed.containers) {
        states[match container.state {
            runtime::State::Created => 0,
            runtime::State::Exited(_) => 1,
            runtime::State::Running { .. } => 2,
        }]
        .1 += 1;
    }
    let running = snapshot.pods.values().filter(|(_, observed)| observed.sandbox().is_some()).count();
    text.gauges(
        "kubelet_node_name",
        "The node's name. The count is always 1",
        [(Labels::new([("node", node)]), 1_u64)],
    );
    text.gauge("kubelet_desired_pods", "Pods assigned to the node", desired);
    text.gauge("kubelet_running_pods", "Pods that have a running sandbox", running);
    let containers = states.map(|(state, count)| (Labels::new([("container_state", state)]), count));
    text.gauges("kubelet_running_containers", "Containers by state", containers);
}

/// A pod gets its sandbox only after all its volumes were set up.
fn show_volume_counts(text: &mut Exposition, pods: &[Arc<Pod>], snapshot: &RuntimeSnapshot) {
    let (mut desired, mut actual) = (0, 0);
    for pod in pods.iter().filter(|pod| !view::is_terminal(pod)) {
        let count = view::spec(pod).volumes.as_ref().map_or(0, Vec::len);
        desired += count;
        if pod.metadata.uid.as_ref().is_some_and(|uid| snapshot.pods.contains_key(uid)) {
            actual += count;
        }
    }
    let states = [("actual_state_of_world", actual), ("desired_state_of_world", desired)];
    let volumes = states.map(|(state, count)| (Labels::new([("state", state)]), count));
    text.gauges("volume_manager_total_volumes", "Volumes of pods that are set up, and that should be", volumes);
}

/// Each claim once, however many pods use it.
fn show_claims(text: &mut Exposition, summary: &Summary) {
    type Value = fn(&VolumeStats) -> u64;
    let mut claims = BTreeMap::new();
    for pod in &summary.pods {
        claims.extend(pod.volumes.iter().filter_map(|it| Some(((&pod.pod.namespace, it.claim.as_ref()?), it))));
    }
    let families: [(&str, &str, Value); 6] = [
        ("kubelet_volume_stats_capacity_bytes", "Size of the volume", |it| it.fs.capacity_bytes),
        ("kubelet_volume_stats_available_bytes", "Free space in the volume", |it| it.fs.available_bytes),
        ("kubelet_volume_stats_used_bytes", "Used space in the volume", |it| it.used.bytes),
        ("kubelet_volume_stats_inodes", "Inodes of the volume", |it| it.fs.inodes),
        ("kubelet_volume_stats_inodes_free", "Free inodes of the volume", |it| it.fs.inodes_free),
        ("kubelet_volume_stats_inodes_used", "Used inodes of the volume", |it| it.used.inodes),
    ];
    for (name, help, value) in families {
        let series = claims.iter().map(|(&(namespace, claim), &volume)| {
            (Labels::new([("namespace", namespace), ("persistentvolumeclaim", claim)]), value(volume))
        });
        text.gauges(name, help, series);
    }
}

fn show_operations(text: &mut Exposition) {
    let none = |(): &()| Labels::default();
    POD_STARTS.show(text, "kubelet_pod_start_duration_seconds", "Time from the arrival of a pod until it runs", none);
    POD_OPERATIONS.show(text, "kubelet_pod_worker_duration_seconds", "Duration of operations on pods", |operation| {
        Labels::new([("operation_type", operation)])
    });
    let help = "Duration of the setup of the cgroup of all pods";
    CGROUP_OPERATIONS.show(text, "kubelet_cgroup_manager_duration_seconds", help, |operation| {
        Labels::new([("operation_type", operation)])
    });
    // A counter upstream, but OpenMetrics would append `_total` to the name that alerts use.
    text.gauges(
        "kubelet_evictions",
        "Evicted pods",
        EVICTIONS.series(|signal| Labels::new([("eviction_signal", signal)])),
    );
    RELISTS.show(text, "kubelet_pleg_relist_duration_seconds", "Duration of complete lists of containers", none);
    RELIST_INTERVALS.show(text, "kubelet_pleg_relist_interval_seconds", "Interval between such lists", none);
    let help = "Duration of the setup and removal of a pod's volumes";
    STORAGE_OPERATIONS.show(text, "storage_operation_duration_seconds", help, |&(operation, succeeded)| {
        let status = if succeeded { "success" } else { "fail-unknown" };
        Labels::new([("operation_name", operation), ("status", status), ("volume_plugin", "barque")])
    });
}

fn show_image_exchange(text: &mut Exposition, copies: usize) {
    text.gauges("barque_image_copies", "Images that the node keeps for the cluster", [(Labels::default(), copies)]);
    let mut transfers = Vec::new();
    let mut bytes = Vec::new();
    for direction in ["received", "sent"] {
        for (result, succeeded) in [("success", true), ("failure", false)] {
            let labels = Labels::new([("direction", direction), ("result", result)]);
            transfers.push((labels, IMAGE_TRANSFERS.get(&(direction, succeeded))));
        }
        bytes.push((Labels::new([("direction", direction)]), IMAGE_TRANSFER_BYTES.get(&direction)));
    }
    text.counters("barque_image_transfers_total", "Transfers of images from and to this node", transfers);
    text.counters("barque_image_transfer_bytes_total", "Bytes in those transfers", bytes);
}

fn show_certificates(text: &mut Exposition, certificates: Option<&Certificates>) {
    let left = |stored: &StoredCertificate| {
        (
            Labels::default(),
            stored.certificate.credential().not_after().duration_since(base::clock::now()).as_secs_f64(),
        )
    };
    let (client, serving) = certificates.map(|it| (left(&it.client), left(&it.serving))).unzip();
    text.gauges("kubelet_certificate_manager_client_ttl_seconds", "Time until the client certificate expires", client);
    text.gauges(
        "kubelet_certificate_manager_server_ttl_seconds",
        "Time until the serving certificate expires",
        serving,
    );
    // Gauges for the same reason as `kubelet_evictions`.
    for (name, is_serving) in [
        ("kubelet_certificate_manager_client_expiration_renew_errors", false),
        ("kubelet_server_expiration_renew_errors", true),
    ] {
        text.gauge(name, "Failed renewals of the certificate", RENEWAL_ERRORS.get(&is_serving));
    }
}

fn show_process(text: &mut Exposition) {
    let own = usage::process::own_usage().unwrap_or_default();
    text.counter("process_cpu_seconds_total", "CPU time used by the agent", Duration::from_nanos(own.cpu_nanos));
    text.gauge("process_resident_memory_bytes", "Resident memory of the agent", own.resident_bytes);
    let git_version = node::version();
    let version = Labels::new([("git_version", git_version.as_str())]);
    text.gauges("kubernetes_build_info", "The agent's version. The value is always 1", [(version, 1_u64)]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::PodStats;

    #[test]
    fn a_claim_of_several_pods_has_one_series_and_other_volumes_have_none() {
        let mut claimed = VolumeStats { claim: Some("data".into()), ..Default::default() };
        (claimed.used.bytes, claimed.fs.capacity_bytes, claimed.fs.available_bytes) = (3, 10, 6);
        let mut pod = PodStats { volumes: vec![claimed, VolumeStats::default()], ..Default::default() };
        pod.pod.namespace = "ns".into();
        let mut text = Exposition::default();
        show_claims(&mut text, &Summary { pods: vec![pod.clone(), pod], ..Default::default() });
        let text = text.finish();
        let found: Vec<&str> = text.lines().filter(|line| line.contains("_bytes{")).collect();
        let series = |(name, value)| {
            format!(r#"kubelet_volume_stats_{name}_bytes{{namespace="ns",persistentvolumeclaim="data"}} {value}"#)
        };
        assert_eq!(found, [("capacity", 10), ("available", 6), ("used", 3)].map(series));
    }
}
