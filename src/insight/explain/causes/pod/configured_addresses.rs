//! Finds out which servers a container is configured to connect to, so that `barque why` can check the way to them even
//! if the log names none. An address can be written in three places, its [`Origin`]:
//!
//! - the command: `until nc -z db 5432; do sleep 1; done`;
//! - a variable: `DATABASE_URL=postgres://db:5432/shop`;
//! - a file of a mounted ConfigMap: `proxy_pass http://api:8080;`.
//!
//! The file has three parts: collecting the addresses from the spec, collecting them from files, and telling the user
//! where a wrong address is written and how to replace it. The module `addresses` does the parsing of text.
//!
//! `Examined` is the container that is being explained, with its pod. The functions that take a plain `Container` also
//! work for other pods. `view` is the cluster as far as the user who asks may read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMapVolumeSource, Container, PodSpec, Service, VolumeMount};
use objects::Key;
use serde::Deserialize;
use serde_json::json;
use views::View;

use super::addresses::{self, Address};
use super::examined::Examined;
use super::{command, variables};
use crate::causes::references;
use crate::inspector::Inspector;

/// The most addresses in a command and variables together, and the most in files.
const ADDRESSES_MAX: usize = 16;
/// The most ConfigMaps of a container that are read, and the most files of each.
const FILES_MAX: usize = 4;
/// A larger file is skipped: it is more likely data or code than configuration.
const FILE_BYTES_MAX: usize = 16 << 10;
/// Larger ConfigMaps are not decoded.
const CONFIG_MAP_BYTES_MAX: usize = 128 << 10;
/// The shell expression with which scripts read their pod's namespace.
const READ_NAMESPACE: &str = "$(cat /var/run/secrets/kubernetes.io/serviceaccount/namespace)";

/// Where an address is written.
#[derive(PartialEq, Eq)]
pub(crate) enum Origin {
    Command,
    /// The variable with this name.
    Variable(String),
    /// A ConfigMap, and the key in it.
    File(Key, String),
}

// Part 1: the lists of addresses, and the addresses in the spec.

/// Returns the distinct addresses in a container's command and variables. Mounted files are not searched.
pub(crate) fn addresses_of(view: &Inspector<'_>, namespace: &str, container: &Container) -> Vec<Address> {
    distinct(in_command_and_variables(view, namespace, container))
}

/// Returns the addresses in a container's command and variables, with their origins and with repeats. If `pod` is
/// given, the addresses in the container's mounted files follow.
pub(crate) fn configured(
    view: &Inspector<'_>,
    namespace: &str,
    pod: Option<&PodSpec>,
    container: &Container,
) -> Vec<(Address, Origin)> {
    let mut all = in_command_and_variables(view, namespace, container);
    if let Some(pod) = pod {
        all.extend(in_files(view, namespace, pod, container));
    }
    all
}

/// [`configured`] for the examined container, including its files.
pub(super) fn with_origins(container: &Examined<'_, '_>) -> Vec<(Address, Origin)> {
    configured(container.view, container.namespace(), Some(container.pod), container.spec)
}

/// [`with_origins`] without the origins and the repeats.
pub(super) fn all(container: &Examined<'_, '_>) -> Vec<Address> {
    distinct(with_origins(container))
}

/// Drops the origins, and removes repeated addresses. An address is a repeat if an earlier one has the same host, and
/// the later one has the same port or none: after `db:5432`, both `db:5432` and `db` are dropped.
pub(super) fn distinct(all: Vec<(Address, Origin)>) -> Vec<Address> {
    let mut kept: Vec<Address> = Vec::new();
    for (address, _) in all {
        let is_repeated = kept
            .iter()
            .any(|earlier| earlier.host == address.host && (address.port.is_none() || address.port == earlier.port));
        if !is_repeated {
            kept.push(address);
        }
    }
    kept
}

/// Returns the addresses in a container's command and variables. Values from Secrets are left out.
fn in_command_and_variables(view: &Inspector<'_>, namespace: &str, container: &Container) -> Vec<(Address, Origin)> {
    let values = variables::public_values(view, namespace, container);
    let script = expanded_command(view, namespace, container, &values);

    let mut all = Vec::new();
    // The command gets only half of the limit, so that there is room for the variables.
    for address in addresses::in_script(&script).into_iter().take(ADDRESSES_MAX / 2) {
        all.push((address, Origin::Command));
    }
    for (name, address) in addresses::in_variables(&values) {
        all.push((address, Origin::Variable(name.to_owned())));
    }
    all.truncate(ADDRESSES_MAX);
    all
}

/// Returns the container's command line as it would read at run time: `nc $DB_HOST 5432` becomes `nc db 5432`. `values`
/// has the container's variables.
fn expanded_command(
    view: &Inspector<'_>,
    namespace: &str,
    container: &Container,
    values: &BTreeMap<String, String>,
) -> String {
    let with_namespace = command::script(container).replace(READ_NAMESPACE, namespace);
    let with_variables = variables::expand(&with_namespace, values);
    // The variables that Kubernetes adds for Services come last, since the container's own variables override them.
    let link_values = ServiceLink::first_in(&with_variables, namespace).and_then(|link| link.values(view));
    variables::expand(&with_variables, &link_values.unwrap_or_default())
}

/// A script's use of a *service link*: a variable such as `MY_DB_SERVICE_HOST`, which Kubernetes sets to the cluster IP
/// of the Service `my-db`.
pub(super) struct ServiceLink<'t> {
    /// The variable's name without `_SERVICE_HOST`, such as `MY_DB`.
    pub prefix: &'t str,
    pub service: Key,
}

impl<'t> ServiceLink<'t> {
    /// Finds the first such variable in the script of a pod of `namespace`.
    pub fn first_in(script: &'t str, namespace: &str) -> Option<Self> {
        let words = script.split(|letter| !variables::is_name_character(letter));
        let prefix = words.filter_map(|word| word.strip_suffix("_SERVICE_HOST")).find(|prefix| !prefix.is_empty())?;
        // Every pod gets the variables of the API's Service, which is in the namespace `default`.
        let namespace = if prefix == "KUBERNETES" { "default" } else { namespace };
        Some(Self { prefix, service: Key::new("services", namespace, &prefix.to_lowercase().replace('_', "-")) })
    }

    /// Returns the values of the Service's variables for its host and its port, by name.
    fn values(&self, view: &Inspector<'_>) -> Option<BTreeMap<String, String>> {
        if !view.may_read(&self.service) {
            return None;
        }
        let service = view.lookup(&self.service).found()?.typed::<Service>().ok()?;
        let spec = service.spec.as_ref()?;
        let address = spec.cluster_ip.clone().filter(|address| address != "None")?;
        let port = spec.ports.as_ref()?.first()?.port.to_string();
        let prefix = self.prefix;
        Some(BTreeMap::from([(format!("{prefix}_SERVICE_HOST"), address), (format!("{prefix}_SERVICE_PORT"), port)]))
    }
}

// Part 2: the addresses in mounted files.

/// The addresses in the files of a ConfigMap, by key.
///
/// Searching the files is costly, and many pods mount the same ConfigMap. So the search is written as the decoding of
/// the ConfigMap into a [`View`], whose result `stored.typed()` caches with the object.
#[derive(Deserialize)]
#[serde(from = "ConfigMapData")]
struct AddressesByKey(BTreeMap<String, Vec<Address>>);

impl View for AddressesByKey {}

#[derive(Deserialize)]
struct ConfigMapData {
    data: Option<BTreeMap<String, String>>,
}

impl From<ConfigMapData> for AddressesByKey {
    fn from(config_map: ConfigMapData) -> Self {
        let mut by_key = BTreeMap::new();
        for (key, text) in config_map.data.unwrap_or_default() {
            if text.len() > FILE_BYTES_MAX {
                continue;
            }
            let extension = key.rsplit('.').next();
            let mut found = match extension {
                // These files are content. A URL in them is not one that the program connects to.
                Some("html" | "css" | "md" | "sql") => continue,
                Some("sh") => addresses::in_script(&text),
                _ => addresses::in_file(&text),
            };
            found.truncate(ADDRESSES_MAX);
            if !found.is_empty() {
                by_key.insert(key, found);
            }
        }
        Self(by_key)
    }
}

/// Returns the addresses in the files of the ConfigMaps that a container mounts.
fn in_files(view: &Inspector<'_>, namespace: &str, pod: &PodSpec, container: &Container) -> Vec<(Address, Origin)> {
    let readable_config_maps = container.volume_mounts.iter().flatten().filter_map(|mount| {
        let volume = pod.volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
        let source = volume.config_map.as_ref()?;
        let config_map = Key::new("configmaps", namespace, &source.name);
        view.may_read(&config_map).then_some((mount, source, config_map))
    });
    let mut all = Vec::new();
    for (mount, source, config_map) in readable_config_maps.take(FILES_MAX) {
        let Some(by_key) = addresses_by_key(view, &config_map) else { continue };
        let mounted_files = by_key.0.iter().filter(|(key, _)| is_mounted(mount, source, key));
        for (key, file_addresses) in mounted_files.take(FILES_MAX) {
            for address in file_addresses {
                all.push((address.clone(), Origin::File(config_map.clone(), key.clone())));
            }
        }
    }
    all.truncate(ADDRESSES_MAX);
    all
}

fn addresses_by_key(view: &Inspector<'_>, config_map: &Key) -> Option<Arc<AddressesByKey>> {
    let stored = view.lookup(config_map).found()?;
    if stored.object.size() > CONFIG_MAP_BYTES_MAX {
        return None;
    }
    stored.typed().ok()
}

/// Whether the container gets this key of a ConfigMap as a file. The volume's `items` and the mount's `subPath` can
/// each leave it out.
fn is_mounted(mount: &VolumeMount, source: &ConfigMapVolumeSource, key: &str) -> bool {
    let path = match source.items.as_deref() {
        None | Some([]) => Some(key),
        Some(items) => items.iter().find(|item| item.key == key).map(|item| item.path.as_str()),
    };
    path.is_some_and(|path| path.starts_with(mount.sub_path.as_deref().unwrap_or_default()))
}

// Part 3: where an address is written, and how to replace it.

/// Returns a sentence such as "The address db is set in the variable DB_HOST."; `None` if the host is not configured.
pub(super) fn evidence(container: &Examined<'_, '_>, host: &str) -> Option<String> {
    let with_host = with_origins(container).into_iter().filter(|(address, _)| address.host == host);
    // An address in the command may come from a variable that the command expands, so any other origin is preferred.
    // (`false` sorts before `true`.)
    let origin = with_host.map(|(_, origin)| origin).min_by_key(|origin| *origin == Origin::Command);
    let place = match origin {
        Some(Origin::Command) => "its command".to_owned(),
        Some(Origin::Variable(name)) => variable_title(container, &name),
        Some(Origin::File(config_map, key)) => format!("key {key:?} of {}", container.view.name(&config_map)),
        None if container.pod.host_aliases.iter().flatten().any(|alias| alias.ip == host) => {
            "its hostAliases".to_owned()
        }
        None => return None,
    };
    Some(format!("The address {host} is set in {place}."))
}

/// Names a variable in a sentence, with its ConfigMap if it has one.
pub(super) fn variable_title(container: &Examined<'_, '_>, name: &str) -> String {
    match config_map_of(container, name) {
        Some(config_map) => format!("the variable {name} (from {})", container.view.name(&config_map)),
        None => format!("the variable {name}"),
    }
}

/// Returns the ConfigMap from which a variable gets its value. `env` overrides `envFrom`, and within each the last
/// entry wins.
pub(super) fn config_map_of(container: &Examined<'_, '_>, name: &str) -> Option<Key> {
    if let Some(variable) = container.spec.env.iter().flatten().rfind(|variable| variable.name == name) {
        let reference = variable.value_from.as_ref()?.config_map_key_ref.as_ref()?;
        return Some(container.key("configmaps", &reference.name));
    }
    let last_first = container.spec.env_from.iter().flatten().rev().filter_map(|from| from.config_map_ref.as_ref());
    let mut config_maps = last_first.map(|reference| container.key("configmaps", &reference.name));
    config_maps.find(|key| references::data(container.view, key).is_some_and(|data| data.contains_key(name)))
}

/// Returns a `kubectl patch` command that replaces the address `old` by `new`, if exactly one variable in `env` has it.
pub(super) fn replace_command(container: &Examined<'_, '_>, old: &str, new: &str) -> Option<String> {
    let mut corrected = Vec::new();
    for variable in container.spec.env.iter().flatten() {
        if let Some(value) = variable.value.as_ref().and_then(|value| with_address_replaced(value, old, new)) {
            corrected.push(json!({"name": variable.name, "value": value}));
        }
    }
    if corrected.len() == 1 { container.patch_command(json!({"env": corrected})) } else { None }
}

/// Replaces the address at the start of a value, or after its scheme: with `db` for `old`, it changes `db:5432` and
/// `postgres://db/shop`, but not `db2:5432`.
fn with_address_replaced(value: &str, old: &str, new: &str) -> Option<String> {
    // A URL such as `postgres://user:password@db` is left alone, since the printed command would reveal the password.
    if value.contains('@') {
        return None;
    }
    let address_start = value.find("://").map_or(0, |index| index + "://".len());
    let (scheme, address) = value.split_at(address_start);
    let rest = address.strip_prefix(old)?;
    let is_whole_address = rest.is_empty() || rest.starts_with([':', '/']);
    is_whole_address.then(|| format!("{scheme}{new}{rest}"))
}
