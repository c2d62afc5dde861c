//! NetworkPolicies.
//!
//! Follows `pkg/apis/networking/v1/defaults.go`, `pkg/apis/networking/validation/validation.go` and
//! `pkg/registry/networking/networkpolicy/strategy.go`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::label_selector;
use crate::columns::{AGE, Column, NAME};
use crate::validation::{Faults, cidr, is_empty, list, masked};
use crate::values::{self, ensure_struct, objects, set_default};

pub(super) static NETWORK_POLICY: Declaration = Declaration {
    short_names: &["netpol"],
    generation: true,
    set_defaults: Some(set_defaults),
    validate: Some(|faults, policy| validate(faults, policy, &BTreeSet::new())),
    // Rules may move within a policy, so a CIDR that an earlier release accepted stays valid at any position.
    validate_update: Some(|faults, old, new| validate(faults, new, &cidrs(old).collect())),
    validate_without_spec: Some(|_, _, _| {}),
    warn: Some(|warnings, _, policy| warn(warnings, policy)),
    columns: &[
        NAME,
        Column::text("Pod-Selector", "Which pods the policy is about.").made(|object, _| {
            let selector = label_selector::text(&object["spec"]["podSelector"]);
            json!(if selector.is_empty() { "<none>".into() } else { selector })
        }),
        AGE,
    ],
    ..Declaration::plain("networking.k8s.io", "v1", "NetworkPolicy", "networkpolicies")
};

/// The fields of both directions: the rules, and the peers in a rule.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

/// Limits of one policy, which upstream does not have. Every node with a selected pod loads it into its kernel.
const RULES_MAX: usize = 1_000;
const PEERS_MAX: usize = 10_000;
const PORTS_MAX: usize = 1_000;
/// Most warnings about CIDRs in one response.
const WARNINGS_MAX: usize = 20;

fn set_defaults(map: &mut Map<String, Value>) {
    let Some(spec) = ensure_struct(map, "spec") else { return };
    if is_empty(spec.get("policyTypes").unwrap_or(&Value::Null)) {
        // A policy is about ingress, and about egress if it has egress rules.
        let out = !is_empty(spec.get("egress").unwrap_or(&Value::Null));
        spec.insert("policyTypes".into(), if out { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) });
    }
    for (direction, _) in DIRECTIONS {
        for rule in objects(spec.get_mut(direction)) {
            objects(rule.get_mut("ports")).for_each(|port| set_default(port, "protocol", "TCP"));
        }
    }
}

/// Each rule of a policy with its peers.
fn rules(policy: &Value) -> impl Iterator<Item = (&Value, &[Value])> {
    DIRECTIONS.into_iter().flat_map(move |(direction, peers)| {
        values::list(&policy["spec"][direction]).iter().map(move |rule| (rule, values::list(&rule[peers])))
    })
}

/// Every `cidr` and `except` of a policy.
fn cidrs(policy: &Value) -> impl Iterator<Item = &str> {
    let blocks = rules(policy).flat_map(|(_, peers)| peers).map(|peer| &peer["ipBlock"]);
    blocks.flat_map(|block| values::list(&block["except"]).iter().chain([&block["cidr"]])).filter_map(Value::as_str)
}

fn validate_size(faults: &mut Faults, policy: &Value) {
    let (mut rule_count, mut peer_count, mut port_count) = (0, 0, 0);
    for (rule, peers) in rules(policy) {
        rule_count += 1;
        peer_count += peers.iter().map(|peer| 1 + values::list(&peer["ipBlock"]["except"]).len()).sum::<usize>();
        port_count += values::list(&rule["ports"]).len();
    }
    for (count, limit, what, remedy) in [
        (rule_count, RULES_MAX, "rules", "merge rules that have the same ports or peers"),
        (peer_count, PEERS_MAX, "peers and `except` ranges", "use wider CIDRs or a label that the peers share"),
        (port_count, PORTS_MAX, "ports", "use ranges with `endPort`"),
    ] {
        if count > limit {
            let detail = format!("has {count} {what}, but the limit is {limit}: {remedy}, or split the policy");
            faults.forbidden("spec", detail);
        }
    }
}

/// `accepted` has the CIDRs of the policy that this one replaces.
fn validate(faults: &mut Faults, value: &Value, accepted: &BTreeSet<&str>) {
    validate_size(faults, value);
    let spec = &value["spec"];
    label_selector::validate(faults, "spec.podSelector", &spec["podSelector"]);
    for (direction, peers) in DIRECTIONS {
        for (path, rule) in list(&format!("spec.{direction}"), &spec[direction]) {
            for (path, port) in list(&format!("{path}.ports"), &rule["ports"]) {
                self::port(faults, &path, port);
            }
            for (path, peer) in list(&format!("{path}.{peers}"), &rule[peers]) {
                self::peer(faults, &path, peer, accepted);
            }
        }
    }
    if spec["policyTypes"].as_array().is_some_and(|kinds| kinds.len() > 2) {
        faults.invalid("spec.policyTypes", &spec["policyTypes"], "may not specify more than two policyTypes");
        return;
    }
    for (path, kind) in list("spec.policyTypes", &spec["policyTypes"]) {
        faults.one_of(&path, kind, &["Ingress", "Egress"]);
    }
}

fn port(faults: &mut Faults, path: &str, port: &Value) {
    faults.one_of(&format!("{path}.protocol"), &port["protocol"], &["TCP", "UDP", "SCTP"]);
    if !port["port"].is_null() {
        faults.port_or_name(&format!("{path}.port"), &port["port"]);
    }
    let end = &port["endPort"];
    if end.is_null() {
        return;
    }
    let at = format!("{path}.endPort");
    match port["port"].as_i64() {
        Some(first) => {
            if end.as_i64().is_some_and(|end| end < first) {
                faults.invalid(&at, end, "must be greater than or equal to `port`");
            }
            faults.port(&at, end);
        }
        None if port["port"].is_string() => {
            faults.invalid(&at, end, "may not be specified when `port` is non-numeric");
        }
        None => faults.invalid(&at, end, "may not be specified when `port` is not specified"),
    }
}

fn peer(faults: &mut Faults, path: &str, peer: &Value, accepted: &BTreeSet<&str>) {
    let selectors = ["podSelector", "namespaceSelector"];
    for key in selectors {
        label_selector::validate(faults, &format!("{path}.{key}"), &peer[key]);
    }
    let selects = selectors.iter().any(|key| !peer[*key].is_null());
    let block = &peer["ipBlock"];
    if !block.is_null() {
        ip_block(faults, &format!("{path}.ipBlock"), block, accepted);
    }
    match (selects, block.is_null()) {
        (false, true) => faults.required(path, "must specify a peer"),
        (true, false) => faults.forbidden(path, "may not specify both ipBlock and another peer"),
        _ => {}
    }
}

fn ip_block(faults: &mut Faults, path: &str, block: &Value, accepted: &BTreeSet<&str>) {
    let at = format!("{path}.cidr");
    if !faults.needs(&at, &block["cidr"]) {
        return;
    }
    let Some((network, length)) = subnet(faults, &at, &block["cidr"], accepted) else { return };
    for (path, except) in list(&format!("{path}.except"), &block["except"]) {
        if let Some((address, bits)) = subnet(faults, &path, except, accepted)
            && (bits <= length || masked(address, length) != masked(network, length))
        {
            faults.invalid(&path, except, "must be a strict subset of `cidr`");
        }
    }
}

/// Validates a CIDR as upstream's `StrictIPCIDRValidation` does, and returns it if it can be parsed.
fn subnet(faults: &mut Faults, path: &str, value: &Value, accepted: &BTreeSet<&str>) -> Option<(IpAddr, u8)> {
    faults.cidr(path, value);
    let text = value.as_str()?;
    let (address, bits) = cidr(text)?;
    if !accepted.contains(text) {
        faults.unambiguous_cidr(path, value);
    }
    Some((address, bits))
}

/// Upstream's warnings about CIDRs that are valid but not in their standard form.
fn warn(warnings: &mut Vec<String>, policy: &Value) {
    let mut check = |path: &str, value: &Value| {
        if warnings.len() < WARNINGS_MAX {
            warnings.extend(value.as_str().and_then(cidr_warning).map(|warning| format!("{path}: {warning}")));
        }
    };
    for (direction, peers) in DIRECTIONS {
        for (path, rule) in list(&format!("spec.{direction}"), &policy["spec"][direction]) {
            for (path, peer) in list(&format!("{path}.{peers}"), &rule[peers]) {
                check(&format!("{path}.ipBlock.cidr"), &peer["ipBlock"]["cidr"]);
                for (path, except) in list(&format!("{path}.ipBlock.except"), &peer["ipBlock"]["except"]) {
                    check(&path, except);
                }
            }
        }
    }
}

fn cidr_warning(text: &str) -> Option<String> {
    let (address, bits) = cidr(text)?;
    let network = format!("{}/{bits}", masked(address, bits));
    if masked(address, bits) != address {
        let host = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
        return Some(format!("CIDR value {text:?} is ambiguous in this context (should be {network:?} or {host:?}?)"));
    }
    (network != text).then(|| format!("IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({network:?})"))
}
