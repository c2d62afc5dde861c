//! Upstream's rules for the status of a pod, which give warnings here.
//!
//! Follows `ValidatePodStatusUpdate` in `pkg/apis/core/validation/validation.go`.

use std::collections::HashSet;

use serde_json::Value;

use super::security;
use crate::validation::{Faults, list, names, text};
use crate::values::{self, by_name};

pub(super) fn validate(faults: &mut Faults, old: &Value, new: &Value) {
    let status = &new["status"];
    for (index, condition) in values::list(&status["conditions"]).iter().enumerate() {
        faults.needs_name(&format_args!("status.conditions[{index}].type"), &condition["type"], names::label_key);
        faults.not_negative(
            &format_args!("status.conditions[{index}].observedGeneration"),
            &condition["observedGeneration"],
        );
    }
    faults.may_be_named("status.nominatedNodeName", &status["nominatedNodeName"], names::dns_subdomain);
    faults.not_negative("status.observedGeneration", &status["observedGeneration"]);
    faults.immutable("status.qosClass", &old["status"]["qosClass"], &status["qosClass"]);
    addresses(faults, "status.podIPs", &status["podIPs"]);
    addresses(faults, "status.hostIPs", &status["hostIPs"]);
    let first_host = &status["hostIPs"][0]["ip"];
    if !first_host.is_null() && *first_host != status["hostIP"] {
        faults.invalid("status.hostIPs[0].ip", first_host, "must be equal to `hostIP`");
    }
    for key in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
        users(faults, key, &status[key]);
        restarts(faults, key, old, &status[key]);
    }
    claims(faults, new);
    devices(faults, new);
}

fn addresses(faults: &mut Faults, path: &str, addresses: &Value) {
    let all = values::list(addresses);
    for address in all {
        faults.address(path, &address["ip"]);
    }
    let ipv6 = all.iter().filter(|address| text(address, "ip").contains(':')).count();
    if ipv6 > 1 || all.len() - ipv6 > 1 {
        faults.invalid(path, addresses, "may specify no more than one IP for each IP family");
    }
}

fn users(faults: &mut Faults, key: &str, statuses: &Value) {
    for (index, status) in values::list(statuses).iter().enumerate() {
        let user = &status["user"]["linux"];
        for id in [&user["uid"], &user["gid"]].into_iter().chain(values::list(&user["supplementalGroups"])) {
            security::id(faults, &format_args!("status.{key}[{index}].user.linux"), id);
        }
    }
}

/// Validates that a container stays terminated unless a restart policy restarts it.
fn restarts(faults: &mut Faults, key: &str, old_pod: &Value, statuses: &Value) {
    let spec = &old_pod["spec"];
    let policy = if key == "ephemeralContainerStatuses" { "Never" } else { text(spec, "restartPolicy") };
    if policy == "Always" || statuses.is_null() {
        return;
    }
    let old_statuses = by_name(&old_pod["status"][key]);
    let containers = values::list(&spec["containers"]).iter().chain(values::list(&spec["initContainers"]));
    let with_own_policy: HashSet<&str> = containers
        .filter(|container| container["restartPolicy"].is_string())
        .map(|container| text(container, "name"))
        .collect();
    for (index, status) in values::list(statuses).iter().enumerate() {
        let name = text(status, "name");
        let Some(exit) = old_statuses.get(name).and_then(|old| old["state"].get("terminated")) else { continue };
        let may_restart = with_own_policy.contains(name) || (policy == "OnFailure" && exit["exitCode"] != 0);
        if !may_restart && status["state"]["terminated"].is_null() {
            faults.forbidden(
                &format_args!("status.{key}[{index}].state"),
                "may not be transitioned to non-terminated state",
            );
        }
    }
}

fn claims(faults: &mut Faults, pod: &Value) {
    let mut unreported = by_name(&pod["spec"]["resourceClaims"]);
    for (path, claim) in list("status.resourceClaimStatuses", &pod["status"]["resourceClaimStatuses"]) {
        if unreported.remove(text(claim, "name")).is_none() {
            let detail = "must be unique, and match the name of an entry in `spec.resourceClaims`";
            faults.invalid(&format_args!("{path}.name"), &claim["name"], detail);
        }
        faults.may_be_named(
            &format_args!("{path}.resourceClaimName"),
            &claim["resourceClaimName"],
            names::dns_subdomain,
        );
    }
}

fn devices(faults: &mut Faults, pod: &Value) {
    let status = &pod["status"];
    if let Some(claim) = status.get("extendedResourceClaimStatus") {
        let path = "status.extendedResourceClaimStatus";
        faults.needs_name(&format_args!("{path}.resourceClaimName"), &claim["resourceClaimName"], names::dns_subdomain);
        if values::list(&claim["requestMappings"]).is_empty() {
            faults.required(&format_args!("{path}.requestMappings"), "");
        }
    }
    for (index, container) in values::list(&status["containerStatuses"]).iter().enumerate() {
        let resources = &container["allocatedResourcesStatus"];
        for (path, resource) in
            list(&format_args!("status.containerStatuses[{index}].allocatedResourcesStatus"), resources)
        {
            faults.needs(&format_args!("{path}.name"), &resource["name"]);
        }
    }
}
