//! The engine calls of this process, under the names of the kubelet's runtime operations.

use base::keyed_metrics::{Counts, Durations};
use base::metrics::{Exposition, Labels};
use std::time::Duration;

static CALLS: Counts<&str> = Counts::empty();
static ERRORS: Counts<&str> = Counts::empty();
static DURATIONS: Durations<&str> = Durations::empty();

/// Records a call, by its description in errors.
pub(super) fn record(what: &str, failed: bool, took: Duration) {
    let operation = match what {
        "listing containers" => "list_containers",
        "inspecting a container" => "container_status",
        "creating a container" => "create_container",
        "starting a container" => "start_container",
        "stopping a container" => "stop_container",
        "resizing a container" => "update_container",
        "removing a container" => "remove_container",
        "inspecting an image" => "image_status",
        "removing an image" => "remove_image",
        "starting a command" => "exec",
        _ => "other",
    };
    CALLS.add(operation, 1);
    ERRORS.add(operation, failed.into());
    DURATIONS.observe(operation, took);
}

/// Adds the metrics of this process' engine calls to `text`.
pub fn show_metrics(text: &mut Exposition) {
    let labels = |operation: &&str| Labels::new([("operation_type", operation)]);
    text.counters("kubelet_runtime_operations_total", "Calls to the container engine", CALLS.series(labels));
    text.counters(
        "kubelet_runtime_operations_errors_total",
        "Failed calls to the container engine",
        ERRORS.series(labels),
    );
    DURATIONS.show(text, "kubelet_runtime_operations_duration_seconds", "Latency of the container engine", labels);
}
