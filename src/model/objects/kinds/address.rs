//! ServiceCIDRs and IPAddresses.
//!
//! Follows `pkg/apis/networking/validation/validation.go` and
//! `pkg/registry/networking/{servicecidr,ipaddress}/strategy.go`.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::declaration::Declaration;
use super::tolerated;
use crate::columns::{AGE, Column, NAME};
use crate::validation::{Faults, cidr, is_empty, list, text};
use crate::values;

pub(super) static SERVICE_CIDR: Declaration = Declaration {
    status: true,
    validate: Some(ranges),
    validate_update: Some(|faults, old, new| {
        ranges(faults, new);
        ranges_kept(faults, &old["spec"]["cidrs"], &new["spec"]["cidrs"]);
    }),
    tolerated: Some(tolerated::network::service_cidr),
    columns: &[
        NAME,
        Column::text("CIDRs", "The ranges.").made(|object, _| {
            let all: Vec<&str> = values::list(&object["spec"]["cidrs"]).iter().map(values::text).collect();
            json!(all.join(","))
        }),
        AGE,
    ],
    ..Declaration::cluster("networking.k8s.io", "v1", "ServiceCIDR", "servicecidrs")
};

pub(super) static IP_ADDRESS: Declaration = Declaration {
    short_names: &["ip"],
    validate_name: canonical,
    validate: Some(parent),
    immutable: &["spec.parentRef"],
    tolerated: Some(tolerated::network::ip_address),
    columns: &[NAME, Column::text("ParentRef", "Who holds the address.").made(|object, _| json!(holder(object)))],
    ..Declaration::cluster("networking.k8s.io", "v1", "IPAddress", "ipaddresses")
};

/// The name of an IPAddress is the address, in its canonical form.
fn canonical(name: &str) -> Vec<String> {
    match name.parse::<IpAddr>() {
        Ok(address) if address.to_string() == name => Vec::new(),
        Ok(_) => vec!["must be in canonical form".into()],
        Err(_) => vec!["must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".into()],
    }
}

fn ranges(faults: &mut Faults, value: &Value) {
    let all = values::list(&value["spec"]["cidrs"]);
    match all.len() {
        0 => faults.required("spec.cidrs", "at least one CIDR required"),
        1 | 2 => {}
        _ => faults.invalid("spec.cidrs", &value["spec"]["cidrs"], "may only hold up to 2 values"),
    }
    let mut families = Vec::new();
    for (path, range) in list("spec.cidrs", &value["spec"]["cidrs"]) {
        faults.cidr(&path, range);
        families.extend(range.as_str().and_then(cidr).map(|(address, _)| address.is_ipv4()));
    }
    if families.len() == 2 && families[0] == families[1] {
        let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        faults.invalid("spec.cidrs", &value["spec"]["cidrs"], detail);
    }
}

/// Ranges stay; one of the other IP family may be added to a single one.
fn ranges_kept(faults: &mut Faults, before: &Value, after: &Value) {
    let (was, is) = (values::list(before), values::list(after));
    if was.len() == is.len() || was.len() == 1 && is.len() == 2 {
        for (index, (old, new)) in was.iter().zip(is).enumerate() {
            faults.immutable(&format!("spec.cidrs[{index}]"), old, new);
        }
    } else {
        faults.immutable("spec.cidrs", before, after);
    }
}

fn parent(faults: &mut Faults, value: &Value) {
    let parent = &value["spec"]["parentRef"];
    if is_empty(parent) {
        faults.required("spec.parentRef", "");
        return;
    }
    for key in ["resource", "name"] {
        faults.needs(&format!("spec.parentRef.{key}"), &parent[key]);
    }
}

fn holder(object: &Value) -> String {
    let parent = &object["spec"]["parentRef"];
    let group = text(parent, "group");
    let dot = if group.is_empty() { "" } else { "." };
    let mut steps = vec![format!("{}{dot}{group}", text(parent, "resource"))];
    steps.extend(Some(text(parent, "namespace")).filter(|namespace| !namespace.is_empty()).map(str::to_owned));
    steps.push(text(parent, "name").to_owned());
    steps.join("/")
}
