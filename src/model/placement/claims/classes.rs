//! Storage classes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::StorageClass;

use crate::claims::{DRIVER, LOCAL_PATH_CLASS, REPLICATED_CLASS};

/// The provisioner of classes whose volumes are made by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// The parameter of a class of local volumes that takes no room before it is used.
const RESERVE: &str = "reserve";

/// The annotations that make a class the default one.
const DEFAULT_MARKS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// The class that exists without an object.
static LOCAL_PATH: LazyLock<Class> = LazyLock::new(|| Class {
    name: LOCAL_PATH_CLASS.to_owned(),
    provisioner: DRIVER.to_owned(),
    waits_for_pod: true,
    reclaim_policy: "Delete".to_owned(),
    parameters: [(RESERVE.to_owned(), "false".to_owned())].into(),
    ..Class::default()
});

/// A class, as claims see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Class {
    /// Its name.
    pub name: String,
    /// Who makes its volumes.
    pub provisioner: String,
    /// Whether a claim waits until a pod uses it.
    pub waits_for_pod: bool,
    /// What happens to a volume when its claim is deleted.
    pub reclaim_policy: String,
    /// Options with which its volumes are mounted.
    pub mount_options: Vec<String>,
    /// Parameters for the provisioner.
    pub parameters: BTreeMap<String, String>,
    /// Its `allowedTopologies`: terms of node labels, each with its allowed values.
    pub topologies: Vec<Vec<(String, Vec<String>)>>,
}

impl Class {
    /// Reads a class.
    pub fn of(class: &StorageClass) -> Self {
        let provisioner = class.provisioner.clone();
        let topologies = class.allowed_topologies.iter().flatten().map(|term| {
            term.match_label_expressions.iter().flatten().map(|one| (one.key.clone(), one.values.clone())).collect()
        });
        Self {
            name: class.metadata.name.clone().unwrap_or_default(),
            // A local volume is on the node of its pod, so there is nothing to decide before.
            waits_for_pod: class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
                || provisioner == DRIVER,
            provisioner,
            reclaim_policy: class.reclaim_policy.clone().unwrap_or_else(|| "Delete".to_owned()),
            mount_options: class.mount_options.clone().unwrap_or_default(),
            parameters: class.parameters.clone().unwrap_or_default(),
            topologies: topologies.collect(),
        }
    }

    /// Whether a volume may be provisioned for a node.
    pub fn allows(&self, node: &Node) -> bool {
        let matches = |(key, values): &(String, Vec<String>)| {
            node.metadata.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|value| values.contains(value))
        };
        self.topologies.is_empty() || self.topologies.iter().any(|term| !term.is_empty() && term.iter().all(matches))
    }

    /// Whether its volumes are local ones, made by the agents.
    pub fn is_local(&self) -> bool {
        self.provisioner == DRIVER
    }

    /// Whether another program makes its volumes.
    pub fn is_external(&self) -> bool {
        !self.is_local() && self.provisioner != NO_PROVISIONER
    }

    /// The file system of the class's local volumes.
    pub fn file_system(&self) -> &str {
        let named = self.parameters.get("csi.storage.k8s.io/fstype").or_else(|| self.parameters.get("fsType"));
        named.map_or("ext4", String::as_str)
    }

    /// Whether a local volume takes its room from the beginning.
    pub fn reserves(&self) -> bool {
        self.parameters.get(RESERVE).is_none_or(|value| value != "false") || self.has_replicas()
    }

    /// Whether a new volume gets two copies. `requested` is its claim's annotation [`REPLICAS`](crate::claims::REPLICAS).
    pub fn replicates(&self, requested: Option<&str>) -> bool {
        self.is_local() && requested != Some("1") && (self.has_replicas() || requested == Some("2") && self.reserves())
    }

    fn has_replicas(&self) -> bool {
        self.parameters.get("replicas").is_some_and(|count| count != "1")
    }
}

/// All classes of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Classes {
    by_name: BTreeMap<String, Class>,
    default: Option<String>,
}

impl Classes {
    /// Reads the classes. The newest of those that are marked as default is the default one.
    pub fn of<'a>(classes: impl IntoIterator<Item = &'a StorageClass>) -> Self {
        let mut by_name = BTreeMap::from([(LOCAL_PATH.name.clone(), LOCAL_PATH.clone())]);
        let mut newest = None;
        for class in classes {
            let one = Class::of(class);
            let annotations = class.metadata.annotations.iter().flatten();
            let is_default =
                annotations.clone().any(|(key, value)| DEFAULT_MARKS.contains(&key.as_str()) && value == "true");
            let created = class.metadata.creation_timestamp.as_ref().map(|time| time.0);
            // Of equally old ones the first by name counts.
            if is_default && newest.as_ref().is_none_or(|(known, _)| created > *known) {
                newest = Some((created, one.name.clone()));
            }
            by_name.insert(one.name.clone(), one);
        }
        Self { by_name, default: newest.map(|(_, name)| name) }
    }

    /// The class of this name.
    pub fn get(&self, name: &str) -> Option<&Class> {
        self.by_name.get(name)
    }

    /// The class of the new volume of a restored claim: its own if that is local, else the built-in `local-path`.
    pub fn for_restore(&self, name: Option<&str>) -> &Class {
        name.and_then(|name| self.get(name)).filter(|class| class.is_local()).unwrap_or(&LOCAL_PATH)
    }

    /// The name of the default class.
    pub fn default_name(&self) -> Option<&str> {
        self.default.as_deref()
    }

    /// What to say of a class that does not exist.
    pub fn missing(&self, name: &str) -> String {
        let remedy = match &self.default {
            _ if name == REPLICATED_CLASS => "it is created once a node has DRBD and any upgrade is finished: run \
                                              `barque doctor` on the nodes"
                .to_owned(),
            Some(default) => format!("the default is {default:?}"),
            None => format!("there is no default class, but {LOCAL_PATH_CLASS:?}"),
        };
        format!("storageclass.storage.k8s.io {name:?} not found; {remedy}")
    }
}
