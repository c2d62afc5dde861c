//! Validation of pods and pod templates, and of updates of a pod.
//!
//! Follows `pkg/apis/core/validation/validation.go`.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::container::{Surroundings, container, probes_and_hooks, resize_policies, resources};
use super::volumes::volumes;
use super::{affinity, app_armor, dns, gated, security, status, tolerated};
use crate::kinds::equality::is_equal_field;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values;

/// The pod deletion cost, by which ReplicaSets choose the pods to delete.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

pub(in crate::kinds) fn create(faults: &mut Faults, pod: &Value) {
    spec(faults, "spec", &pod["spec"], true);
    annotations(faults, "metadata.annotations", &pod["metadata"]["annotations"]);
    app_armor::validate(faults, "", pod);
    faults.tolerate(|faults| tolerated::validate(faults, "", pod));
    if pod["spec"]["ephemeralContainers"].as_array().is_some_and(|list| !list.is_empty()) {
        faults.forbidden("spec.ephemeralContainers", "cannot be set on create");
    }
    if !text(&pod["spec"], "nodeName").is_empty()
        && pod["spec"]["schedulingGates"].as_array().is_some_and(|list| !list.is_empty())
    {
        faults.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
    }
}

/// Validates annotations with a meaning for pods.
pub(in crate::kinds) fn annotations(faults: &mut Faults, path: &str, annotations: &Value) {
    let cost = &annotations[DELETION_COST];
    let is_number = |text: &str| text.parse::<i32>().is_ok() && (text == "0" || !text.starts_with(['+', '0']));
    if cost.as_str().is_some_and(|text| !is_number(text)) {
        faults.invalid(&format!("{path}[{DELETION_COST}]"), cost, "must be a 32bit integer");
    }
}

/// Validates the spec of a pod or a pod template. A template may lack fields that a pod gets by defaulting.
pub(in crate::kinds) fn spec(faults: &mut Faults, path: &str, spec: &Value, is_pod: bool) {
    let at = |field: &str| format!("{path}.{field}");
    let pod = Surroundings {
        volumes: volumes(faults, &at("volumes"), &spec["volumes"], is_pod),
        claims: list("", &spec["resourceClaims"]).map(|(_, claim)| text(claim, "name")).collect(),
        own_users: spec["hostUsers"] == false,
        // A negative period counts as one second.
        grace: spec["terminationGracePeriodSeconds"].as_i64().map_or(i64::MAX, |seconds| seconds.max(1)),
        is_pod,
    };
    claims(faults, &at("resourceClaims"), &spec["resourceClaims"]);
    containers(faults, path, spec, &pod);
    match text(spec, "restartPolicy") {
        "" => faults.required(&at("restartPolicy"), ""),
        _ => faults.one_of(
            &format_args!("{path}.restartPolicy"),
            &spec["restartPolicy"],
            &["Always", "Never", "OnFailure"],
        ),
    }
    match text(spec, "dnsPolicy") {
        "" => faults.required(&at("dnsPolicy"), ""),
        _ => {
            let supported = ["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"];
            faults.one_of(&format_args!("{path}.dnsPolicy"), &spec["dnsPolicy"], &supported);
        }
    }
    dns::config(faults, &at("dnsConfig"), spec);
    faults.labels(&at("nodeSelector"), &spec["nodeSelector"]);
    affinity::affinity(faults, &at("affinity"), &spec["affinity"]);
    affinity::tolerations(faults, &at("tolerations"), &spec["tolerations"]);
    affinity::topology_spread(faults, &at("topologySpreadConstraints"), &spec["topologySpreadConstraints"]);
    affinity::host_aliases(faults, &at("hostAliases"), &spec["hostAliases"]);
    for field in ["serviceAccountName", "nodeName", "priorityClassName", "runtimeClassName"] {
        let name = text(spec, field);
        if !name.is_empty() {
            faults.named(&format_args!("{path}.{field}"), name, names::dns_subdomain(name));
        }
    }
    for field in ["hostname", "subdomain"] {
        let name = text(spec, field);
        if !name.is_empty() {
            faults.named(&format_args!("{path}.{field}"), name, names::dns_label(name));
        }
    }
    faults.between(
        &format_args!("{path}.activeDeadlineSeconds"),
        &spec["activeDeadlineSeconds"],
        1,
        i64::from(i32::MAX),
    );
    resources(faults, &at("resources"), &spec["resources"]);
    if !is_empty(&spec["resources"]["claims"]) {
        faults.forbidden(&at("resources.claims"), "claims cannot be set for Resources at pod-level");
    }
    // The overhead has the same rules as limits.
    if !spec["overhead"].is_null() {
        resources(faults, &at("overhead"), &json!({"limits": spec["overhead"]}));
    }
    security::of_pod(faults, path, spec);
    faults.one_of(
        &format_args!("{path}.preemptionPolicy"),
        &spec["preemptionPolicy"],
        &["PreemptLowerPriority", "Never"],
    );
    if !spec["os"].is_null() && faults.needs(&format_args!("{path}.os.name"), &spec["os"]["name"]) {
        faults.one_of(&format_args!("{path}.os"), &spec["os"]["name"], &["linux", "windows"]);
    }
    for (path, gate) in list(&format_args!("{path}.readinessGates"), &spec["readinessGates"]) {
        let name = text(gate, "conditionType");
        faults.named(&format_args!("{path}.conditionType"), name, names::label_key(name));
    }
    let mut gates = HashSet::new();
    for (path, gate) in list(&format_args!("{path}.schedulingGates"), &spec["schedulingGates"]) {
        let name = text(gate, "name");
        faults.named(&path, name, names::label_key(name));
        if !gates.insert(name) {
            faults.duplicate(&path, &gate["name"]);
        }
    }
}

/// Validates the resource claims of a pod, which name a claim or a template.
fn claims(faults: &mut Faults, path: &str, claims: &Value) {
    let mut seen = HashSet::new();
    for (path, claim) in list(path, claims) {
        let name = text(claim, "name");
        faults.needs_name(&format_args!("{path}.name"), &claim["name"], names::dns_label);
        if !name.is_empty() && !seen.insert(name) {
            faults.duplicate(&format!("{path}.name"), &claim["name"]);
        }
        let (given, made) = (&claim["resourceClaimName"], &claim["resourceClaimTemplateName"]);
        match (given.is_null(), made.is_null()) {
            (false, false) => {
                let detail = "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified";
                faults.invalid(&path, claim, detail);
            }
            (true, true) => {
                let detail = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`";
                faults.invalid(&path, claim, detail);
            }
            _ => {}
        }
        faults.may_be_named(&format_args!("{path}.resourceClaimName"), given, names::dns_subdomain);
        faults.may_be_named(&format_args!("{path}.resourceClaimTemplateName"), made, names::dns_subdomain);
    }
}

fn containers(faults: &mut Faults, path: &str, spec: &Value, pod: &Surroundings<'_>) {
    if spec["containers"].as_array().is_none_or(Vec::is_empty) {
        faults.required(&format!("{path}.containers"), "");
    }
    let mut names = HashSet::new();
    let targets = ["containers", "initContainers"].into_iter().flat_map(|kind| values::list(&spec[kind]));
    let targets: HashSet<&str> = targets.map(|part| text(part, "name")).collect();
    for kind in ["containers", "initContainers", "ephemeralContainers"] {
        let mut host_ports = HashSet::new();
        for (path, part) in list(&format_args!("{path}.{kind}"), &spec[kind]) {
            container(faults, &path, part, pod);
            resize_policies(
                faults,
                &format!("{path}.resizePolicy"),
                &part["resizePolicy"],
                text(spec, "restartPolicy"),
            );
            let name = text(part, "name");
            if !name.is_empty() && !names.insert(name) {
                faults.duplicate(&format!("{path}.name"), &part["name"]);
            }
            let sidecar = kind == "initContainers" && part["restartPolicy"] == "Always";
            if kind == "ephemeralContainers" {
                ephemeral(faults, &path, part, &targets);
            } else if kind == "containers" || sidecar {
                probes_and_hooks(faults, &path, part, pod.grace);
            } else {
                for field in ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle"] {
                    if !part[field].is_null() {
                        let detail = "may not be set for init containers without restartPolicy=Always";
                        faults.forbidden(&format!("{path}.{field}"), detail);
                    }
                }
            }
            if kind == "initContainers" {
                faults.one_of(
                    &format_args!("{path}.restartPolicy"),
                    &part["restartPolicy"],
                    &["Always", "Never", "OnFailure"],
                );
                // Init containers run one after the other, and can use the same port.
                host_ports = HashSet::new();
            } else if kind == "containers" && spec["hostNetwork"] == true {
                on_host(faults, &path, part, pod.is_pod);
            }
            self::host_ports(faults, &path, part, &mut host_ports);
        }
    }
}

/// Fields of an ephemeral container; upstream's `allowedEphemeralContainerFields`.
const EPHEMERAL_FIELDS: [&str; 17] = [
    "name",
    "image",
    "command",
    "args",
    "workingDir",
    "envFrom",
    "env",
    "volumeMounts",
    "volumeDevices",
    "terminationMessagePath",
    "terminationMessagePolicy",
    "imagePullPolicy",
    "securityContext",
    "stdin",
    "stdinOnce",
    "tty",
    "targetContainerName",
];

/// Validates an ephemeral container: it has no ports, probes, lifecycle hooks and resources, and mounts no subpaths.
fn ephemeral(faults: &mut Faults, path: &str, part: &Value, targets: &HashSet<&str>) {
    const DETAIL: &str = "cannot be set for an Ephemeral Container";
    let target = text(part, "targetContainerName");
    if !target.is_empty() && !targets.contains(target) {
        faults.not_found(&format!("{path}.targetContainerName"), &part["targetContainerName"]);
    }
    for (field, value) in part.as_object().into_iter().flatten() {
        let absent = match value {
            Value::Null => true,
            Value::Array(list) => list.is_empty(),
            // Defaulting sets an empty one everywhere.
            Value::Object(map) => field == "resources" && map.is_empty(),
            _ => false,
        };
        if !absent && !EPHEMERAL_FIELDS.contains(&field.as_str()) {
            faults.forbidden(&format!("{path}.{field}"), DETAIL);
        }
    }
    for (path, mount) in list(&format_args!("{path}.volumeMounts"), &part["volumeMounts"]) {
        for field in ["subPath", "subPathExpr"] {
            if !text(mount, field).is_empty() {
                faults.forbidden(&format!("{path}.{field}"), DETAIL);
            }
        }
    }
}

/// Validates ports with `hostNetwork`, where host port and container port are equal. A template may lack the host port,
/// which a pod gets by defaulting.
fn on_host(faults: &mut Faults, path: &str, container: &Value, is_pod: bool) {
    for (path, port) in list(&format_args!("{path}.ports"), &container["ports"]) {
        let number = |field: &str| port[field].as_i64().unwrap_or(0);
        if (is_pod || number("hostPort") != 0) && number("hostPort") != number("containerPort") {
            let detail = "must match `containerPort` when `hostNetwork` is true";
            faults.invalid(&format!("{path}.hostPort"), &json!(number("hostPort")), detail);
        }
    }
}

/// Validates that no two container ports of a pod have the same host port.
fn host_ports<'a>(faults: &mut Faults, path: &str, container: &'a Value, seen: &mut HashSet<(&'a str, &'a str, i64)>) {
    for (path, port) in list(&format_args!("{path}.ports"), &container["ports"]) {
        let number = port["hostPort"].as_i64().unwrap_or(0);
        if number == 0 {
            continue;
        }
        let key = (text(port, "protocol"), text(port, "hostIP"), number);
        if !seen.insert(key) {
            faults.duplicate(&format!("{path}.hostPort"), &json!(format!("{}/{}/{}", key.0, key.1, key.2)));
        }
    }
}

const CHANGES: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,\
                       `spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
                       `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of a pod apart from its spec.
pub(super) fn metadata_and_status(faults: &mut Faults, old: &Value, new: &Value) {
    app_armor::validate_update(faults, old, new);
    faults.tolerate(|faults| {
        annotations(faults, "metadata.annotations", &new["metadata"]["annotations"]);
        tolerated::validate_annotation_update(faults, old, new);
        status::validate(faults, old, new);
    });
}

/// Validates an update of a pod, whose spec is immutable except for images, deadlines, tolerations and scheduling
/// gates.
pub(in crate::kinds) fn update(faults: &mut Faults, old: &Value, new: &Value) {
    metadata_and_status(faults, old, new);
    let (Some(before), Some(after)) = (old["spec"].as_object(), new["spec"].as_object()) else {
        faults.immutable("spec", &old["spec"], &new["spec"]);
        return;
    };
    for kind in ["containers", "initContainers"] {
        let count = |spec: &Map<String, Value>| spec.get(kind).and_then(Value::as_array).map_or(0, Vec::len);
        if count(before) != count(after) {
            faults.forbidden(&format!("spec.{kind}"), "pod updates may not add or remove containers");
            return;
        }
        for (path, part) in list(&format_args!("spec.{kind}"), &new["spec"][kind]) {
            if text(part, "image").is_empty() {
                faults.required(&format!("{path}.image"), "");
            } else if text(part, "image").trim() != text(part, "image") {
                faults.invalid(
                    &format!("{path}.image"),
                    &part["image"],
                    "must not have leading or trailing whitespace",
                );
            }
        }
    }
    deadline(faults, &old["spec"]["activeDeadlineSeconds"], &new["spec"]["activeDeadlineSeconds"]);
    tolerations(faults, &old["spec"]["tolerations"], &new["spec"]["tolerations"]);
    let gated = gates(faults, &old["spec"]["schedulingGates"], &new["spec"]["schedulingGates"]);
    let mut munged = after.clone();
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        put_back(&mut munged, before, field);
    }
    for kind in ["containers", "initContainers"] {
        put_back_images(&mut munged, before, kind);
    }
    let grace = |spec: &Map<String, Value>| spec.get("terminationGracePeriodSeconds").and_then(Value::as_i64);
    if grace(before).is_some_and(|seconds| seconds < 0) && grace(after) == Some(1) {
        put_back(&mut munged, before, "terminationGracePeriodSeconds");
    }
    if gated && only_adds(before.get("nodeSelector"), after.get("nodeSelector")) {
        // A pod with scheduling gates is not scheduled yet, so its node selector may become narrower.
        put_back(&mut munged, before, "nodeSelector");
    }
    if gated && gated::changes_only_node_affinity(&old["spec"]["affinity"], &new["spec"]["affinity"]) {
        gated::validate_affinity(faults, &old["spec"]["affinity"], &new["spec"]["affinity"]);
        put_back(&mut munged, before, "affinity");
    }
    let is_unchanged = |key: &str| {
        is_equal_field("k8s.io.api.core.v1.PodSpec", key, &old["spec"][key], munged.get(key).unwrap_or(&Value::Null))
    };
    let changed: Vec<String> = before
        .keys()
        .chain(munged.keys().filter(|key| !before.contains_key(*key)))
        .filter(|key| !is_unchanged(key))
        .map(|key| format!("spec.{key}"))
        .collect();
    if !changed.is_empty() {
        faults.forbidden("spec", format!("{CHANGES}\nchanged: {}", changed.join(", ")));
    }
}

/// Validates an update of ephemeral containers: existing ones cannot be changed or removed.
pub(crate) fn ephemeral_containers(faults: &mut Faults, old: &Value, new: &Value) {
    const PATH: &str = "spec.ephemeralContainers";
    faults.brought_in(&old["spec"], &new["spec"], |faults, new| spec(faults, "spec", new, true));
    let current = values::by_name(&new["spec"]["ephemeralContainers"]);
    for part in old["spec"]["ephemeralContainers"].as_array().into_iter().flatten() {
        let name = text(part, "name");
        match current.get(name) {
            None => {
                faults.forbidden(PATH, format!("existing ephemeral containers {name:?} may not be removed\n"));
            }
            Some(now) if *now != part => {
                faults.forbidden(PATH, format!("existing ephemeral containers {name:?} may not be changed\n"));
            }
            Some(_) => {}
        }
    }
}

fn deadline(faults: &mut Faults, old: &Value, new: &Value) {
    const PATH: &str = "spec.activeDeadlineSeconds";
    match (old.as_i64(), new.as_i64()) {
        (_, Some(after)) if !(0..=i64::from(i32::MAX)).contains(&after) => {
            faults.invalid(PATH, new, format!("must be between 0 and {}, inclusive", i32::MAX));
        }
        (Some(before), Some(after)) if before < after => {
            faults.invalid(PATH, new, "must be less than or equal to previous value");
        }
        (Some(_), None) => faults.invalid(PATH, new, "must not update from a positive integer to nil value"),
        _ => faults.tolerate(|faults| faults.positive(PATH, new)),
    }
}

/// Tolerations may be added, and their seconds changed.
fn tolerations(faults: &mut Faults, old: &Value, new: &Value) {
    let plain = |toleration: &Value| {
        let mut toleration = toleration.clone();
        if let Some(map) = toleration.as_object_mut() {
            map.remove("tolerationSeconds");
        }
        toleration
    };
    let kept: HashSet<Value> = new.as_array().into_iter().flatten().map(plain).collect();
    if old.as_array().into_iter().flatten().any(|toleration| !kept.contains(&plain(toleration))) {
        faults.forbidden("spec.tolerations", "existing toleration can not be modified except its tolerationSeconds");
    }
    affinity::tolerations(faults, "spec.tolerations", new);
}

/// Validates that scheduling gates are only removed; returns whether the old pod had any.
fn gates(faults: &mut Faults, old: &Value, new: &Value) -> bool {
    let before: HashSet<&Value> = old.as_array().into_iter().flatten().collect();
    for (path, gate) in list("spec.schedulingGates", new) {
        if !before.contains(&gate) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{}'", text(gate, "name"));
            faults.forbidden(&path, detail);
        }
    }
    !before.is_empty()
}

fn only_adds(old: Option<&Value>, new: Option<&Value>) -> bool {
    let of = |value: Option<&Value>| value.and_then(Value::as_object).cloned().unwrap_or_default();
    let (old, new) = (of(old), of(new));
    old.iter().all(|(key, value)| new.get(key) == Some(value))
}

fn put_back(munged: &mut Map<String, Value>, before: &Map<String, Value>, field: &str) {
    match before.get(field) {
        Some(value) => munged.insert(field.to_owned(), value.clone()),
        None => munged.remove(field),
    };
}

fn put_back_images(munged: &mut Map<String, Value>, before: &Map<String, Value>, kind: &str) {
    let olds = before.get(kind).and_then(Value::as_array);
    let news = munged.get_mut(kind).and_then(Value::as_array_mut);
    for (new, old) in news.into_iter().flatten().zip(olds.into_iter().flatten()) {
        if let Some(map) = new.as_object_mut() {
            map.insert("image".into(), old["image"].clone());
        }
    }
}
