//! At most one pod for each ordinal of a StatefulSet. Names alone do not ensure it: a pod that is removed without its
//! agent may still run.

use std::collections::BTreeMap;

use state::Origin;

use super::model::{Change, kind, name, node_of, references, text};
use crate::outcome::{Checked, ensure};

/// Namespace, StatefulSet and ordinal.
type Ordinal = [String; 3];

#[derive(Default)]
pub struct Ordinals {
    /// The uid of the pod that may be running for each ordinal; `None` once it has stopped.
    holders: BTreeMap<Ordinal, Option<String>>,
}

impl Ordinals {
    /// Returns whether the change creates the successor of a pod.
    pub fn check(&mut self, change: &Change<'_>) -> Checked<bool> {
        let (pod, metadata) = (change.object, &change.object["metadata"]);
        if kind(pod) != "Pod" {
            return Ok(false);
        }
        if change.is_removed {
            let has_stopped = node_of(pod).is_none_or(|node| *change.by == Origin::Node(node.into()));
            let held = self.holders.values_mut().filter(|uid| uid.as_deref() == metadata["uid"].as_str());
            held.filter(|_| has_stopped).for_each(|uid| *uid = None);
        }
        let set = references(pod).iter().find(|owner| owner["kind"] == "StatefulSet");
        let (None, Some(set)) = (change.old, set) else { return Ok(false) };
        let index = &metadata["labels"]["apps.kubernetes.io/pod-index"];
        let ordinal = [&metadata["namespace"], &set["name"], index].map(|part| text(part).to_owned());
        let earlier = self.holders.insert(ordinal, Some(text(&metadata["uid"]).into()));
        ensure!(
            !matches!(earlier, Some(Some(_))),
            "two-pods-of-one-ordinal",
            "{} is created before the previous pod of its ordinal has stopped",
            name(pod)
        );
        Ok(earlier.is_some())
    }
}
