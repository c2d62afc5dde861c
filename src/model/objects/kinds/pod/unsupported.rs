//! Warnings about fields of a pod that the API accepts and Barque does not implement.
//!
//! `kinds/tests/pod_fields.rs` checks that every other field is implemented or refused.

use std::fmt::Write;

use serde_json::Value;

use crate::fields::{self, Label, Type};
use crate::values::list;

/// The prefix of the names of a pod's messages.
const CORE: &str = "k8s.io.api.core.v1.";

const NO_EFFECT: &str = "not supported by Barque, and has no effect";
const NO_START: &str = "not supported by Barque: the pod will not start";
const NO_VOLUME: &str = "this volume type is not supported by Barque: the pod will not start; use a CSI driver";

/// Volume types that agents cannot mount. Upstream's warnings (`warnings.rs`) cover the removed ones.
const VOLUMES: [&str; 11] = [
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cinder",
    "fc",
    "flexVolume",
    "gcePersistentDisk",
    "image",
    "iscsi",
    "portworxVolume",
    "vsphereVolume",
];

/// Adds the warnings about the pod spec at `path`.
pub(super) fn warn(warnings: &mut Vec<String>, path: &str, spec: &Value) {
    Walk { warnings, spec, path: path.to_owned() }.object("k8s.io.api.core.v1.PodSpec", spec);
}

/// Adds the warnings about the ephemeral containers that an update adds to a pod.
pub(super) fn warn_added(warnings: &mut Vec<String>, old: &Value, new: &Value) {
    let (known, spec) = (list(&old["spec"]["ephemeralContainers"]).len(), &new["spec"]);
    for (index, container) in list(&spec["ephemeralContainers"]).iter().enumerate().skip(known) {
        let path = format!("spec.ephemeralContainers[{index}]");
        Walk { warnings, spec, path }.object(&format!("{CORE}EphemeralContainer"), container);
    }
}

/// A traversal of a pod spec along the field table.
struct Walk<'a> {
    warnings: &'a mut Vec<String>,
    spec: &'a Value,
    /// The path of the current value.
    path: String,
}

impl Walk<'_> {
    fn object(&mut self, name: &str, object: &Value) {
        let (Some(short), Some(message)) = (name.strip_prefix(CORE), fields::message(name)) else { return };
        for (key, value) in object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            let parent = self.path.len();
            self.path.push('.');
            self.path.push_str(key);
            if let Some(reason) = self.reason(short, key, object) {
                self.warnings.push(format!("{}: {reason}", self.path));
            } else if let Some(field) = message.field(key)
                && let Type::Message(inner) = field.ty
            {
                match field.label {
                    Label::Repeated => self.items(inner, value),
                    _ => self.object(inner, value),
                }
            }
            self.path.truncate(parent);
        }
    }

    fn items(&mut self, name: &str, items: &Value) {
        let parent = self.path.len();
        for (index, item) in list(items).iter().enumerate() {
            // Writing to a string cannot fail.
            let _ = write!(self.path, "[{index}]");
            self.object(name, item);
            self.path.truncate(parent);
        }
    }

    /// The warning about the field `key` of `object`, which is a `message`.
    fn reason(&self, message: &str, key: &str, object: &Value) -> Option<&'static str> {
        let value = &object[key];
        let is_set = match value {
            Value::Array(items) => !items.is_empty(),
            Value::Object(map) => !map.is_empty(),
            other => *other != "",
        };
        let (applies, reason) = match (message, key) {
            ("Volume", _) => (VOLUMES.contains(&key), NO_VOLUME),
            ("PodSpec", "hostUsers") => (*value == false, NO_START),
            ("PodSecurityContext", "supplementalGroupsPolicy") => (*value == "Strict", NO_START),
            ("SecurityContext", "procMount") => (*value == "Unmasked", NO_START),
            ("VolumeMount", "recursiveReadOnly") => (*value == "Enabled", NO_START),
            ("PodSpec", "resourceClaims" | "schedulingGroup" | "evictionResponders")
            | ("PodSecurityContext" | "SecurityContext", "seLinuxOptions" | "seLinuxChangePolicy" | "windowsOptions")
            | ("Container", "restartPolicyRules")
            | ("ResourceRequirements", "claims")
            | ("VolumeMount", "bindMountOptions")
            | ("VolumeProjection", "clusterTrustBundle" | "podCertificate")
            | ("LifecycleHandler", "tcpSocket")
            | ("PersistentVolumeClaimSpec", "volumeAttributesClassName") => (is_set, NO_EFFECT),
            // `Always` makes an init container a sidecar.
            ("Container", "restartPolicy") => {
                let is_init = self.path.rsplit('.').nth(1).is_some_and(|list| list.starts_with("initContainers["));
                let of_pod = &self.spec["restartPolicy"];
                let is_applied_to_init = value == "Always" || (value == "OnFailure" && of_pod == "Always");
                (value != of_pod && !(is_init && is_applied_to_init), NO_EFFECT)
            }
            ("HTTPGetAction", "protocol") => (is_set && *value != "HTTP1", "not supported by Barque: HTTP/1.1 is used"),
            ("GRPCAction", "mode") => (*value == "TLS", "not supported by Barque: the probe does not use TLS"),
            ("PodSpec", "resources") => (
                value["limits"].is_object() && long_running(object) > 1,
                "Barque applies the pod's limits to each container, not to their sum",
            ),
            ("EmptyDirVolumeSource", "medium") => (is_set && *value != "Memory", NO_EFFECT),
            _ => return None,
        };
        applies.then_some(reason)
    }
}

/// The number of a pod's containers and sidecars.
fn long_running(spec: &Value) -> usize {
    let sidecars = list(&spec["initContainers"]).iter().filter(|container| container["restartPolicy"] == "Always");
    list(&spec["containers"]).len() + sidecars.count()
}
