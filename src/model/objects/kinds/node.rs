//! Nodes.
//!
//! Follows `pkg/apis/core/validation/validation.go` and `pkg/registry/core/node/strategy.go`.

use std::collections::{BTreeSet, HashSet};

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::declaration::{Declaration, Subresource};
use super::pod::affinity::EFFECTS;
use super::tolerated;
use crate::columns::{AGE, Column, NAME, since};
use crate::quantity::Quantity;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, object, text_or};

pub(super) static NODE: Declaration = Declaration {
    short_names: &["no"],
    status: true,
    subresources: &[Subresource::proxy("NodeProxyOptions")],
    selectable_fields: &["spec.unschedulable"],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    validate_update: Some(validate_update),
    warn: Some(|warnings, _, node| {
        for (field, words) in [
            ("configSource", "the feature is removed"),
            ("externalID", "this field is deprecated, and is unused by Kubernetes"),
        ] {
            if !is_empty(&node["spec"][field]) {
                warnings.push(format!("spec.{field}: {words}"));
            }
        }
    }),
    // A new node keeps its status: an agent registers itself in one write.
    prepare_create: Some(|_| {}),
    tolerated: Some(tolerated::cluster::node),
    columns: COLUMNS,
    cells: Some(cells),
    ..Declaration::cluster("", "v1", "Node", "nodes")
};

fn set_defaults(map: &mut Map<String, Value>) {
    // As upstream, `podCIDR` wins if the two fields disagree: older clients know only that one.
    if let Some(spec) = object(map.get_mut("spec"))
        && let Some(range) = spec.get("podCIDR").filter(|range| !is_empty(range)).cloned()
        && spec.get("podCIDRs").is_none_or(|ranges| ranges[0] != range)
    {
        spec.insert("podCIDRs".into(), json!([range]));
    }
    if let Some(status) = object(map.get_mut("status"))
        && !status.contains_key("allocatable")
        && let Some(capacity) = status.get("capacity").cloned()
    {
        status.insert("allocatable".into(), capacity);
    }
}

fn validate(faults: &mut Faults, value: &Value) {
    taints(faults, &value["spec"]["taints"]);
    for list_name in ["capacity", "allocatable"] {
        for (name, amount) in value["status"][list_name].as_object().into_iter().flatten() {
            let path = format!("status.{list_name}[{name}]");
            if Quantity::from_value(amount).is_ok_and(|quantity| quantity.sign() < 0) {
                faults.invalid(&path, amount, "must be greater than or equal to 0");
            }
        }
    }
}

fn validate_update(faults: &mut Faults, old: &Value, new: &Value) {
    validate(faults, new);
    faults.unique("status.addresses", &new["status"]["addresses"], |address| address);
    let provider = &old["spec"]["providerID"];
    if !provider.is_null() && provider != "" && *provider != new["spec"]["providerID"] {
        faults.forbidden("spec.providerID", "node updates may not change providerID except from \"\" to valid");
    }
    // The leader adds a range of IPv6 addresses once the cluster has some; the registry refuses that to others.
    let (cidrs, now) = (values::list(&old["spec"]["podCIDRs"]), values::list(&new["spec"]["podCIDRs"]));
    let is_extended = cidrs.len() == 1 && now.len() == 2 && cidrs.first() == now.first();
    if !cidrs.is_empty() && cidrs != now && !is_extended {
        faults.forbidden("spec.podCIDRs", "node updates may not change podCIDR except from \"\" to valid");
    }
}

fn taints(faults: &mut Faults, taints: &Value) {
    let mut seen = HashSet::new();
    for (path, taint) in list("spec.taints", taints) {
        let (key, effect) = (text(taint, "key"), text(taint, "effect"));
        faults.named(&format!("{path}.key"), key, names::label_key(key));
        let value = text(taint, "value");
        faults.named(&format!("{path}.value"), value, names::label_value(value));
        if effect.is_empty() {
            faults.required(&format!("{path}.effect"), "");
        } else {
            faults.one_of(&format!("{path}.effect"), &taint["effect"], &EFFECTS);
        }
        if !seen.insert((key, effect)) {
            faults.duplicate(&path, taint);
        }
    }
}

const COLUMNS: &[Column] = &[
    NAME,
    Column::text("Status", "The status of the node"),
    Column::text("Roles", "The roles of the node"),
    AGE,
    Column::text("Version", "Version of the agent on the node."),
    Column::wide("Internal-IP", "Address of the node inside of the cluster."),
    Column::wide("External-IP", "Address of the node from outside."),
    Column::wide("OS-Image", "Operating system of the node."),
    Column::wide("Kernel-Version", "Kernel of the node."),
    Column::wide("Container-Runtime", "Container runtime of the node, with its version."),
];

/// Prefix of labels that name a role in their key.
const ROLE_PREFIX: &str = "node-role.kubernetes.io/";

/// The label that names a role in its value.
const ROLE: &str = "kubernetes.io/role";

fn cells(node: &Value, now: Timestamp) -> Vec<Value> {
    let info = &node["status"]["nodeInfo"];
    vec![
        json!(values::text(&node["metadata"]["name"])),
        json!(status(node)),
        json!(roles(node)),
        json!(since(&node["metadata"]["creationTimestamp"], now)),
        json!(values::text(&info["kubeletVersion"])),
        json!(address(node, "InternalIP")),
        json!(address(node, "ExternalIP")),
        json!(text_or(&info["osImage"], "<unknown>")),
        json!(text_or(&info["kernelVersion"], "<unknown>")),
        json!(text_or(&info["containerRuntimeVersion"], "<unknown>")),
    ]
}

fn status(node: &Value) -> String {
    let ready = values::list(&node["status"]["conditions"]).iter().rfind(|condition| condition["type"] == "Ready");
    let mut words = vec![match ready {
        Some(condition) if condition["status"] == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }];
    if node["spec"]["unschedulable"] == true {
        words.push("SchedulingDisabled");
    }
    words.join(",")
}

fn roles(node: &Value) -> String {
    let labels = node["metadata"]["labels"].as_object();
    let roles: BTreeSet<&str> = labels
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| match key.strip_prefix(ROLE_PREFIX) {
            Some(role) => Some(role),
            None => (key == ROLE).then(|| values::text(value)),
        })
        .filter(|role| !role.is_empty())
        .collect();
    if roles.is_empty() { "<none>".into() } else { roles.into_iter().collect::<Vec<_>>().join(",") }
}

fn address<'a>(node: &'a Value, kind: &str) -> &'a str {
    let found = values::list(&node["status"]["addresses"]).iter().find(|address| address["type"] == kind);
    found.map_or("<none>", |address| values::text(&address["address"]))
}
