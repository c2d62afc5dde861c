//! Pods, and the pod specs in templates of workloads.

pub(crate) mod admission;
pub(in crate::kinds) mod affinity;
pub(in crate::kinds) mod app_armor;
mod container;
pub(crate) mod defaults;
mod dns;
mod downward_api;
mod gated;
mod pod_level_resources;
pub(crate) mod resize;
mod security;
pub(crate) mod service_account;
mod status;
mod table;
pub(in crate::kinds) mod tolerated;
mod unsupported;
pub(crate) mod validation;
pub(in crate::kinds) mod volumes;
pub(in crate::kinds) mod warnings;

use serde_json::{Map, Value, json};

use crate::kinds::declaration::{Declaration, Removal, Subresource};
use crate::qos::qos_class;
use crate::values::object;

/// Follows `pkg/registry/core/pod/strategy.go`.
pub(super) static POD: Declaration = Declaration {
    short_names: &["po"],
    categories: &["all"],
    status: true,
    generation: true,
    subresources: &[
        below("attach", "", "v1", "PodAttachOptions", &["create", "get"]),
        below("binding", "", "v1", "Binding", &["create"]),
        below("ephemeralcontainers", "", "v1", "Pod", &["get", "patch", "update"]),
        below("eviction", "policy", "v1", "Eviction", &["create"]),
        below("exec", "", "v1", "PodExecOptions", &["create", "get"]),
        below("log", "", "v1", "Pod", &["get"]),
        below("portforward", "", "v1", "PodPortForwardOptions", &["create", "get"]),
        Subresource::proxy("PodProxyOptions"),
        below("resize", "", "v1", "Pod", &["get", "patch", "update"]),
    ],
    selectable_fields: &[
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.nominatedNodeName",
    ],
    set_defaults: Some(set_defaults),
    admission_defaults: Some(admission::set_defaults),
    validate: Some(validation::create),
    validate_update: Some(validation::update),
    validate_without_spec: Some(validation::metadata_and_status),
    warn: Some(|found, old, pod| {
        // Warnings about updates would be frequent, and seldom read by people.
        if let Some(old) = old {
            unsupported::warn_added(found, old, pod);
        } else {
            warnings::host_name(found, pod, "the Pod's hostname");
            warnings::pod(found, "", pod);
        }
    }),
    prepare_create: Some(prepare_create),
    prepare_update: Some(|old, new| {
        pod_level_resources::prepare_update(old, new);
        admission::prepare_update(old, new);
    }),
    prepare_status_update: Some(prepare_status_update),
    // As upstream: old kubelets damaged owner references.
    reset_on_status_update: &["ownerReferences"],
    removal: Removal::AfterGracePeriod,
    columns: table::COLUMNS,
    cells: Some(table::cells),
    row_conditions: Some(table::row_conditions),
    returns_deleted: true,
    ..Declaration::plain("", "v1", "Pod", "pods")
};

const fn below(
    name: &'static str,
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    verbs: &'static [&'static str],
) -> Subresource {
    Subresource { name, group, version, kind, verbs }
}

fn set_defaults(map: &mut Map<String, Value>) {
    if let Some(spec) = object(map.get_mut("spec")) {
        defaults::spec(spec);
        defaults::spec_of_pod(spec);
    }
    if let Some(status) = map.get_mut("status") {
        mirror_address(status);
    }
}

/// Makes `podIP` the first of `podIPs`.
fn mirror_address(status: &mut Value) {
    match (status["podIP"].as_str().filter(|ip| !ip.is_empty()), status["podIPs"][0]["ip"].as_str()) {
        (Some(primary), first) if first != Some(primary) => status["podIPs"] = json!([{"ip": primary}]),
        (None, Some(first)) => status["podIP"] = json!(first),
        _ => {}
    }
}

fn prepare_create(pod: &mut Value) {
    affinity::follow_labels(pod);
    app_armor::copy_to_fields(pod);
    if let Some(spec) = pod.get_mut("spec") {
        pod_level_resources::set_defaults(spec);
    }
    let quality = qos_class(&pod["spec"]);
    pod["status"] = json!({"phase": "Pending", "qosClass": quality});
    if pod["spec"]["schedulingGates"].as_array().is_some_and(|gates| !gates.is_empty()) {
        pod["status"]["conditions"] = json!([{
            "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
}

/// Keeps the QoS class, which is set on creation, and the observed generation.
fn prepare_status_update(old: &Value, new: &mut Value) {
    for key in ["qosClass", "observedGeneration"] {
        if new["status"][key].is_null() && !old["status"][key].is_null() {
            crate::values::ensure_map(new, "status").insert(key.into(), old["status"][key].clone());
        }
    }
}
