//! The API objects that the invariants read, as plain JSON, and the meaning of their fields.

use std::collections::BTreeMap;

use serde_json::Value;

pub const KINDS: [&str; 9] = [
    "Pod",
    "Node",
    "Service",
    "ConfigMap",
    "ResourceQuota",
    "PodDisruptionBudget",
    "Deployment",
    "ReplicaSet",
    "StatefulSet",
];

/// Objects by kind, then by uid.
#[derive(Default)]
pub struct Objects(BTreeMap<String, BTreeMap<String, Value>>);

impl Objects {
    /// Stores or removes an object, and returns its earlier form.
    pub fn apply(&mut self, object: &Value, is_removed: bool) -> Option<Value> {
        let objects = self.0.entry(kind(object).into()).or_default();
        if is_removed { objects.remove(uid(object)) } else { objects.insert(uid(object).into(), object.clone()) }
    }

    pub fn of(&self, kind: &str) -> impl Iterator<Item = &Value> + use<'_> {
        self.0.get(kind).into_iter().flat_map(BTreeMap::values)
    }

    pub fn all(&self) -> impl Iterator<Item = &Value> {
        self.0.values().flat_map(BTreeMap::values)
    }

    /// The objects of a kind in the namespace of another object.
    pub fn near<'a>(&'a self, kind: &str, other: &'a Value) -> impl Iterator<Item = &'a Value> + use<'a> {
        self.of(kind).filter(move |object| object["metadata"]["namespace"] == other["metadata"]["namespace"])
    }

    /// The owners of an object that exist.
    pub fn owners<'a>(&'a self, object: &'a Value) -> impl Iterator<Item = &'a Value> {
        references(object).iter().filter_map(move |owner| self.0.get(text(&owner["kind"]))?.get(text(&owner["uid"])))
    }

    /// The pods that a workload or a budget selects.
    pub fn selected<'a>(&'a self, selecting: &'a Value) -> impl Iterator<Item = &'a Value> {
        self.near("Pod", selecting).filter(move |pod| selects(selecting, pod))
    }

    pub fn healthy(&self, budget: &Value) -> i64 {
        self.selected(budget).filter(|pod| is_healthy(pod)).count() as i64
    }

    /// The CPU of a node that no pod has requested, in thousandths. A terminating pod still has its share.
    pub fn free_cpu(&self, node: &Value) -> i64 {
        let pods = self.of("Pod").filter(|pod| node_of(pod) == Some(name(node)));
        thousandths(&node["status"]["allocatable"]["cpu"]) - pods.map(requested_cpu).sum::<i64>()
    }

    /// The kind that a limit of a quota counts, and its usage in thousandths. Terminating objects are left out, because
    /// the leader's clock decides from when on a pod is free.
    pub fn usage(&self, quota: &Value, limit: &str) -> Option<(&'static str, i64)> {
        let (kind, amount): (_, fn(&Value) -> i64) = match limit {
            "pods" => ("Pod", |_| 1_000),
            "requests.cpu" => ("Pod", requested_cpu),
            "services" => ("Service", |_| 1_000),
            _ => return None,
        };
        Some((kind, self.near(kind, quota).filter(|object| !is_terminating(object)).map(amount).sum()))
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

/// A quantity such as `2` or `300m`.
pub fn thousandths(quantity: &Value) -> i64 {
    let (digits, factor) = text(quantity).strip_suffix('m').map_or((text(quantity), 1_000), |digits| (digits, 1));
    digits.parse::<i64>().unwrap_or(0) * factor
}

pub fn kind(object: &Value) -> &str {
    text(&object["kind"])
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

/// Its kind and name.
pub fn title(object: &Value) -> String {
    format!("{} {}", kind(object), name(object))
}

pub fn references(object: &Value) -> &[Value] {
    items(&object["metadata"]["ownerReferences"])
}

pub fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Whether it is being deleted, and waits for its dependents to go first.
pub fn waits_for_dependents(owner: &Value) -> bool {
    is_terminating(owner) && items(&owner["metadata"]["finalizers"]).iter().any(|name| name == "foregroundDeletion")
}

/// A condition of its status; null if it has none.
pub fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

pub fn is_healthy(object: &Value) -> bool {
    condition(object, "Ready")["status"] == "True" && !is_terminating(object)
}

pub fn node_of(pod: &Value) -> Option<&str> {
    pod["spec"]["nodeName"].as_str().filter(|name| !name.is_empty())
}

pub fn requested_cpu(pod: &Value) -> i64 {
    items(&pod["spec"]["containers"]).iter().map(|one| thousandths(&one["resources"]["requests"]["cpu"])).sum()
}

pub fn selects(selecting: &Value, pod: &Value) -> bool {
    let labels = selecting["spec"]["selector"]["matchLabels"].as_object();
    labels.is_some_and(|labels| labels.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value))
}

/// One change of one object.
pub struct Change<'a> {
    pub by: &'a state::Origin,
    /// `None` for a creation.
    pub old: Option<&'a Value>,
    /// The new form, or the last one of an object that is removed.
    pub object: &'a Value,
    pub is_removed: bool,
}

impl Change<'_> {
    /// Whether it marks the object as terminating, or removes it without that.
    pub fn begins_deletion(&self) -> bool {
        (self.is_removed || is_terminating(self.object)) && !self.old.is_some_and(is_terminating)
    }

    pub fn is_by_leader(&self) -> bool {
        matches!(self.by, state::Origin::Leader(_))
    }

    /// Why a pod is deleted by this change; empty for an ordinary deletion, and for any other change.
    pub fn disruption(&self) -> &str {
        if self.begins_deletion() { text(&condition(self.object, "DisruptionTarget")["reason"]) } else { "" }
    }
}
