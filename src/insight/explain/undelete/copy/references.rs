//! Finds what in an object still points to the original namespace.
//!
//! A description names a variable, a field or a key, and never has its value, which may be a secret.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use crate::undelete::backed_up::{BackedUp, elements};

/// Fields through which nothing is written to the original, whatever they name.
const HARMLESS: [&str; 6] = ["labels", "selector", "image", "imagePullSecrets", "status", "managedFields"];
/// Sources of volumes that are the same storage in every namespace.
const SHARED_STORAGE: [&str; 7] = ["hostPath", "nfs", "csi", "iscsi", "cephfs", "rbd", "fc"];

/// The names and addresses by which the original is reached.
#[derive(Clone, Default)]
pub(super) struct Original<'a> {
    /// The namespace.
    pub name: &'a str,
    /// Whether the copy is in another cluster, and so shares neither names, internal addresses nor nodes with it.
    is_in_other_cluster: bool,
    services: BTreeSet<&'a str>,
    /// The IP addresses of Services and pods.
    addresses: BTreeSet<&'a str>,
    /// The hosts of Ingresses and routes.
    hosts: BTreeSet<&'a str>,
    /// By the resource and name of a ConfigMap or Secret: the keys that point to the original, with what each has.
    settings: BTreeMap<(&'a str, &'a str), BTreeMap<&'a str, &'static str>>,
}

impl<'a> Original<'a> {
    /// `all` are the objects of the backup, with the Namespace.
    pub fn new(all: &'a [BackedUp]) -> Self {
        Self::read(all, false)
    }

    /// The original as another cluster reaches it.
    pub fn in_other_cluster(all: &'a [BackedUp]) -> Self {
        Self::read(all, true)
    }

    fn read(all: &'a [BackedUp], is_in_other_cluster: bool) -> Self {
        let strings = |list: &'a Value| elements(list).filter_map(Value::as_str);
        let fields = |list: &'a Value, field: &'static str| elements(list).filter_map(move |one| one[field].as_str());
        let mut original = Self { is_in_other_cluster, ..Self::default() };
        for one in all {
            let spec = &one.object["spec"];
            let status = &one.object["status"];
            match one.resource.as_str() {
                "namespaces" => original.name = one.name(),
                "services" => {
                    original.services.insert(one.name());
                    if !is_in_other_cluster {
                        original.addresses.extend(strings(&spec["clusterIPs"]));
                    }
                    original.addresses.extend(strings(&spec["externalIPs"]));
                    original.addresses.extend(fields(&status["loadBalancer"]["ingress"], "ip"));
                }
                "pods" if spec["hostNetwork"] != true && !is_in_other_cluster => {
                    original.addresses.extend(fields(&status["podIPs"], "ip"));
                }
                "ingresses.networking.k8s.io" => original.hosts.extend(fields(&spec["rules"], "host")),
                route if route.ends_with(".gateway.networking.k8s.io") => {
                    original.hosts.extend(strings(&spec["hostnames"]));
                }
                _ => {}
            }
        }
        original.addresses.remove("None");
        original.hosts.retain(|host| host.contains('.'));
        original.add_settings(all);
        original
    }

    /// Takes note of the ConfigMaps and Secrets among `objects` that point to the original.
    pub fn add_settings(&mut self, objects: &'a [BackedUp]) {
        for one in objects {
            let keys = self.pointing_keys(one);
            if !keys.is_empty() {
                self.settings.entry((one.resource.as_str(), one.name())).or_default().extend(keys);
            }
        }
    }

    /// The keys of a ConfigMap or Secret whose values point to the original.
    fn pointing_keys(&self, one: &'a BackedUp) -> BTreeMap<&'a str, &'static str> {
        // A token is issued again, and a release is rewritten.
        let is_replaced = one.text("/type") == "kubernetes.io/service-account-token" || one.is_helm_release();
        let mut keys = BTreeMap::new();
        if is_replaced || !["configmaps", "secrets"].contains(&one.resource.as_str()) {
            return keys;
        }
        for (key, value) in one.object["data"].as_object().into_iter().flatten() {
            let mut text = value.as_str().unwrap_or_default().to_owned();
            if one.resource == "secrets" {
                text = String::from_utf8_lossy(&STANDARD.decode(&text).unwrap_or_default()).into_owned();
            }
            if let Some(what) = self.mention(key, &text) {
                keys.insert(key.as_str(), what);
            }
        }
        // Only the manifest of a Secret has this field.
        for (key, value) in one.object["stringData"].as_object().into_iter().flatten() {
            if let Some(what) = self.mention(key, value.as_str().unwrap_or_default()) {
                keys.insert(key.as_str(), what);
            }
        }
        keys
    }

    /// The descriptions of the keys of a ConfigMap or Secret that point to the original.
    pub fn in_settings(&self, one: &BackedUp) -> Vec<String> {
        let keys = self.keys_of(&one.resource, one.name());
        keys.into_iter().map(|(key, what)| format!("key {key} has {what}")).collect()
    }

    fn keys_of(&self, resource: &str, name: &str) -> Vec<(&'a str, &'static str)> {
        let found = self.settings.iter().filter(|(key, _)| key.0 == resource && key.1 == name);
        found.flat_map(|(_, keys)| keys).map(|(key, what)| (*key, *what)).collect()
    }

    /// The descriptions of all that points to the original in an object, also through ConfigMaps and Secrets.
    pub fn in_object(&self, object: &Value) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for (key, field) in object.as_object().into_iter().flatten().filter(|(key, _)| *key != "metadata") {
            self.search(key, field, &mut found);
        }
        found
    }

    /// Searches the value of the field `key`.
    fn search(&self, key: &str, value: &Value, found: &mut BTreeSet<String>) {
        if HARMLESS.contains(&key) {
            return;
        }
        found.extend(self.used_setting(key, value));
        match value {
            Value::String(text) => found.extend(self.mention(key, text).map(|what| format!("field {key} has {what}"))),
            Value::Array(all) => {
                // An option and its value are separate arguments.
                let words: Vec<&str> = all.iter().filter_map(Value::as_str).collect();
                found.extend(self.mention(key, &words.join(" ")).map(|what| format!("field {key} has {what}")));
                all.iter().for_each(|one| self.search(key, one, found));
            }
            // Controllers ignore the namespace of a template.
            Value::Object(_) if key == "metadata" => self.search("annotations", &value["annotations"], found),
            Value::Object(_) if value["name"].is_string() && value["value"].is_string() => {
                let [name, text] = ["name", "value"].map(|field| value[field].as_str().unwrap_or_default());
                found.extend(self.mention(name, text).map(|what| format!("variable {name} has {what}")));
            }
            Value::Object(fields) => {
                found.extend(shared_with_node(fields, !self.is_in_other_cluster));
                fields.iter().for_each(|(key, field)| self.search(key, field, found));
            }
            _ => {}
        }
    }

    /// Describes a field such as `secretName` or `configMapKeyRef`, if what it selects points to the original.
    fn used_setting(&self, field: &str, value: &Value) -> Option<String> {
        let field = field.to_ascii_lowercase();
        let (resource, kind) = if field.contains("configmap") {
            ("configmaps", "ConfigMap")
        } else if field.contains("secret") {
            ("secrets", "Secret")
        } else {
            return None;
        };
        let name = value.as_str().or(value["name"].as_str())?;
        let selected = value["key"].as_str();
        let mut keys = self.keys_of(resource, name).into_iter();
        let (key, what) = keys.find(|(key, _)| selected.is_none_or(|selected| selected == *key))?;
        Some(format!("key {key} of {kind} {name} has {what}"))
    }

    /// The part of the original that a text names. `key` is the name of its variable or field.
    fn mention(&self, key: &str, text: &str) -> Option<&'static str> {
        // The hyphen in the shell's `${NAME:-default}` is no part of the default.
        let text = text.to_ascii_lowercase().replace(":-", " ");
        let key = key.to_ascii_lowercase();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-._".contains(letter));
        let mut previous = key.as_str();
        for word in words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()) {
            let names_namespace = word == self.name && (introduces_namespace(previous) || introduces_namespace(&key));
            if self.is_dns_name(word) && !self.is_in_other_cluster {
                return Some("a DNS name of the original");
            } else if self.addresses.contains(word) {
                return Some("an IP address of the original");
            } else if self.hosts.contains(word) {
                return Some("a public host name of the original");
            } else if names_namespace && !self.is_in_other_cluster {
                return Some("the original's namespace");
            }
            previous = word;
        }
        let mut ipv6 = text.split(|letter: char| !letter.is_ascii_hexdigit() && letter != ':');
        ipv6.any(|word| self.addresses.contains(word)).then_some("an IP address of the original")
    }

    /// Whether a word is like `db.shop`, `db-0.db.shop.svc` or `shop.svc.cluster.local`.
    fn is_dns_name(&self, word: &str) -> bool {
        let labels: Vec<&str> = word.split('.').collect();
        let is_full = labels.windows(2).any(|pair| pair[0] == self.name && ["svc", "pod"].contains(&pair[1]));
        let is_short =
            matches!(labels[..], [.., service, last] if last == self.name && self.services.contains(service));
        is_full || is_short
    }
}

/// Whether the name of a namespace follows a word, which is in lower case.
fn introduces_namespace(word: &str) -> bool {
    word.trim_end_matches('s').ends_with("namespace")
        || ["-n", "matchnames", "kubernetes.io/metadata.name"].contains(&word)
}

/// The storage and the ports of nodes that a pod's spec, or a port in it, would share with the original's pods.
fn shared_with_node(fields: &Map<String, Value>, has_same_nodes: bool) -> Vec<String> {
    let field = |name: &str| fields.get(name).unwrap_or(&Value::Null);
    let mut shared = Vec::new();
    if has_same_nodes && field("hostNetwork").as_bool() == Some(true) {
        shared.push("hostNetwork takes the original's ports on a node".to_owned());
    }
    if has_same_nodes && let Some(port) = field("hostPort").as_i64().filter(|port| *port > 0) {
        shared.push(format!("hostPort {port} takes the original's port on a node"));
    }
    for volume in elements(field("volumes")) {
        let Some(source) = SHARED_STORAGE.iter().find(|source| volume[**source].is_object()) else { continue };
        if *source == "hostPath" && !has_same_nodes {
            continue;
        }
        let containers = elements(field("containers")).chain(elements(field("initContainers")));
        let mut mounts = containers.flat_map(|container| elements(&container["volumeMounts"]));
        // An operator adds the containers to the volumes of a custom resource.
        let is_written = field("containers").is_null()
            || mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true);
        if is_written && volume[*source]["readOnly"] != true {
            let name = volume["name"].as_str().unwrap_or_default();
            shared.push(format!("the {source} volume {name} is the original's storage"));
        }
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_of_a_shell_variable_is_found() {
        let original =
            Original { name: "shop", services: ["db"].into(), addresses: ["10.96.0.5"].into(), ..Original::default() };
        for text in ["${PGHOST:-db.shop}", "${HOST:-10.96.0.5}", "${NAMESPACE:-shop}", "kubectl -n shop"] {
            assert!(original.mention("command", text).is_some(), "{text}");
        }
        assert_eq!(original.mention("command", "${DATABASE:-shop} other-db.shop"), None);
    }
}
