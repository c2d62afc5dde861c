//! References of a pod to Secrets and ConfigMaps.

use std::fmt;

use serde_json::Value;

/// The containers of a pod, in which lists they are, and what messages call one of each.
const CONTAINERS: [(&str, &str); 3] =
    [("initContainers", "init container"), ("containers", "container"), ("ephemeralContainers", "ephemeral container")];

/// An object that a pod names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Reference<'a> {
    /// `secrets` or `configmaps`.
    pub resource: &'static str,
    /// Its name.
    pub name: &'a str,
    /// The place in the pod.
    pub place: Place<'a>,
}

/// A place where a pod names another object; displayed in upstream's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Place<'a> {
    /// Among those with which images are pulled, at this position.
    Pull(usize),
    /// In a volume.
    Volume,
    /// In the environment of a container.
    Environment {
        /// What kind of container, as `init container`.
        of: &'static str,
        /// Its name.
        container: &'a str,
        /// The variable; `None` where all entries of the object become variables.
        variable: Option<&'a str>,
    },
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pull(index) => write!(out, "imagePullSecrets[{index}]"),
            Self::Volume => out.write_str("volume"),
            Self::Environment { of, container, variable: Some(name) } => {
                write!(out, "{of} {container} with envVar {name}")
            }
            Self::Environment { of, container, variable: None } => write!(out, "{of} {container} with envFrom"),
        }
    }
}

/// All references in the spec of a pod, in the order of its lists.
pub fn of_pod(spec: &Value) -> impl Iterator<Item = Reference<'_>> {
    let pulled = list(&spec["imagePullSecrets"]).enumerate();
    let pulled = pulled.filter_map(|(index, one)| reference("secrets", &one["name"], Place::Pull(index)));
    pulled.chain(list(&spec["volumes"]).flat_map(of_volume)).chain(
        CONTAINERS
            .iter()
            .flat_map(move |(key, of)| list(&spec[*key]).flat_map(move |container| of_container(of, container))),
    )
}

fn of_volume(volume: &Value) -> impl Iterator<Item = Reference<'_>> {
    let own = [
        ("secrets", &volume["secret"]["secretName"]),
        ("configmaps", &volume["configMap"]["name"]),
        ("secrets", &volume["csi"]["nodePublishSecretRef"]["name"]),
    ];
    let projected = list(&volume["projected"]["sources"])
        .flat_map(|source| [("secrets", &source["secret"]["name"]), ("configmaps", &source["configMap"]["name"])]);
    own.into_iter().chain(projected).filter_map(|(resource, name)| reference(resource, name, Place::Volume))
}

fn of_container<'a>(of: &'static str, container: &'a Value) -> impl Iterator<Item = Reference<'a>> {
    let name = container["name"].as_str().unwrap_or("");
    let place = move |variable| Place::Environment { of, container: name, variable };
    let whole = list(&container["envFrom"]).flat_map(move |source| {
        [("secrets", &source["secretRef"]), ("configmaps", &source["configMapRef"])]
            .map(|(to, by)| (to, by, place(None)))
    });
    let single = list(&container["env"]).flat_map(move |variable| {
        let (from, place) = (&variable["valueFrom"], place(variable["name"].as_str()));
        [("secrets", &from["secretKeyRef"]), ("configmaps", &from["configMapKeyRef"])].map(|(to, by)| (to, by, place))
    });
    whole.chain(single).filter_map(|(resource, by, place)| reference(resource, &by["name"], place))
}

fn reference<'a>(resource: &'static str, name: &'a Value, place: Place<'a>) -> Option<Reference<'a>> {
    name.as_str().map(|name| Reference { resource, name, place })
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_and_config_map_references_are_found_in_volumes_env_and_pull_secrets() {
        let spec = json!({
            "serviceAccountName": "robot",
            "imagePullSecrets": [{"name": "pull"}],
            "volumes": [
                {"secret": {"secretName": "mounted"}}, {"configMap": {"name": "mounted-map"}}, {"emptyDir": {}},
                {"projected": {"sources": [{"secret": {"name": "joined"}}, {"configMap": {"name": "joined-map"}}]}},
            ],
            "initContainers": [{"name": "i", "envFrom": [
                {"secretRef": {"name": "all"}}, {"configMapRef": {"name": "all-map"}},
            ]}],
            "containers": [{"name": "c", "env": [
                {"name": "A", "valueFrom": {"secretKeyRef": {"name": "key", "key": "k"}}},
                {"name": "B", "valueFrom": {"configMapKeyRef": {"name": "key-map", "key": "k"}}},
                {"name": "C", "value": "secret"},
            ]}],
            "ephemeralContainers": [{"name": "e", "envFrom": [{"secretRef": {"name": "debug"}}]}],
        });
        let shown: Vec<String> =
            of_pod(&spec).map(|found| format!("{} {}: {}", found.resource, found.name, found.place)).collect();
        assert_eq!(
            shown,
            [
                "secrets pull: imagePullSecrets[0]",
                "secrets mounted: volume",
                "configmaps mounted-map: volume",
                "secrets joined: volume",
                "configmaps joined-map: volume",
                "secrets all: init container i with envFrom",
                "configmaps all-map: init container i with envFrom",
                "secrets key: container c with envVar A",
                "configmaps key-map: container c with envVar B",
                "secrets debug: ephemeral container e with envFrom",
            ]
        );
        assert_eq!(of_pod(&Value::Null).count(), 0);
    }
}
