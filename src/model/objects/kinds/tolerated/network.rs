//! Tolerated errors of Services, EndpointSlices, Ingresses with their classes, and addresses.

use std::net::IpAddr;

use serde_json::Value;

use crate::validation::{Faults, is_empty, list, names, text};
use crate::values;

pub(crate) fn service(faults: &mut Faults, old: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    if spec["type"] == "ExternalName" && text(spec, "externalName").ends_with("..") {
        faults.invalid("spec.externalName", &spec["externalName"], "must not end with two dots");
    }
    faults.one_of("spec.internalTrafficPolicy", &spec["internalTrafficPolicy"], &["Cluster", "Local"]);
    for (path, range) in list("spec.loadBalancerSourceRanges", &spec["loadBalancerSourceRanges"]) {
        faults.unambiguous_cidr(&path, range);
    }
    for (path, address) in list("spec.externalIPs", &spec["externalIPs"]) {
        if values::text(address).parse::<IpAddr>().is_ok_and(|parsed| parsed.to_canonical() != parsed) {
            faults.invalid(&path, address, "must not be an IPv4-mapped IPv6 address");
        }
    }
    let annotations = &new["metadata"]["annotations"];
    let mode = &annotations["service.kubernetes.io/topology-mode"];
    let hints = &annotations["service.kubernetes.io/topology-aware-hints"];
    if !mode.is_null() && !hints.is_null() && mode != hints {
        faults.invalid("metadata.annotations", mode, "topology-mode must match topology-aware-hints");
    }
    source_ranges_annotation(faults, new);
    let balancer = &new["status"]["loadBalancer"];
    let is_written = old.is_some_and(|old| old["status"]["loadBalancer"] != *balancer);
    if is_written && spec["type"] != "LoadBalancer" && !is_empty(&balancer["ingress"]) {
        faults.forbidden("status.loadBalancer.ingress", "may only be used when `spec.type` is 'LoadBalancer'");
    }
    load_balancer(faults, new);
}

/// Checks the annotation that stands in for an absent `loadBalancerSourceRanges`.
fn source_ranges_annotation(faults: &mut Faults, service: &Value) {
    const KEY: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let Some(ranges) = service["metadata"]["annotations"][KEY].as_str() else { return };
    if !is_empty(&service["spec"]["loadBalancerSourceRanges"]) {
        return;
    }
    let path = format!("metadata.annotations[{KEY}]");
    if service["spec"]["type"] != "LoadBalancer" {
        faults.forbidden(&path, "may only be used when `type` is 'LoadBalancer'");
    }
    if !ranges.trim().is_empty() {
        for range in ranges.split(',') {
            faults.cidr(&path, &Value::from(range.trim()));
        }
    }
}

/// Checks the status of a Service or an Ingress.
fn load_balancer(faults: &mut Faults, object: &Value) {
    for (path, ingress) in list("status.loadBalancer.ingress", &object["status"]["loadBalancer"]["ingress"]) {
        if !is_empty(&ingress["ip"]) {
            faults.address(&format!("{path}.ip"), &ingress["ip"]);
            faults.one_of(&format_args!("{path}.ipMode"), &ingress["ipMode"], &["Proxy", "VIP"]);
        } else if !ingress["ipMode"].is_null() {
            faults.forbidden(&format_args!("{path}.ipMode"), "may not be specified when `ip` is not set");
        }
        let hostname = &ingress["hostname"];
        faults.may_be_named(&format_args!("{path}.hostname"), hostname, names::dns_subdomain);
        if values::text(hostname).parse::<IpAddr>().is_ok() {
            faults.invalid(&format_args!("{path}.hostname"), hostname, "must be a DNS name, not an IP address");
        }
    }
}

pub(crate) fn endpoint_slice(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    for (path, endpoint) in list("endpoints", &new["endpoints"]) {
        if new["addressType"] == "FQDN" {
            for (path, name) in list(&format_args!("{path}.addresses"), &endpoint["addresses"]) {
                if !values::text(name).trim_end_matches('.').contains('.') {
                    faults.invalid(&path, name, "must be a domain with at least two segments");
                }
            }
        }
        let hints = &endpoint["hints"];
        for key in ["forNodes", "forZones"] {
            faults.unique(&format_args!("{path}.hints.{key}"), &hints[key], |hint| &hint["name"]);
        }
        for (path, hint) in list(&format_args!("{path}.hints.forNodes"), &hints["forNodes"]) {
            faults.needs_name(&format_args!("{path}.name"), &hint["name"], names::dns_subdomain);
        }
        for (path, hint) in list(&format_args!("{path}.hints.forZones"), &hints["forZones"]) {
            faults.may_be_named(&format_args!("{path}.name"), &hint["name"], names::label_value);
        }
    }
}

pub(crate) fn ingress(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    reference(faults, "spec.defaultBackend.resource", &spec["defaultBackend"]["resource"]);
    for (path, rule) in list("spec.rules", &spec["rules"]) {
        for (path, route) in list(&format_args!("{path}.http.paths"), &rule["http"]["paths"]) {
            reference(faults, &format!("{path}.backend.resource"), &route["backend"]["resource"]);
        }
    }
    load_balancer(faults, new);
}

pub(crate) fn ingress_class(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let parameters = &new["spec"]["parameters"];
    reference(faults, "spec.parameters", parameters);
    if parameters["scope"] == "Cluster" && !parameters["namespace"].is_null() {
        faults.forbidden("spec.parameters.namespace", "`parameters.scope` is set to 'Cluster'");
    }
}

/// Checks a reference to an object of any kind.
fn reference(faults: &mut Faults, path: &str, reference: &Value) {
    if let Some(group) = reference["apiGroup"].as_str() {
        faults.named(&format_args!("{path}.apiGroup"), group, names::dns_subdomain(group));
    }
    for key in ["kind", "name"] {
        faults.may_be_named(&format_args!("{path}.{key}"), &reference[key], names::path_segment);
    }
}

pub(crate) fn service_cidr(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    for (path, range) in list("spec.cidrs", &new["spec"]["cidrs"]) {
        faults.unambiguous_cidr(&path, range);
    }
}

pub(crate) fn ip_address(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let parent = &new["spec"]["parentRef"];
    faults.may_be_named("spec.parentRef.group", &parent["group"], names::dns_subdomain);
    for key in ["resource", "namespace", "name"] {
        faults.may_be_named(&format_args!("spec.parentRef.{key}"), &parent[key], names::path_segment);
    }
}
