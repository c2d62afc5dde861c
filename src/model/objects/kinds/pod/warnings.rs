//! Warnings about accepted pods and pod templates: deprecated fields, and settings without the effect that they
//! suggest.
//!
//! Follows `pkg/api/pod/warnings.go` and `pkg/api/node/util.go`.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::columns;
use crate::quantity::Quantity;
use crate::validation::{list, names, text};
use crate::values::list as elements;

/// Deprecated labels of nodes.
const OLD_LABELS: [(&str, &str); 8] = [
    ("app.kubernetes.io/created-by", "deprecated since v1.19"),
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/instance-type", "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    ("failure-domain.beta.kubernetes.io/zone", "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
    ("scheduler.alpha.kubernetes.io/preferAvoidPods", "deprecated since v1.22; use Taints and Tolerations instead"),
];

const OLD_ANNOTATIONS: [(&str, &str); 4] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("seccomp.security.alpha.kubernetes.io/pod", "non-functional in v1.27+; use the \"seccompProfile\" field instead"),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
];

/// Deprecated volume sources.
const OLD_VOLUMES: [(&str, &str); 9] = [
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
];

/// The warning about a label of nodes, if it is deprecated.
pub(in crate::kinds) fn old_label(key: &str) -> Option<&'static str> {
    OLD_LABELS.iter().find(|(label, _)| *label == key).map(|(_, why)| *why)
}

/// Warns about a name that is used in host names and is no DNS label.
pub(in crate::kinds) fn host_name(warnings: &mut Vec<String>, object: &Value, whose: &str) {
    let wrong = names::dns_label(text(&object["metadata"], "name"));
    if !wrong.is_empty() {
        warnings.push(format!(
            "metadata.name: this is used in {whose}, which can result in surprising behavior; a DNS label is \
             recommended: [{}]",
            wrong.join(" ")
        ));
    }
}

/// Adds the warnings about a pod, or about the template at `path`.
pub(in crate::kinds) fn pod(warnings: &mut Vec<String>, path: &str, pod: &Value) {
    let at = |rest: &str| if path.is_empty() { rest.to_owned() } else { format!("{path}.{rest}") };
    let (spec, annotations) = (&pod["spec"], &pod["metadata"]["annotations"]);
    super::unsupported::warn(warnings, &at("spec"), spec);
    super::app_armor::warn(warnings, &at("metadata.annotations"), pod);
    nodes(warnings, &at("spec"), spec);
    for (key, why) in OLD_ANNOTATIONS {
        let is_said_again = key.starts_with("seccomp") && !spec["securityContext"]["seccompProfile"].is_null();
        if !annotations[key].is_null() && !is_said_again {
            warnings.push(format!("{}[{key}]: {why}", at("metadata.annotations")));
        }
    }
    for (path, volume) in list(&at("spec.volumes"), &spec["volumes"]) {
        for (kind, why) in OLD_VOLUMES.iter().filter(|(kind, _)| !volume[*kind].is_null()) {
            warnings.push(format!("{path}.{kind}: {why}"));
        }
        let claim = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
        self::claim(warnings, &format!("{path}.ephemeral.volumeClaimTemplate.spec"), claim);
    }
    for (field, key, word) in [("hostAliases", "ip", "ip"), ("imagePullSecrets", "name", "name")] {
        let mut seen = HashSet::new();
        for (path, item) in list(&at(&format!("spec.{field}")), &spec[field]) {
            let given = text(item, key);
            if !seen.insert(given) {
                warnings.push(format!("{path}.{key}: duplicate {word} {given:?}"));
            }
            if field == "imagePullSecrets" && given.is_empty() {
                warnings.push(format!("{path}.name: invalid empty name \"\""));
            }
        }
    }
    bytes(warnings, &at("spec.overhead"), &spec["overhead"]);
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for (path, container) in self::list(&at(&format!("spec.{list}")), &spec[list]) {
            for side in ["limits", "requests"] {
                bytes(warnings, &format!("{path}.resources.{side}"), &container["resources"][side]);
            }
            hidden(warnings, &path, container);
        }
    }
    ports(warnings, &at("spec"), spec);
    if spec["terminationGracePeriodSeconds"].as_i64().is_some_and(|seconds| seconds < 0) {
        let path = at("spec.terminationGracePeriodSeconds");
        warnings.push(format!("{path}: must be >= 0; negative values are invalid and will be treated as 1"));
    }
}

/// Adds the warnings about node selectors, affinity and topology spread.
fn nodes(warnings: &mut Vec<String>, path: &str, spec: &Value) {
    const NEEDED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    const NO_POD: &str = "a null labelSelector results in matching no pod";
    for key in spec["nodeSelector"].as_object().into_iter().flat_map(serde_json::Map::keys) {
        warnings.extend(old_label(key).map(|why| format!("{path}.nodeSelector[{key}]: {why}")));
    }
    let affinity = &spec["affinity"]["nodeAffinity"];
    let at = format!("{path}.affinity.nodeAffinity");
    for (path, term) in list(&format_args!("{at}.{NEEDED}.nodeSelectorTerms"), &affinity[NEEDED]["nodeSelectorTerms"]) {
        node_term(warnings, &path, term);
    }
    for (path, term) in list(&format_args!("{at}.{PREFERRED}"), &affinity[PREFERRED]) {
        node_term(warnings, &format!("{path}.preference"), &term["preference"]);
    }
    for (path, constraint) in
        list(&format_args!("{path}.topologySpreadConstraints"), &spec["topologySpreadConstraints"])
    {
        let key = text(constraint, "topologyKey");
        warnings.extend(old_label(key).map(|why| format!("{path}.topologyKey: {key} is {why}")));
        if constraint["labelSelector"].is_null() {
            warnings.push(format!("{path}.labelSelector: {NO_POD}"));
        }
    }
    for side in ["podAffinity", "podAntiAffinity"] {
        let (at, affinity) = (format!("{path}.affinity.{side}"), &spec["affinity"][side]);
        for (path, term) in list(&format_args!("{at}.{NEEDED}"), &affinity[NEEDED]) {
            if term["labelSelector"].is_null() {
                warnings.push(format!("{path}.labelSelector: {NO_POD}"));
            }
        }
        for (path, term) in list(&format_args!("{at}.{PREFERRED}"), &affinity[PREFERRED]) {
            if term["podAffinityTerm"]["labelSelector"].is_null() {
                warnings.push(format!("{path}.podAffinityTerm.labelSelector: {NO_POD}"));
            }
        }
    }
}

/// Adds the warnings about a term of a node selector.
pub(in crate::kinds) fn node_term(warnings: &mut Vec<String>, path: &str, term: &Value) {
    for (path, expression) in list(&format_args!("{path}.matchExpressions"), &term["matchExpressions"]) {
        let key = text(expression, "key");
        warnings.extend(old_label(key).map(|why| format!("{path}.key: {key} is {why}")));
    }
}

/// With how many earlier ports of the same number and protocol a port is compared: all pairs would be too many.
const PORTS_COMPARED_MAX: usize = 16;

/// Warns about ports that duplicate or overlap others.
fn ports(warnings: &mut Vec<String>, path: &str, spec: &Value) {
    let lists =
        ["initContainers", "containers", "ephemeralContainers"].map(|key| (format!("{path}.{key}"), &spec[key]));
    let containers = lists.iter().flat_map(|(path, containers)| list(path, containers));
    let all: Vec<(String, &Value)> =
        containers.flat_map(|(path, container)| list(&format!("{path}.ports"), &container["ports"])).collect();
    let mut by_number: HashMap<(&Value, &str), Vec<(&String, &Value)>> = HashMap::new();
    let mut by_name: HashMap<&str, &String> = HashMap::new();
    for (path, port) in &all {
        let earlier = by_number.entry((&port["containerPort"], text(port, "protocol"))).or_default();
        for (other_path, other) in earlier.iter().take(PORTS_COMPARED_MAX) {
            let of = |port: &Value| port["hostPort"].as_i64().unwrap_or(0);
            let is_anywhere = |port: &Value| text(port, "hostIP").is_empty();
            let how = if text(port, "hostIP") == text(other, "hostIP") && of(port) == of(other) {
                "duplicate"
            } else if of(port) == 0 || of(other) == 0 {
                "overlapping"
            } else if of(port) == of(other) && is_anywhere(port) != is_anywhere(other) {
                "dangerously ambiguous"
            } else {
                continue;
            };
            warnings.push(format!("{path}: {how} port definition with {other_path}"));
        }
        earlier.push((path, *port));
        let name = text(port, "name");
        let first = *by_name.entry(name).or_insert(path);
        if !name.is_empty() && first != path {
            warnings.push(format!(
                "{path}: duplicate port name {name:?} with {first}, services and probes that select ports by name will use \
                 {first}"
            ));
        }
    }
}

/// Warns about fractions of bytes.
fn bytes(warnings: &mut Vec<String>, path: &str, amounts: &Value) {
    for name in ["memory", "ephemeral-storage"] {
        fraction(warnings, &format!("{path}[{name}]"), &amounts[name]);
    }
}

fn fraction(warnings: &mut Vec<String>, path: &str, amount: &Value) {
    if Quantity::from_value(amount).is_ok_and(|quantity| !quantity.is_whole()) {
        let shown = columns::plain(amount);
        warnings.push(format!("{path}: fractional byte value {shown:?} is invalid, must be an integer"));
    }
}

/// Adds the warnings about the spec of a claim.
pub(in crate::kinds) fn claim(warnings: &mut Vec<String>, path: &str, spec: &Value) {
    for side in ["requests", "limits"] {
        fraction(warnings, &format!("{path}.resources.{side}[storage]"), &spec["resources"][side]["storage"]);
    }
}

/// Warns about an environment variable that is set twice, unless the second value refers to the first.
fn hidden(warnings: &mut Vec<String>, path: &str, container: &Value) {
    let mut seen = HashSet::new();
    for (at, variable) in elements(&container["env"]).iter().enumerate() {
        let (name, value) = (text(variable, "name"), text(variable, "value"));
        let before = format!("$({name})");
        let is_built_on = variable["valueFrom"].is_null() && value != before && value.contains(&before);
        if !seen.insert(name) && !is_built_on {
            let words = format!("hides previous definition of {name:?}, which may be dropped when using apply");
            warnings.push(format!("{path}.env[{at}]: {words}"));
        }
    }
}
