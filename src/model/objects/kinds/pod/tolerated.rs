//! Upstream's rules for pods and pod templates that give warnings here.
//!
//! Follows `pkg/apis/core/validation/validation.go`.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::volumes::relative;
use crate::pod_resources::{HUGE_PAGES, amounts, containers_total, is_pod_level};
use crate::quantity::Quantity;
use crate::validation::{Faults, list, names, present, text};
use crate::values::{self, by_name};

const MIRROR: &str = "kubernetes.io/config.mirror";
const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Longest lifetime of a projected token, in seconds.
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// Longest host name that Linux takes.
const HOSTNAME_MAX: usize = 64;

/// Validates a pod, or a template whose path with a final dot is `prefix`.
pub(in crate::kinds) fn validate(faults: &mut Faults, prefix: &str, pod: &Value) {
    let spec = &pod["spec"];
    let path = format!("{prefix}spec");
    annotations(faults, prefix, pod);
    hostname_override(faults, &path, spec);
    operating_system(faults, &path, spec, &spec["securityContext"]);
    seccomp_profile(faults, &path, spec, &pod["metadata"]["annotations"][POD_SECCOMP]);
    pod_level_resources(faults, &path, spec);
    for (path, source) in list(&format_args!("{path}.volumes"), &spec["volumes"]) {
        volume(faults, &path, source);
    }
    let volumes = by_name(&spec["volumes"]);
    for key in ["initContainers", "containers"] {
        for (path, container) in list(&format_args!("{path}.{key}"), &spec[key]) {
            if key == "containers" || container["restartPolicy"].is_string() {
                restart_policy(faults, &path, container);
            }
            resources(faults, &path, &container["resources"]);
            env_files(faults, &path, container, &volumes);
            operating_system(faults, &path, spec, &container["securityContext"]);
            if !container["securityContext"]["seccompProfile"].is_null() {
                let annotation = format!("{CONTAINER_SECCOMP}{}", text(container, "name"));
                seccomp_profile(faults, &path, container, &pod["metadata"]["annotations"][annotation.as_str()]);
            }
            if spec["hostUsers"] == false && !container["volumeDevices"].is_null() {
                faults.forbidden(&format_args!("{path}.volumeDevices"), "when `hostUsers` is false");
            }
        }
    }
}

pub(super) fn validate_annotation_update(faults: &mut Faults, old: &Value, new: &Value) {
    annotations(faults, "", new);
    if old["metadata"]["annotations"][MIRROR] != new["metadata"]["annotations"][MIRROR] {
        faults.forbidden(&format_args!("metadata.annotations[{MIRROR}]"), "may not be added, updated or removed");
    }
}

fn annotations(faults: &mut Faults, prefix: &str, pod: &Value) {
    for (key, value) in pod["metadata"]["annotations"].as_object().into_iter().flatten() {
        let path = || format!("{prefix}metadata.annotations[{key}]");
        if key == MIRROR && text(&pod["spec"], "nodeName").is_empty() {
            faults.invalid(&path(), value, "must set spec.nodeName if mirror pod annotation is set");
        }
        if key == POD_SECCOMP || key.starts_with(CONTAINER_SECCOMP) {
            match values::text(value).strip_prefix("localhost/") {
                Some(file) => relative(faults, &path(), file),
                None => faults.one_of(&path(), value, &["docker/default", "runtime/default", "unconfined"]),
            }
        }
    }
}

/// Validates that the seccomp profile of a pod spec or container agrees with its deprecated annotation.
fn seccomp_profile(faults: &mut Faults, path: &str, owner: &Value, annotation: &Value) {
    let Some(annotation) = annotation.as_str() else { return };
    let profile = &owner["securityContext"]["seccompProfile"];
    let agrees = match text(profile, "type") {
        "Unconfined" => annotation == "unconfined",
        "RuntimeDefault" => matches!(annotation, "docker/default" | "runtime/default"),
        "Localhost" => annotation.strip_prefix("localhost/") == Some(text(profile, "localhostProfile")),
        _ => true,
    };
    if !agrees {
        faults.forbidden(&format_args!("{path}.securityContext.seccompProfile"), "must match the seccomp annotation");
    }
}

fn hostname_override(faults: &mut Faults, path: &str, spec: &Value) {
    let Some(name) = spec["hostnameOverride"].as_str() else { return };
    let path = format!("{path}.hostnameOverride");
    faults.named(&path, name, names::dns_subdomain(name));
    if name.len() > HOSTNAME_MAX {
        faults.too_long(&path, HOSTNAME_MAX);
    }
    for field in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec[field] == true {
            faults.forbidden(&path, format!("may not be specified when {field} is true"));
        }
    }
}

/// Validates that the security context of a pod or container has only fields for the pod's operating system.
fn operating_system(faults: &mut Faults, path: &str, spec: &Value, context: &Value) {
    let Some(system) = spec["os"]["name"].as_str() else { return };
    for field in present(context, &["runAsNonRoot"]) {
        let needed = if field == "windowsOptions" { "windows" } else { "linux" };
        if system != needed {
            faults.forbidden(
                &format_args!("{path}.securityContext.{field}"),
                format!("cannot be set for a {system} pod"),
            );
        }
    }
}

fn pod_level_resources(faults: &mut Faults, path: &str, spec: &Value) {
    let Some(resources) = spec.get("resources") else { return };
    for side in ["requests", "limits"] {
        let totals = containers_total(spec, side);
        for (name, amount) in amounts(&resources[side]) {
            let path = format!("{path}.resources.{side}[{name}]");
            if !is_pod_level(&name) {
                faults.one_of(&path, &json!(name), &["cpu", HUGE_PAGES, "memory"]);
            }
            let must_cover_total = side == "requests" || name.starts_with(HUGE_PAGES);
            if must_cover_total
                && let Some(total) = totals.get(&name)
                && *total > amount
            {
                let detail = format!("must be greater than or equal to aggregate container {side} of {total}");
                faults.invalid(&path, &json!(amount.to_string()), detail);
            }
        }
    }
    let pod_limits = amounts(&resources["limits"]);
    for (path, container) in list(&format_args!("{path}.containers"), &spec["containers"]) {
        for (name, limit) in amounts(&container["resources"]["limits"]) {
            if let Some(pod_limit) = pod_limits.get(&name).filter(|pod_limit| limit > **pod_limit) {
                let detail = format!("must be less than or equal to pod limits of {pod_limit}");
                faults.invalid(&format_args!("{path}.resources.limits[{name}]"), &json!(limit.to_string()), detail);
            }
        }
    }
}

fn volume(faults: &mut Faults, path: &str, volume: &Value) {
    let pull_policy = &volume["image"]["pullPolicy"];
    faults.one_of(&format_args!("{path}.image.pullPolicy"), pull_policy, &["Always", "IfNotPresent", "Never"]);
    if let Some(csi) = volume.get("csi") {
        let driver = text(csi, "driver");
        faults.named(&format_args!("{path}.csi.driver"), driver, names::dns_subdomain(&driver.to_lowercase()));
        if driver.len() > names::LABEL_MAX {
            faults.too_long(&format!("{path}.csi.driver"), names::LABEL_MAX);
        }
        if let Some(secret) = csi.get("nodePublishSecretRef") {
            faults.needs_name(
                &format_args!("{path}.csi.nodePublishSecretRef.name"),
                &secret["name"],
                names::dns_subdomain,
            );
        }
    }
    if let Some(metadata) = volume["ephemeral"]["volumeClaimTemplate"].get("metadata") {
        let path = format!("{path}.ephemeral.volumeClaimTemplate.metadata");
        faults.labels(&format!("{path}.labels"), &metadata["labels"]);
        faults.annotations(&format!("{path}.annotations"), &metadata["annotations"]);
        for field in present(metadata, &["labels", "annotations"]) {
            faults.forbidden(&format_args!("{path}.{field}"), "cannot be set");
        }
    }
    for (index, source) in values::list(&volume["projected"]["sources"]).iter().enumerate() {
        let seconds = &source["serviceAccountToken"]["expirationSeconds"];
        if values::number(seconds) > TOKEN_SECONDS_MAX {
            let path = format!("{path}.projected.sources[{index}].serviceAccountToken.expirationSeconds");
            faults.invalid(&path, seconds, "may not specify a duration larger than 2^32 seconds");
        }
    }
}

fn restart_policy(faults: &mut Faults, path: &str, container: &Value) {
    let policy = &container["restartPolicy"];
    faults.one_of(&format_args!("{path}.restartPolicy"), policy, &["Always", "Never", "OnFailure"]);
    if policy.is_null() && !container["restartPolicyRules"].is_null() {
        faults
            .required(&format_args!("{path}.restartPolicy"), "must specify restartPolicy when restart rules are used");
    }
    for (path, rule) in list(&format_args!("{path}.restartPolicyRules"), &container["restartPolicyRules"]) {
        faults.supported(&format_args!("{path}.action"), &rule["action"], &["Restart", "RestartAllContainers"]);
        faults.supported(&format_args!("{path}.exitCodes.operator"), &rule["exitCodes"]["operator"], &["In", "NotIn"]);
    }
}

fn resources(faults: &mut Faults, path: &str, resources: &Value) {
    for (path, claim) in list(&format_args!("{path}.resources.claims"), &resources["claims"]) {
        faults.may_be_named(&format_args!("{path}.request"), &claim["request"], names::dns_label);
    }
    // Requests of huge pages equal their limits.
    for (name, amount) in resources["limits"].as_object().into_iter().flatten() {
        let Some(page_size) = name.strip_prefix(HUGE_PAGES) else { continue };
        let bytes = |quantity: &Value| Quantity::from_value(quantity).map_or(0, Quantity::to_bytes);
        if bytes(amount).checked_rem(bytes(&json!(page_size))) != Some(0) {
            faults.invalid(
                &format_args!("{path}.resources.limits[{name}]"),
                amount,
                "must be a multiple of the page size",
            );
        }
    }
}

fn env_files(faults: &mut Faults, path: &str, container: &Value, volumes: &HashMap<&str, &Value>) {
    for (index, variable) in values::list(&container["env"]).iter().enumerate() {
        let Some(file) = variable["valueFrom"].get("fileKeyRef") else { continue };
        if volumes.get(text(file, "volumeName")).is_none_or(|volume| volume["emptyDir"].is_null()) {
            let path = format!("{path}.env[{index}].valueFrom.fileKeyRef.volumeName");
            faults.invalid(&path, &file["volumeName"], "must name a volume of type emptyDir");
        }
    }
}
