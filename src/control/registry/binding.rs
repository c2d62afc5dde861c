//! The assignment of pods to nodes, by the scheduler and by clients of `/binding`, and the condition `PodScheduled`.

use jiff::Timestamp;
use objects::managed_fields::{ManagedFields, Manager};
use objects::object::Parts;
use objects::{Key, canonical, conditions};
use serde_json::{Map, Value, json};
use state::{Precondition, Stored};

use crate::{Draft, Error, kind_of, managers};

const CONDITION: &str = "PodScheduled";
const NOMINATED: &str = "nominatedNodeName";
/// The message of a pod's status in the field table.
const STATUS: &str = "k8s.io.api.core.v1.PodStatus";

/// Assigns a pod to a node.
pub fn assign(pod: &mut Value, node: &str, now: Timestamp) {
    pod["spec"]["nodeName"] = json!(node);
    let generation = pod["metadata"]["generation"].as_i64().unwrap_or(0);
    set_condition(&mut pod["status"], scheduled(), generation, now);
    set_nominated(&mut pod["status"], None);
}

impl Draft {
    /// Binds a pod, as it was read, to the node with this uid. Only the pod's status is parsed. As upstream, a binding
    /// changes no managed fields.
    ///
    /// # Errors
    /// [`Error::Object`] when the stored pod does not decode.
    pub fn bind(&mut self, stored: &Stored, node: &str, node_uid: &str, now: Timestamp) -> Result<(), Error> {
        let spec = Map::from_iter([("nodeName".to_owned(), json!(node))]);
        let pod = stored.content()?;
        let bytes = pod.bytes();
        let parts = Parts::of(&pod.meta, &bytes)?;
        let mut status = parts.status()?;
        set_condition(&mut status, scheduled(), stored.meta().generation, now);
        set_nominated(&mut status, None);
        canonical::canonicalize_message(STATUS, &mut status)?;
        self.replace(stored, parts.changed(&*kind_of(stored)?, spec, status)?);
        self.require(Precondition::Exists { key: Key::new("nodes", "", node), uid: Some(node_uid.into()) });
        Ok(())
    }

    /// Sets the condition `PodScheduled` of a pod to `False` and clears its nomination, unless both are so already.
    ///
    /// # Errors
    /// As [`Draft::bind`].
    pub fn mark_unschedulable(&mut self, stored: &Stored, message: &str, now: Timestamp) -> Result<(), Error> {
        self.set_unschedulable(stored, message, None, now)
    }

    /// Marks a pod as unschedulable, and names the node on which room is being made for it.
    ///
    /// # Errors
    /// As [`Draft::bind`].
    pub fn nominate(&mut self, stored: &Stored, node: &str, message: &str, now: Timestamp) -> Result<(), Error> {
        self.require_unchanged(stored);
        self.set_unschedulable(stored, message, Some(node), now)
    }

    /// Clears the nomination of a pod.
    ///
    /// # Errors
    /// As [`Draft::bind`].
    pub fn clear_nomination(&mut self, stored: &Stored) -> Result<(), Error> {
        self.edit_pod_status_as(Manager::SCHEDULER, stored, |status| set_nominated(status, None))
    }

    /// Changes the status of a pod, and does not parse its spec. The new status is not validated.
    ///
    /// # Errors
    /// When the stored pod is damaged, or the new status does not fit its type.
    pub fn edit_pod_status(&mut self, stored: &Stored, mutate: impl FnOnce(&mut Value)) -> Result<(), Error> {
        self.edit_pod_status_as(Manager::CONTROLLERS, stored, mutate)
    }

    /// As [`Draft::edit_pod_status`], for another field manager than that of controllers.
    ///
    /// # Errors
    /// As [`Draft::edit_pod_status`].
    pub fn edit_pod_status_as(
        &mut self,
        manager: Manager<'_>,
        stored: &Stored,
        mutate: impl FnOnce(&mut Value),
    ) -> Result<(), Error> {
        let pod = stored.content()?;
        let bytes = pod.bytes();
        let parts = Parts::of(&pod.meta, &bytes)?;
        let old = parts.status()?;
        let mut status = old.clone();
        mutate(&mut status);
        if status != old {
            canonical::canonicalize_message(STATUS, &mut status)?;
            let (kind, mut new) = (kind_of(stored)?, Value::from_iter([("metadata", parts.metadata()?)]));
            let mut managed = ManagedFields::take(&mut new);
            let [before, mut after] = [old, status].map(|status| Value::from_iter([("status", status)]));
            managed.record_edit(&kind, &before, &after, managers::with_status(manager), &crate::now());
            managed.put(&mut new);
            self.replace(stored, parts.with_status(&kind, &new["metadata"], after["status"].take())?);
        }
        Ok(())
    }

    /// Sets the condition and the nomination, if that changes anything.
    fn set_unschedulable(
        &mut self,
        stored: &Stored,
        message: &str,
        nominated: Option<&str>,
        now: Timestamp,
    ) -> Result<(), Error> {
        self.edit_pod_status_as(Manager::SCHEDULER, stored, |status| {
            set_condition(status, unschedulable(message), stored.meta().generation, now);
            set_nominated(status, nominated);
        })
    }
}

fn scheduled() -> Value {
    json!({"type": CONDITION, "status": "True"})
}

fn unschedulable(message: &str) -> Value {
    let mut condition = json!({"type": CONDITION, "status": "False", "reason": "Unschedulable"});
    if !message.is_empty() {
        condition["message"] = json!(message);
    }
    condition
}

/// Sets or clears the nominated node.
fn set_nominated(status: &mut Value, node: Option<&str>) {
    let Some(status) = status.as_object_mut() else { return };
    match node {
        Some(node) => status.insert(NOMINATED.to_owned(), json!(node)),
        None => status.remove(NOMINATED),
    };
}

/// Sets the condition. The generation is 0 for a pod without one.
fn set_condition(status: &mut Value, mut condition: Value, generation: i64, now: Timestamp) {
    if generation != 0 {
        condition["observedGeneration"] = json!(generation);
    }
    if !status.is_object() {
        *status = json!({"phase": "Pending"});
    }
    let same = |known: &Value| {
        ["status", "reason", "message", "observedGeneration"].iter().all(|field| known[field] == condition[field])
    };
    if !conditions::find(status, CONDITION).is_some_and(same) {
        conditions::set(status, condition, now);
    }
}
