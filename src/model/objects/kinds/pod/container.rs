//! Validation of containers: ports, environment, volume mounts, resources, probes and lifecycle hooks.
//!
//! Follows `pkg/apis/core/validation/validation.go`.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::volumes::{Volumes, no_parents, relative};
use super::{downward_api, security};
use crate::kinds::resource_names::{self, is_huge_page, is_overcommitted};
use crate::quantity::Quantity;
use crate::validation::{Faults, list, names, text};
use crate::values;

/// Properties of a pod that the validation of its containers needs.
pub(super) struct Surroundings<'a> {
    /// The pod's volumes.
    pub volumes: Volumes<'a>,
    /// Names of its resource claims.
    pub claims: HashSet<&'a str>,
    /// Whether the pod has a user namespace of its own.
    pub own_users: bool,
    /// Termination grace period in seconds.
    pub grace: i64,
    /// Whether it is a pod and no pod template.
    pub is_pod: bool,
}

/// Validates what containers, init containers and ephemeral containers have in common.
pub(super) fn container(faults: &mut Faults, path: &str, container: &Value, pod: &Surroundings<'_>) {
    match text(container, "name") {
        "" => faults.required(&format!("{path}.name"), ""),
        name => faults.named(&format_args!("{path}.name"), name, names::dns_label(name)),
    }
    let image = text(container, "image");
    if image.is_empty() {
        faults.required(&format!("{path}.image"), "");
    } else if pod.is_pod && image.trim() != image {
        // The image of a template may still be a placeholder.
        faults.invalid(&format!("{path}.image"), &container["image"], "must not have leading or trailing whitespace");
    }
    faults.one_of(
        &format_args!("{path}.imagePullPolicy"),
        &container["imagePullPolicy"],
        &["Always", "IfNotPresent", "Never"],
    );
    let policy = &container["terminationMessagePolicy"];
    faults.one_of(&format_args!("{path}.terminationMessagePolicy"), policy, &["FallbackToLogsOnError", "File"]);
    ports(faults, &format!("{path}.ports"), &container["ports"]);
    environment(faults, path, container);
    mounts(faults, path, container, &pod.volumes);
    devices(faults, path, container, &pod.volumes);
    resources(faults, &format!("{path}.resources"), &container["resources"]);
    claims(faults, &format!("{path}.resources.claims"), &container["resources"]["claims"], &pod.claims);
    security::of_container(faults, &format!("{path}.securityContext"), &container["securityContext"], pod.own_users);
}

/// Validates probes and lifecycle hooks, which only containers that keep running have.
pub(super) fn probes_and_hooks(faults: &mut Faults, path: &str, container: &Value, grace: i64) {
    for kind in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let value = &container[kind];
        if !value.is_null() {
            probe(faults, &format!("{path}.{kind}"), kind, value);
        }
    }
    for hook in ["postStart", "preStop"] {
        let value = &container["lifecycle"][hook];
        if !value.is_null() {
            let path = format!("{path}.lifecycle.{hook}");
            handler(faults, &path, value, &["exec", "httpGet", "tcpSocket", "sleep"]);
            if value["sleep"]["seconds"].as_i64().is_some_and(|seconds| !(0..=grace).contains(&seconds)) {
                let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
                faults.invalid(&format!("{path}.sleep"), &value["sleep"]["seconds"], detail);
            }
        }
    }
}

fn ports(faults: &mut Faults, path: &str, ports: &Value) {
    let mut seen = HashSet::new();
    for (path, port) in list(path, ports) {
        let name = text(port, "name");
        if !name.is_empty() {
            faults.named(&format_args!("{path}.name"), name, names::port_name(name));
            if !seen.insert(name) {
                faults.duplicate(&format!("{path}.name"), &port["name"]);
            }
        }
        match port["containerPort"].as_i64().unwrap_or(0) {
            0 => faults.required(&format!("{path}.containerPort"), ""),
            _ => faults.between(&format_args!("{path}.containerPort"), &port["containerPort"], 1, 65535),
        }
        if port["hostPort"].as_i64().unwrap_or(0) != 0 {
            faults.between(&format_args!("{path}.hostPort"), &port["hostPort"], 1, 65535);
        }
        faults.one_of(&format_args!("{path}.protocol"), &port["protocol"], &["SCTP", "TCP", "UDP"]);
    }
}

fn environment(faults: &mut Faults, path: &str, container: &Value) {
    for (path, variable) in list(&format_args!("{path}.env"), &container["env"]) {
        match text(variable, "name") {
            "" => faults.required(&format!("{path}.name"), ""),
            name => faults.named(&format_args!("{path}.name"), name, names::env_name(name)),
        }
        if !variable["valueFrom"].is_null() {
            value_from(faults, &format!("{path}.valueFrom"), variable);
        }
    }
    for (path, source) in list(&format_args!("{path}.envFrom"), &container["envFrom"]) {
        let prefix = text(source, "prefix");
        if !prefix.is_empty() {
            faults.named(&format_args!("{path}.prefix"), prefix, names::env_name(prefix));
        }
        let kinds: Vec<&str> =
            ["configMapRef", "secretRef"].into_iter().filter(|kind| !source[*kind].is_null()).collect();
        match kinds.as_slice() {
            [] => faults.invalid(&path, &json!(""), "must specify one of: `configMapRef` or `secretRef`"),
            [kind] => {
                faults.needs_name(&format_args!("{path}.{kind}.name"), &source[*kind]["name"], source_name);
            }
            _ => faults.invalid(&path, &json!(""), "may not have more than one field specified at a time"),
        }
    }
}

/// The name in `envFrom` may end with a dash, as it does when a chart leaves out the suffix of an optional source.
fn source_name(name: &str) -> Vec<String> {
    match name.strip_suffix('-') {
        Some(prefix) if !prefix.is_empty() => names::dns_subdomain(&format!("{prefix}a")),
        _ => names::dns_subdomain(name),
    }
}

fn value_from(faults: &mut Faults, path: &str, variable: &Value) {
    let source = &variable["valueFrom"];
    let kinds: Vec<&str> = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"]
        .into_iter()
        .filter(|kind| !source[*kind].is_null())
        .collect();
    if kinds.is_empty() {
        let detail = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`";
        faults.invalid(path, &json!(""), detail);
    } else if !text(variable, "value").is_empty() {
        faults.invalid(path, &json!(""), "may not be specified when `value` is not empty");
    } else if kinds.len() > 1 {
        faults.invalid(path, &json!(""), "may not have more than one field specified at a time");
    }
    for kind in kinds {
        let reference = &source[kind];
        let path = format!("{path}.{kind}");
        match kind {
            "fieldRef" => downward_api::field(faults, &path, reference, &downward_api::IN_ENVIRONMENTS),
            "resourceFieldRef" => downward_api::resource(faults, &path, reference, false),
            "configMapKeyRef" | "secretKeyRef" => {
                faults.needs_name(&format_args!("{path}.name"), &reference["name"], names::dns_subdomain);
                match text(reference, "key") {
                    "" => faults.required(&format!("{path}.key"), ""),
                    key => faults.named(&format_args!("{path}.key"), key, names::config_key(key)),
                }
            }
            _ => {
                faults.needs(&format_args!("{path}.key"), &reference["key"]);
                faults.needs_name(&format_args!("{path}.volumeName"), &reference["volumeName"], names::dns_label);
                faults.needs(&format_args!("{path}.path"), &reference["path"]);
                no_parents(faults, &format_args!("{path}.path"), text(reference, "path"));
            }
        }
    }
}

fn mounts(faults: &mut Faults, path: &str, container: &Value, volumes: &Volumes<'_>) {
    let mut seen = HashSet::new();
    for (path, mount) in list(&format_args!("{path}.volumeMounts"), &container["volumeMounts"]) {
        match text(mount, "name") {
            "" => faults.required(&format!("{path}.name"), ""),
            name if !volumes.contains_key(name) => faults.not_found(&format!("{path}.name"), &mount["name"]),
            _ => {}
        }
        match text(mount, "mountPath") {
            "" => faults.required(&format!("{path}.mountPath"), ""),
            target => {
                if !seen.insert(target) {
                    faults.invalid(&format!("{path}.mountPath"), &mount["mountPath"], "must be unique");
                }
            }
        }
        for field in ["subPath", "subPathExpr"] {
            relative(faults, &format_args!("{path}.{field}"), text(mount, field));
        }
        if !text(mount, "subPath").is_empty() && !text(mount, "subPathExpr").is_empty() {
            faults.invalid(
                &format!("{path}.subPathExpr"),
                &mount["subPathExpr"],
                "subPathExpr and subPath are mutually exclusive",
            );
        }
        let (at, propagation) = (format!("{path}.mountPropagation"), &mount["mountPropagation"]);
        faults.one_of(&at, propagation, &["Bidirectional", "HostToContainer", "None"]);
        if propagation == "Bidirectional" && container["securityContext"]["privileged"] != true {
            faults.forbidden(&at, "Bidirectional mount propagation is available only to privileged containers");
        }
        let (at, all_below) = (format!("{path}.recursiveReadOnly"), &mount["recursiveReadOnly"]);
        faults.one_of(&at, all_below, &["Disabled", "Enabled", "IfPossible"]);
        if matches!(all_below.as_str(), Some("Enabled" | "IfPossible")) {
            if mount["readOnly"] != true {
                faults.forbidden(&at, "may only be specified when readOnly is true");
            }
            if !matches!(propagation.as_str(), None | Some("None")) {
                faults.forbidden(&at, "may only be specified when mountPropagation is None or not specified");
            }
        }
    }
}

/// Validates block devices of a container. None of them may be mounted as well.
fn devices(faults: &mut Faults, path: &str, container: &Value, volumes: &Volumes<'_>) {
    if container["volumeDevices"].is_null() {
        return;
    }
    let mounted = |field: &str| -> HashSet<&str> {
        let mounts = values::list(&container["volumeMounts"]).iter();
        mounts.map(|mount| text(mount, field)).filter(|text| !text.is_empty()).collect()
    };
    let (mounted_names, mounted_paths) = (mounted("name"), mounted("mountPath"));
    let (mut named, mut placed) = (HashSet::new(), HashSet::new());
    for (path, device) in list(&format_args!("{path}.volumeDevices"), &container["volumeDevices"]) {
        let (at, name) = (format!("{path}.name"), &device["name"]);
        if faults.needs(&at, name) {
            match volumes.get(text(device, "name")) {
                None => faults.not_found(&at, name),
                Some(volume) if volume["persistentVolumeClaim"].is_null() && volume["ephemeral"].is_null() => {
                    let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                    faults.invalid(&at, name, detail);
                }
                Some(_) => {}
            }
        }
        if !named.insert(name) {
            faults.invalid(&at, name, "must be unique");
        }
        if mounted_names.contains(values::text(name)) {
            faults.invalid(&at, name, "must not already exist in volumeMounts");
        }

        let (at, place) = (format!("{path}.devicePath"), &device["devicePath"]);
        faults.needs(&at, place);
        if !placed.insert(place) {
            faults.invalid(&at, place, "must be unique");
        }
        if text(device, "devicePath").split('/').any(|step| step == "..") {
            faults.invalid(&at, place, "can not contain backsteps ('..')");
        }
        if mounted_paths.contains(values::text(place)) {
            faults.invalid(&at, place, "must not already exist as a path in volumeMounts");
        }
    }
}

/// Validates the resource claims of a container, which the pod must have.
fn claims(faults: &mut Faults, path: &str, claims: &Value, known: &HashSet<&str>) {
    let mut seen = HashSet::new();
    for (path, claim) in list(path, claims) {
        let name = text(claim, "name");
        if !faults.needs(&path, &claim["name"]) {
            continue;
        }
        if !seen.insert(claim) {
            faults.duplicate(&path, &claim["name"]);
        }
        if !known.contains(name) {
            faults.not_found(&path, &claim["name"]);
        }
    }
}

/// Validates requests and limits of a container or of a whole pod.
pub(super) fn resources(faults: &mut Faults, path: &str, resources: &Value) {
    let of = |side: &str| resources[side].as_object().into_iter().flatten();
    for side in ["limits", "requests"] {
        for (name, amount) in of(side) {
            let path = format!("{path}.{side}[{name}]");
            resource_names::in_container(faults, &path, name);
            resource_names::amount(faults, &path, name, amount);
        }
    }
    for (name, request) in of("requests") {
        let Ok(request) = Quantity::from_value(request) else { continue };
        let limit = resources["limits"].get(name).and_then(|limit| Quantity::from_value(limit).ok());
        let shown = json!(request.to_string());
        match limit {
            Some(limit) if !is_overcommitted(name) && limit != request => {
                let detail = format!("must be equal to {name} limit of {limit}");
                faults.invalid(&format!("{path}.requests"), &shown, detail);
            }
            Some(limit) if request > limit => {
                let detail = format!("must be less than or equal to {name} limit of {limit}");
                faults.invalid(&format!("{path}.requests"), &shown, detail);
            }
            None if !is_overcommitted(name) => {
                faults.required(&format!("{path}.limits"), "Limit must be set for non overcommitable resources");
            }
            _ => {}
        }
    }
    let mut all = of("limits").chain(of("requests")).map(|(name, _)| name.as_str());
    if all.clone().any(is_huge_page) && !all.any(|name| matches!(name, "cpu" | "memory")) {
        faults.forbidden(path, "HugePages require cpu or memory");
    }
}

/// Validates the resize policies of a container; `restarts` is the restart policy of the pod.
pub(super) fn resize_policies(faults: &mut Faults, path: &str, policies: &Value, restarts: &str) {
    let mut seen = HashSet::new();
    for (at, policy) in list(path, policies) {
        let name = text(policy, "resourceName");
        if !seen.insert(name) {
            faults.duplicate(&at, &policy["resourceName"]);
        }
        faults.supported(path, &policy["resourceName"], &["cpu", "memory"]);
        faults.supported(path, &policy["restartPolicy"], &["NotRequired", "RestartContainer"]);
        if restarts == "Never" && text(policy, "restartPolicy") != "NotRequired" {
            let detail = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            faults.invalid(path, &policy["restartPolicy"], detail);
        }
    }
}

fn probe(faults: &mut Faults, path: &str, kind: &str, probe: &Value) {
    handler(faults, path, probe, &["exec", "httpGet", "tcpSocket", "grpc"]);
    for field in ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"] {
        faults.not_negative(&format_args!("{path}.{field}"), &probe[field]);
    }
    let grace = format!("{path}.terminationGracePeriodSeconds");
    faults.positive(&grace, &probe["terminationGracePeriodSeconds"]);
    if kind == "readinessProbe" {
        if !probe["terminationGracePeriodSeconds"].is_null() {
            faults.invalid(&grace, &probe["terminationGracePeriodSeconds"], "must not be set for readinessProbes");
        }
    } else if probe["successThreshold"].as_i64().is_some_and(|count| count != 1) {
        faults.invalid(&format!("{path}.successThreshold"), &probe["successThreshold"], "must be 1");
    }
}

fn handler(faults: &mut Faults, path: &str, handler: &Value, kinds: &[&str]) {
    let present: Vec<&&str> = kinds.iter().filter(|kind| !handler[**kind].is_null()).collect();
    for kind in present.iter().skip(1) {
        faults.forbidden(&format!("{path}.{kind}"), "may not specify more than 1 handler type");
    }
    let Some(kind) = present.first() else {
        faults.required(path, "must specify a handler type");
        return;
    };
    let action = &handler[**kind];
    let path = format!("{path}.{kind}");
    match **kind {
        "exec" if action["command"].as_array().is_none_or(Vec::is_empty) => {
            faults.required(&format!("{path}.command"), "")
        }
        "httpGet" => {
            if text(action, "path").is_empty() {
                faults.required(&format!("{path}.path"), "");
            }
            port(faults, &format!("{path}.port"), &action["port"]);
            faults.one_of(&format_args!("{path}.scheme"), &action["scheme"], &["HTTP", "HTTPS"]);
            for (_, header) in list("", &action["httpHeaders"]) {
                let name = text(header, "name");
                if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
                    faults.invalid(&format!("{path}.httpHeaders"), &json!(name), "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')");
                }
            }
        }
        "tcpSocket" => port(faults, &format!("{path}.port"), &action["port"]),
        "grpc" => port(faults, &format!("{path}.port"), &action["port"]),
        _ => {}
    }
}

/// An absent port counts as port 0, which is invalid.
fn port(faults: &mut Faults, path: &str, port: &Value) {
    let none = json!(0);
    faults.port_or_name(path, if port.is_null() { &none } else { port });
}
