//! Endpoints and EndpointSlices.
//!
//! Follows `pkg/apis/core/validation/validation.go`, `pkg/apis/discovery/{v1/defaults,validation/validation}.go` and
//! `pkg/registry/discovery/endpointslice/strategy.go`.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::declaration::DefaultValue::Text;
use super::tolerated;
use crate::columns::{self, AGE, Column, NAME};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, objects, set_default};

pub(super) static ENDPOINTS: Declaration = Declaration {
    short_names: &["ep"],
    deprecated: "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice",
    defaults: &[("subsets[].ports[].protocol", Text("TCP"))],
    validate: Some(subsets),
    validate_update: Some(|faults, old, new| {
        // Endpoints that the leader wrote may be invalid, as the addresses of masters that share a machine. Their
        // labels can still be changed.
        if old["subsets"] != new["subsets"] {
            subsets(faults, new);
        }
    }),
    columns: &[
        NAME,
        Column::text("Endpoints", "Addresses and ports that are ready.").made(|object, _| json!(ready(object))),
        AGE,
    ],
    creates_on_update: true,
    ..Declaration::plain("", "v1", "Endpoints", "endpoints")
};

pub(super) static ENDPOINT_SLICE: Declaration = Declaration {
    generation: true,
    set_defaults: Some(set_defaults),
    validate: Some(|faults, value| {
        endpoints(faults, value);
        ports(faults, value);
    }),
    validate_update: Some(|faults, old, new| {
        if old["endpoints"] != new["endpoints"] {
            endpoints(faults, new);
        }
        ports(faults, new);
    }),
    immutable: &["addressType"],
    tolerated: Some(tolerated::network::endpoint_slice),
    columns: &[
        NAME,
        Column::text("AddressType", "Kind of the addresses.").showing("addressType"),
        Column::text("Ports", "Ports of all endpoints.").made(|object, _| json!(slice_ports(object))),
        Column::text("Endpoints", "Addresses of the endpoints.").made(|object, _| json!(slice_addresses(object))),
        AGE,
    ],
    ..Declaration::plain("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices")
};

const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
const PORTS_MAX: usize = 20_000;

fn subsets(faults: &mut Faults, value: &Value) {
    for (path, subset) in list("subsets", &value["subsets"]) {
        if is_empty(&subset["addresses"]) && is_empty(&subset["notReadyAddresses"]) {
            faults.required(&path, "must specify `addresses` or `notReadyAddresses`");
        }
        for key in ["addresses", "notReadyAddresses"] {
            for (path, address) in list(&format!("{path}.{key}"), &subset[key]) {
                faults.common_address(&format!("{path}.ip"), &address["ip"]);
                faults.may_be_named(&format!("{path}.hostname"), &address["hostname"], names::dns_label);
                faults.may_be_named(&format!("{path}.nodeName"), &address["nodeName"], names::dns_subdomain);
            }
        }
        let several = values::list(&subset["ports"]).len() > 1;
        for (path, port) in list(&format!("{path}.ports"), &subset["ports"]) {
            if several {
                faults.needs(&format!("{path}.name"), &port["name"]);
            }
            faults.may_be_named(&format!("{path}.name"), &port["name"], names::dns_label);
            faults.port(&format!("{path}.port"), &port["port"]);
            faults.supported(&format!("{path}.protocol"), &port["protocol"], &["SCTP", "TCP", "UDP"]);
            faults.may_be_named(&format!("{path}.appProtocol"), &port["appProtocol"], names::label_key);
        }
    }
}

fn set_defaults(map: &mut Map<String, Value>) {
    // This version of the API cannot write the field.
    for endpoint in objects(map.get_mut("endpoints")) {
        endpoint.remove("deprecatedTopology");
    }
    for port in objects(map.get_mut("ports")) {
        // An empty name is valid, so only an absent one gets the default.
        if port.get("name").is_none_or(Value::is_null) {
            port.insert("name".into(), json!(""));
        }
        set_default(port, "protocol", "TCP");
    }
}

fn endpoints(faults: &mut Faults, value: &Value) {
    let kind = text(value, "addressType");
    faults.supported("addressType", &value["addressType"], &["FQDN", "IPv4", "IPv6"]);
    if values::list(&value["endpoints"]).len() > ENDPOINTS_MAX {
        faults.too_long("endpoints", ENDPOINTS_MAX);
    }
    for (path, endpoint) in list("endpoints", &value["endpoints"]) {
        let at = |field: &str| format!("{path}.{field}");
        match values::list(&endpoint["addresses"]).len() {
            0 => faults.required(&at("addresses"), "must contain at least 1 address"),
            count if count > ADDRESSES_MAX => faults.too_long(&at("addresses"), ADDRESSES_MAX),
            _ => {}
        }
        for (path, address) in list(&at("addresses"), &endpoint["addresses"]) {
            if kind == "FQDN" {
                faults.needs_name(&path, address, |name| names::dns_subdomain(name.strip_suffix('.').unwrap_or(name)));
                continue;
            }
            faults.common_address(&path, address);
            let parsed = address.as_str().and_then(|text| text.parse::<std::net::IpAddr>().ok());
            if parsed.is_some_and(|ip| ip.is_ipv4() != (kind == "IPv4")) {
                faults.invalid(&path, address, format!("must be an {kind} address"));
            }
        }
        faults.may_be_named(&at("hostname"), &endpoint["hostname"], names::dns_label);
        faults.may_be_named(&at("nodeName"), &endpoint["nodeName"], names::dns_subdomain);
        for (path, hint) in list(&at("hints.forZones"), &endpoint["hints"]["forZones"]) {
            faults.may_be_named(&format!("{path}.name"), &hint["name"], names::label_key);
        }
    }
}

fn ports(faults: &mut Faults, value: &Value) {
    if values::list(&value["ports"]).len() > PORTS_MAX {
        faults.too_long("ports", PORTS_MAX);
    }
    let mut seen = HashSet::new();
    for (path, port) in list("ports", &value["ports"]) {
        faults.may_be_named(&format!("{path}.name"), &port["name"], names::dns_label);
        if !seen.insert(text(port, "name")) {
            faults.duplicate(&format!("{path}.name"), &port["name"]);
        }
        faults.supported(&format!("{path}.protocol"), &port["protocol"], &["SCTP", "TCP", "UDP"]);
        faults.may_be_named(&format!("{path}.appProtocol"), &port["appProtocol"], names::label_key);
    }
}

/// The first ready addresses with their ports. The others are only counted: each address has each port.
fn ready(object: &Value) -> String {
    const SHOWN: usize = 3;
    let (mut shown, mut count) = (Vec::new(), 0);
    for subset in values::list(&object["subsets"]) {
        let (addresses, ports) = (values::list(&subset["addresses"]), values::list(&subset["ports"]));
        count += addresses.len() * ports.len().max(1);
        let addresses = || addresses.iter().take(SHOWN).map(|address| text(address, "ip"));
        if ports.is_empty() {
            shown.extend(addresses().map(str::to_owned));
        }
        for port in ports.iter().take(SHOWN) {
            shown.extend(addresses().map(|ip| match ip.contains(':') {
                true => format!("[{ip}]:{}", port["port"]),
                false => format!("{ip}:{}", port["port"]),
            }));
        }
        shown.truncate(SHOWN);
    }
    let first = columns::first(&shown, SHOWN);
    if count > SHOWN { format!("{first} + {} more...", count - SHOWN) } else { first }
}

fn slice_ports(object: &Value) -> String {
    let ports: Vec<String> = values::list(&object["ports"])
        .iter()
        .map(|port| match (port["port"].as_i64(), values::text(&port["name"])) {
            (Some(number), _) => number.to_string(),
            (None, "") => "*".into(),
            (None, name) => name.into(),
        })
        .collect();
    if ports.is_empty() { "<unset>".into() } else { columns::first(&ports, 3) }
}

fn slice_addresses(object: &Value) -> String {
    let all: Vec<String> = values::list(&object["endpoints"])
        .iter()
        .flat_map(|endpoint| values::list(&endpoint["addresses"]))
        .map(columns::plain)
        .collect();
    if all.is_empty() { "<unset>".into() } else { columns::first(&all, 3) }
}
