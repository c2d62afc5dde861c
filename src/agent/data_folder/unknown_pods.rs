//! Pods that run on this node, and that the cluster does not know since it was rebuilt, restored or rolled back: they are
//! younger than what it goes on from. They run on until an administrator has them stopped.

use client::Rollback;
use identity::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The annotation of a Node with which an administrator has these pods stopped. Its value is the number of the epoch or
/// rollback: it may outlive a request, and come back with a backup.
pub(crate) const STOP: &str = "barque.io/stop-unknown-pods";
/// How many names a message has.
const NAMED_MAX: usize = 20;

/// The pods, and when they were found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnknownPods {
    /// The epoch of the cluster whose list of pods lacks them.
    epoch: String,
    /// The number of the last rollback before that list; 0 without one.
    #[serde(default)]
    rollback: u64,
    /// Their names as `NAMESPACE/NAME`, by uid.
    pub pods: BTreeMap<String, String>,
}

impl UnknownPods {
    /// Whether the list of pods in this epoch was compared with those that run here.
    pub fn covers(&self, epoch: &Epoch) -> bool {
        // Text is always an epoch.
        self.epoch.parse::<Epoch>().is_ok_and(|known| known == *epoch)
    }

    /// Whether a list of pods from after this rollback was compared with those that run here.
    pub fn covers_rollback(&self, rollback: Option<Rollback>) -> bool {
        rollback.is_none_or(|rollback| rollback.number == self.rollback)
    }

    /// Takes the pods that were found at the beginning of an epoch, or after a rollback.
    pub fn begin(
        &mut self,
        epoch: &Epoch,
        rollback: Option<Rollback>,
        found: impl IntoIterator<Item = (String, String)>,
    ) {
        self.epoch = epoch.to_string();
        self.rollback = rollback.map_or(0, |rollback| rollback.number);
        self.pods.extend(found);
    }

    /// The value of [`STOP`] that has them stopped.
    pub fn stop_value(&self) -> String {
        // Text is always an epoch.
        self.epoch.parse::<Epoch>().unwrap_or_default().number().max(self.rollback).to_string()
    }

    /// What to tell administrators; `None` without such pods.
    pub fn message(&self, node: &str) -> Option<String> {
        let names: Vec<&str> = self.pods.values().take(NAMED_MAX).map(String::as_str).collect();
        let more = self.pods.len().saturating_sub(NAMED_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        (!names.is_empty()).then(|| {
            format!(
                "pods unknown to the cluster since it was rebuilt or restored are still running: {}{more}. To stop \
                 them: kubectl annotate node {node} {STOP}={}",
                names.join(", "),
                self.stop_value()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_looked_for_once_in_each_epoch() {
        let (first, second): (Epoch, Epoch) = (Epoch::default(), "9-a-1".parse().unwrap());
        let mut unknown = UnknownPods::default();
        assert!(unknown.covers(&first) && !unknown.covers(&second) && unknown.message("n").is_none());
        unknown.begin(&second, None, (0..22).map(|number| (format!("u{number:02}"), format!("d/p{number:02}"))));
        let message = unknown.message("n1").unwrap();
        assert!(
            unknown.covers(&second)
                && message
                    .contains("d/p19 and 2 more. To stop them: kubectl annotate node n1 barque.io/stop-unknown-pods=9")
        );
        let kept = serde_json::to_vec(&unknown).unwrap();
        assert_eq!(serde_json::from_slice::<UnknownPods>(&kept).unwrap(), unknown);
    }
}
