//! Services.
//!
//! Follows `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/validation/validation.go` (ValidateService and
//! ValidateServiceUpdate) and `pkg/registry/core/service/{strategy,storage/alloc}.go`. The module `allocation` chooses
//! cluster IPs, IP families and node ports; this one keeps them on an update.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

use super::declaration::DefaultValue::Text;
use super::declaration::{Declaration, Subresource};
use super::tolerated;
use crate::columns::{self, AGE, Column, NAME};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, ensure_map, ensure_struct, object, objects, set_default, set_or_remove};

pub(super) static SERVICE: Declaration = Declaration {
    short_names: &["svc"],
    categories: &["all"],
    status: true,
    subresources: &[Subresource::proxy("ServiceProxyOptions")],
    selectable_fields: &["spec.clusterIP", "spec.type"],
    validate_name: names::dns_label,
    defaults: &[
        ("spec.sessionAffinity", Text("None")),
        ("spec.type", Text("ClusterIP")),
        ("spec.ports[].protocol", Text("TCP")),
    ],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    validate_update: Some(validate_update),
    warn: Some(|warnings, _, service| warn(warnings, service)),
    prepare_create: Some(|value| {
        value["status"] = json!({"loadBalancer": {}});
        let spec = ensure_map(value, "spec");
        mirror_addresses(spec);
        drop_routing_of_external_name(spec);
    }),
    prepare_update: Some(prepare_update),
    tolerated: Some(tolerated::network::service),
    columns: &[
        NAME,
        Column::text("Type", "How the service is exposed.").showing("spec.type"),
        Column::text("Cluster-IP", "Address of the service inside of the cluster.")
            .made(|service, _| json!(cluster_ip(service))),
        Column::text("External-IP", "Addresses of the service outside of the cluster.")
            .made(|service, _| json!(external_ip(service))),
        Column::text("Port(s)", "Ports of the service, with the nodes' ports.")
            .made(|service, _| json!(ports(service))),
        AGE,
        Column::wide("Selector", "Labels by which the pods are found.")
            .made(|service, _| json!(columns::labels(&service["spec"]["selector"]))),
    ],
    returns_deleted: true,
    creates_on_update: true,
    ..Declaration::plain("", "v1", "Service", "services")
};

const AFFINITY_SECONDS: i64 = 10800;
const AFFINITY_SECONDS_MAX: i64 = 86400;

fn set_defaults(map: &mut Map<String, Value>) {
    let balanced = map.get("spec").is_some_and(|spec| spec["type"] == "LoadBalancer");
    if let Some(spec) = object(map.get_mut("spec")) {
        match spec.get("sessionAffinity").and_then(Value::as_str) {
            Some("None") => drop(spec.remove("sessionAffinityConfig")),
            Some("ClientIP") => {
                if let Some(client) =
                    ensure_struct(spec, "sessionAffinityConfig").and_then(|config| ensure_struct(config, "clientIP"))
                {
                    set_default(client, "timeoutSeconds", AFFINITY_SECONDS);
                }
            }
            _ => {}
        }
        for port in objects(spec.get_mut("ports")) {
            let same = port.get("port").cloned().unwrap_or_default();
            let target = port.entry("targetPort").or_insert(Value::Null);
            if target.is_null() || *target == 0 || *target == "" {
                *target = same;
            }
        }
        // Upstream stores the spaces. Agents of 0.4.0 would skip such a range, and so might admit everybody.
        for range in spec.get_mut("loadBalancerSourceRanges").and_then(Value::as_array_mut).into_iter().flatten() {
            *range = json!(values::text(range).trim());
        }
        let kind = spec.get("type").and_then(Value::as_str).unwrap_or("").to_owned();
        let outside = matches!(kind.as_str(), "LoadBalancer" | "NodePort")
            || (kind == "ClusterIP" && !is_empty(spec.get("externalIPs").unwrap_or(&Value::Null)));
        if outside {
            set_default(spec, "externalTrafficPolicy", "Cluster");
        }
        if matches!(kind.as_str(), "LoadBalancer" | "NodePort" | "ClusterIP") {
            set_default(spec, "internalTrafficPolicy", "Cluster");
        }
        if balanced {
            set_default(spec, "allocateLoadBalancerNodePorts", true);
        }
    }
    if balanced
        && let Some(balancer) = object(map.get_mut("status")).and_then(|status| object(status.get_mut("loadBalancer")))
    {
        for ingress in objects(balancer.get_mut("ingress")).filter(|ingress| ingress.contains_key("ip")) {
            set_default(ingress, "ipMode", "VIP");
        }
    }
}

/// `clusterIP` is the old name of the first of `clusterIPs`.
fn mirror_addresses(spec: &mut Map<String, Value>) {
    let first = spec.get("clusterIP").filter(|address| !is_empty(address)).cloned();
    let all = spec.get("clusterIPs").filter(|all| !is_empty(all)).cloned();
    match (first, all) {
        (Some(first), None) => drop(spec.insert("clusterIPs".into(), json!([first]))),
        (None, Some(all)) => drop(spec.insert("clusterIP".into(), all[0].clone())),
        _ => {}
    }
}

pub(crate) fn has_address(spec: &Value) -> bool {
    matches!(text(spec, "type"), "ClusterIP" | "NodePort" | "LoadBalancer")
}

pub(crate) fn has_node_ports(spec: &Value) -> bool {
    match text(spec, "type") {
        "NodePort" => true,
        "LoadBalancer" => spec["allocateLoadBalancerNodePorts"] != false,
        _ => false,
    }
}

pub(crate) fn has_health_port(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local"
}

/// Keeps the allocated addresses and ports that the Service still needs, whether the client repeats them or not, and
/// removes those that its new type does not have, unless the client has changed them. Only a LoadBalancer keeps its
/// `status.loadBalancer`.
fn prepare_update(old: &Value, new: &mut Value) {
    if new["spec"]["type"] != "LoadBalancer" && !is_empty(&new["status"]["loadBalancer"]) {
        ensure_map(new, "status").insert("loadBalancer".into(), json!({}));
    }
    let (before, after) = (&old["spec"], new["spec"].clone());
    let spec = ensure_map(new, "spec");
    if has_address(before) && has_address(&after) {
        if is_empty(&after["clusterIP"]) && is_empty(&after["clusterIPs"]) {
            set_or_remove(spec, "clusterIP", before["clusterIP"].clone());
        }
        if is_empty(&after["clusterIPs"]) && spec.get("clusterIP") == before.get("clusterIP") {
            set_or_remove(spec, "clusterIPs", before["clusterIPs"].clone());
        }
        for key in ["ipFamilies", "ipFamilyPolicy"] {
            if is_empty(&after[key]) {
                set_or_remove(spec, key, before[key].clone());
            }
        }
    } else if !has_address(&after) {
        let untouched = |key: &&str| is_empty(&after[*key]) || before[*key] == after[*key];
        for together in [&["clusterIP", "clusterIPs"][..], &["ipFamilies"], &["ipFamilyPolicy"]] {
            if together.iter().all(untouched) {
                together.iter().for_each(|key| drop(spec.remove(*key)));
            }
        }
    }
    mirror_addresses(spec);
    let allows_node_ports = |spec: &Value| matches!(text(spec, "type"), "NodePort" | "LoadBalancer");
    if let Some(Value::Array(ports)) = spec.get_mut("ports") {
        if has_node_ports(before) && has_node_ports(&after) {
            keep_node_ports(values::list(&before["ports"]), ports);
        } else if allows_node_ports(before) && !allows_node_ports(&after) {
            drop_node_ports(values::list(&before["ports"]), ports);
        }
    }
    let health = "healthCheckNodePort";
    if has_health_port(before) && has_health_port(&after) && after[health].as_i64().unwrap_or(0) == 0 {
        set_or_remove(spec, health, before[health].clone());
    } else if has_health_port(before) && !has_health_port(&after) && before[health] == after[health] {
        spec.remove(health);
    }
    if before["type"] != after["type"] && after["type"] != "LoadBalancer" {
        for key in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            if before[key] == after[key] {
                spec.remove(key);
            }
        }
    }
    if is_exposed(before) && !is_exposed(&after) && before["externalTrafficPolicy"] == after["externalTrafficPolicy"] {
        spec.remove("externalTrafficPolicy");
    }
    drop_routing_of_external_name(spec);
}

/// Whether clients outside of the cluster can reach the Service.
fn is_exposed(spec: &Value) -> bool {
    match text(spec, "type") {
        "LoadBalancer" | "NodePort" => true,
        "ClusterIP" => !is_empty(&spec["externalIPs"]),
        _ => false,
    }
}

/// Removes the fields that mean nothing for an ExternalName Service, so that no node port is allocated or opened for it.
fn drop_routing_of_external_name(spec: &mut Map<String, Value>) {
    if spec.get("type").is_none_or(|kind| kind != "ExternalName") {
        return;
    }
    if spec.get("internalTrafficPolicy").is_some_and(|policy| policy == "Cluster" || policy == "Local") {
        spec.remove("internalTrafficPolicy");
    }
    for port in objects(spec.get_mut("ports")) {
        port.remove("nodePort");
    }
}

/// The node port of a Service's port; 0 if it has none.
fn node_port(port: &Value) -> i64 {
    values::number(&port["nodePort"])
}

/// Gives each port without a node port the one that it had, unless another port has that now. Ports are matched by name, as
/// upstream, and renamed ones by number and protocol.
fn keep_node_ports(olds: &[Value], ports: &mut [Value]) {
    let protocol = |port: &Value| text(port, "protocol").to_owned();
    let mut used: HashSet<(i64, String)> = ports.iter().map(|port| (node_port(port), protocol(port))).collect();
    for is_by_name in [true, false] {
        let identity = |port: &Value| {
            if is_by_name {
                (0, text(port, "name").to_owned())
            } else {
                (values::number(&port["port"]), protocol(port))
            }
        };
        let allocated: HashMap<(i64, String), i64> = olds.iter().map(|old| (identity(old), node_port(old))).collect();
        for port in ports.iter_mut().filter(|port| port.is_object() && node_port(port) == 0) {
            let held = allocated.get(&identity(port)).copied().unwrap_or(0);
            if held != 0 && used.insert((held, protocol(port))) {
                port["nodePort"] = json!(held);
            }
        }
    }
}

/// Removes all node ports, unless the client has added one, which validation then refuses.
fn drop_node_ports(olds: &[Value], ports: &mut [Value]) {
    let held: HashSet<i64> = olds.iter().map(node_port).collect();
    if ports.iter().map(node_port).all(|number| number == 0 || held.contains(&number)) {
        for port in ports.iter_mut().filter_map(Value::as_object_mut) {
            port.remove("nodePort");
        }
    }
}

/// Adds warnings about fields that are ignored or deprecated.
fn warn(warnings: &mut Vec<String>, service: &Value) {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let spec = &service["spec"];
    let (headless, named) = (spec["clusterIP"] == "None", spec["type"] == "ExternalName");
    let mut warn = |is_so: bool, words: &str| warnings.extend(is_so.then(|| words.to_owned()));
    let hints = format!("annotation {HINTS} is deprecated, please use service.kubernetes.io/topology-mode instead");
    warn(!service["metadata"]["annotations"][HINTS].is_null(), &hints);
    let has = |field: &str| !is_empty(&spec[field]);
    warn(headless && has("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services");
    warn(headless && has("externalIPs"), "spec.externalIPs is ignored for headless services");
    let sticky = spec["sessionAffinity"] == "ClientIP";
    warn(headless && sticky, "spec.SessionAffinity is ignored for headless services");
    let ignored = "spec.externalIPs is ignored when spec.type is \"ExternalName\"";
    warn(named && has("externalIPs"), ignored);
    let going = "spec.externalIPs is deprecated and may no longer be implemented in some clusters";
    warn(!headless && !named && has("externalIPs"), going);
    let ignored = "spec.externalName is ignored when spec.type is not \"ExternalName\"";
    warn(!named && has("externalName"), ignored);
    let renamed = "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"";
    warn(spec["trafficDistribution"] == "PreferClose", renamed);
}

fn validate(faults: &mut Faults, service: &Value) {
    let spec = &service["spec"];
    let kind = text(spec, "type");
    let headless = spec["clusterIP"] == "None";
    if is_empty(&spec["ports"]) && !headless && kind != "ExternalName" {
        faults.required("spec.ports", "");
    }
    faults.supported("spec.type", &spec["type"], &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"]);
    match kind {
        "LoadBalancer" | "NodePort" if headless => {
            let detail = format!("may not be set to 'None' for {kind} services");
            faults.invalid("spec.clusterIPs[0]", &json!("None"), detail);
        }
        "ExternalName" => {
            if !is_empty(&spec["clusterIP"]) {
                faults.forbidden("spec.clusterIPs", "may not be set for ExternalName services");
            }
            for key in ["ipFamilies", "ipFamilyPolicy"] {
                if !is_empty(&spec[key]) {
                    faults.forbidden(&format!("spec.{key}"), "may not be set for ExternalName services");
                }
            }
            let name = text(spec, "externalName");
            if name.is_empty() {
                faults.required("spec.externalName", "");
            } else {
                faults.named("spec.externalName", name, names::dns_subdomain(name.trim_end_matches('.')));
            }
        }
        _ => {}
    }
    service_ports(faults, spec, kind);
    faults.labels("spec.selector", &spec["selector"]);
    affinity(faults, spec);
    addresses(faults, spec);
    traffic(faults, spec, kind);
}

fn service_ports(faults: &mut Faults, spec: &Value, kind: &str) {
    let several = values::list(&spec["ports"]).len() > 1;
    let (mut named, mut numbered, mut on_nodes) = (HashSet::new(), HashSet::new(), HashSet::new());
    for (path, port) in list("spec.ports", &spec["ports"]) {
        let name = text(port, "name");
        if name.is_empty() {
            if several {
                faults.required(&format!("{path}.name"), "");
            }
        } else {
            faults.named(&format!("{path}.name"), name, names::dns_label(name));
            if !named.insert(name) {
                faults.duplicate(&format!("{path}.name"), &port["name"]);
            }
        }
        faults.port(&format!("{path}.port"), &port["port"]);
        faults.supported(&format!("{path}.protocol"), &port["protocol"], &["SCTP", "TCP", "UDP"]);
        faults.port_or_name(&format!("{path}.targetPort"), &port["targetPort"]);
        faults.may_be_named(&format!("{path}.appProtocol"), &port["appProtocol"], names::label_key);
        let key = (text(port, "protocol"), port["port"].as_i64());
        if !numbered.insert(key) {
            faults.duplicate(&path, &json!({"port": port["port"], "protocol": port["protocol"]}));
        }
        let on_node = port["nodePort"].as_i64().unwrap_or(0);
        if on_node != 0 {
            if kind == "ClusterIP" {
                faults.forbidden(&format!("{path}.nodePort"), format!("may not be used when `type` is '{kind}'"));
            }
            faults.port(&format!("{path}.nodePort"), &port["nodePort"]);
            let key = (text(port, "protocol"), on_node);
            if !on_nodes.insert(key) {
                faults.duplicate(&format!("{path}.nodePort"), &port["nodePort"]);
            }
        }
    }
}

fn affinity(faults: &mut Faults, spec: &Value) {
    faults.supported("spec.sessionAffinity", &spec["sessionAffinity"], &["ClientIP", "None"]);
    let config = &spec["sessionAffinityConfig"];
    if spec["sessionAffinity"] == "ClientIP" {
        let seconds = &config["clientIP"]["timeoutSeconds"];
        if !(1..=AFFINITY_SECONDS_MAX).contains(&seconds.as_i64().unwrap_or(0)) {
            let detail = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
            faults.invalid("spec.sessionAffinityConfig.clientIP.timeoutSeconds", seconds, detail);
        }
    } else if !config.is_null() {
        let detail = "must not be set when session affinity is None";
        faults.forbidden("spec.sessionAffinityConfig", detail);
    }
}

fn addresses(faults: &mut Faults, spec: &Value) {
    for (path, address) in list("spec.clusterIPs", &spec["clusterIPs"]) {
        if address == "None" && path.ends_with("[0]") {
            if values::list(&spec["clusterIPs"]).len() > 1 {
                faults.invalid("spec.clusterIPs", &spec["clusterIPs"], "'None' must be the first and only value");
            }
        } else {
            faults.address(&path, address);
        }
    }
    if values::list(&spec["clusterIPs"]).first().unwrap_or(&Value::Null) != &spec["clusterIP"]
        && !(is_empty(&spec["clusterIP"]) && is_empty(&spec["clusterIPs"]))
    {
        faults.invalid("spec.clusterIPs[0]", &spec["clusterIPs"], "first value must match `clusterIP`");
    }
    if values::list(&spec["clusterIPs"]).len() > 2 {
        faults.invalid("spec.clusterIPs", &spec["clusterIPs"], "may only hold up to 2 values");
    }
    for (path, address) in list("spec.externalIPs", &spec["externalIPs"]) {
        faults.common_address(&path, address);
    }
    let mut seen = HashSet::new();
    for (path, family) in list("spec.ipFamilies", &spec["ipFamilies"]) {
        faults.one_of(&path, family, &["IPv4", "IPv6"]);
        if !seen.insert(family) {
            faults.duplicate(&path, family);
        }
    }
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    faults.one_of("spec.ipFamilyPolicy", &spec["ipFamilyPolicy"], &policies);
}

fn traffic(faults: &mut Faults, spec: &Value, kind: &str) {
    let only_balanced = "may only be used when `type` is 'LoadBalancer'";
    for (path, range) in list("spec.loadBalancerSourceRanges", &spec["loadBalancerSourceRanges"]) {
        faults.cidr(&path, range);
    }
    if kind != "LoadBalancer" {
        for key in ["loadBalancerSourceRanges", "loadBalancerClass", "allocateLoadBalancerNodePorts"] {
            if !is_empty(&spec[key]) {
                faults.forbidden(&format!("spec.{key}"), only_balanced);
            }
        }
    }
    faults.may_be_named("spec.loadBalancerClass", &spec["loadBalancerClass"], names::label_key);
    let outside = is_exposed(spec);
    if !is_empty(&spec["externalTrafficPolicy"]) && !outside {
        let detail = "may only be set for externally-accessible services";
        faults.invalid("spec.externalTrafficPolicy", &spec["externalTrafficPolicy"], detail);
    } else if outside {
        faults.supported("spec.externalTrafficPolicy", &spec["externalTrafficPolicy"], &["Cluster", "Local"]);
    }
    if spec["healthCheckNodePort"].as_i64().unwrap_or(0) != 0 {
        faults.port("spec.healthCheckNodePort", &spec["healthCheckNodePort"]);
    }
    if spec["healthCheckNodePort"].as_i64().unwrap_or(0) != 0 && !has_health_port(spec) {
        let detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        faults.invalid("spec.healthCheckNodePort", &spec["healthCheckNodePort"], detail);
    }
    if has_address(spec) {
        faults.supported("spec.internalTrafficPolicy", &spec["internalTrafficPolicy"], &["Cluster", "Local"]);
    }
    let near = ["PreferClose", "PreferSameNode", "PreferSameZone"];
    faults.one_of("spec.trafficDistribution", &spec["trafficDistribution"], &near);
}

fn validate_update(faults: &mut Faults, old: &Value, new: &Value) {
    validate(faults, new);
    let (before, after) = (&old["spec"], &new["spec"]);
    // A change of the type may add or remove the address; otherwise it cannot change.
    if has_address(before) && has_address(after) && !is_empty(&before["clusterIP"]) {
        addresses_kept(faults, before, after);
    }
    if has_health_port(before) && has_health_port(after) && !before["healthCheckNodePort"].is_null() {
        let field = "healthCheckNodePort";
        faults.immutable("spec.healthCheckNodePort", &before[field], &after[field]);
    }
    if before["type"] == "LoadBalancer" && after["type"] == "LoadBalancer" {
        let class = "loadBalancerClass";
        if before[class] != after[class] {
            faults.invalid("spec.loadBalancerClass", &after[class], "may not change once set");
        }
    }
}

/// Refuses other addresses and families than a Service has. The second of each may be added and released, and a headless
/// Service may change its families.
fn addresses_kept(faults: &mut Faults, before: &Value, after: &Value) {
    const KEPT: &str = "may not change once set";
    let (was_headless, is_headless) = (before["clusterIP"] == "None", after["clusterIP"] == "None");
    let changed = |field: &str| {
        let pairs = values::list(&before[field]).iter().zip(values::list(&after[field]));
        pairs.enumerate().filter(|(_, (old, new))| old != new).map(|(index, _)| index).collect::<Vec<_>>()
    };
    if before["clusterIP"] != after["clusterIP"] && is_empty(&before["clusterIPs"]) {
        faults.invalid("spec.clusterIPs[0]", &after["clusterIPs"], KEPT);
    }
    for index in changed("clusterIPs") {
        faults.invalid(&format!("spec.clusterIPs[{index}]"), &after["clusterIPs"], KEPT);
    }
    if !was_headless && !is_headless && !changed("ipFamilies").is_empty() {
        faults.invalid("spec.ipFamilies[0]", &after["ipFamilies"], KEPT);
    }
}

fn cluster_ip(service: &Value) -> &str {
    let first = values::list(&service["spec"]["clusterIPs"]).first();
    values::text_or(first.unwrap_or(&service["spec"]["clusterIP"]), "<none>")
}

fn external_ip(service: &Value) -> String {
    let spec = &service["spec"];
    let external: Vec<&str> = values::list(&spec["externalIPs"]).iter().map(values::text).collect();
    let external = external.join(",");
    let or = |text: String, none: &str| if text.is_empty() { none.to_owned() } else { text };
    match text(spec, "type") {
        "ClusterIP" | "NodePort" => or(external, "<none>"),
        "LoadBalancer" => {
            let mut balanced: Vec<&str> = values::list(&service["status"]["loadBalancer"]["ingress"])
                .iter()
                .map(|ingress| values::text_or(&ingress["ip"], values::text(&ingress["hostname"])))
                .filter(|address| !address.is_empty())
                .collect();
            balanced.sort_unstable();
            balanced.dedup();
            let parts = [balanced.join(","), external];
            or(parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(","), "<pending>")
        }
        "ExternalName" => text(spec, "externalName").to_owned(),
        _ => "<unknown>".into(),
    }
}

fn ports(service: &Value) -> String {
    let ports: Vec<String> = values::list(&service["spec"]["ports"])
        .iter()
        .map(|port| match port["nodePort"].as_i64().unwrap_or(0) {
            0 => format!("{}/{}", port["port"], text(port, "protocol")),
            on_node => format!("{}:{on_node}/{}", port["port"], text(port, "protocol")),
        })
        .collect();
    if ports.is_empty() { "<none>".into() } else { ports.join(",") }
}
