//! Pods that run on this node, and that the cluster does not know since it was rebuilt, restored or rolled back: they are
//! younger than what it goes on from. They run on until an administrator has them stopped.

use client::Rollback;
use identity::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
    /// The values of [`STOP`] of earlier epochs and rollbacks, each with the uids of the pods that it was reported for. The
    /// Node's status may still name one: it can be written before the first list of pods of a new epoch has arrived.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    earlier: BTreeMap<String, BTreeSet<String>>,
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
        self.earlier.insert(self.stop_value(), self.pods.keys().cloned().collect());
        // A pod that the cluster has known since then needs a new request.
        self.earlier.retain(|_, uids| {
            uids.retain(|uid| self.pods.contains_key(uid));
            !uids.is_empty()
        });
        self.epoch = epoch.to_string();
        self.rollback = rollback.map_or(0, |rollback| rollback.number);
        self.pods.extend(found);
    }

    /// Gives up the pods that were reported with this value of [`STOP`], so that they are stopped. Returns whether there
    /// were any.
    pub fn stop(&mut self, value: &str) -> bool {
        let before = self.pods.len();
        if value == self.stop_value() {
            self.pods.clear();
            self.earlier.clear();
        } else if let Some(uids) = self.earlier.remove(value) {
            self.pods.retain(|uid, _| !uids.contains(uid));
        }
        self.pods.len() != before
    }

    /// The value of [`STOP`] that has them all stopped.
    fn stop_value(&self) -> String {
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
    fn unknown_pods_are_detected_once_per_epoch() {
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

    /// Begins the epoch of this number, in which these pods are found.
    fn restore(unknown: &mut UnknownPods, number: u64, uids: &[&str]) {
        let found = uids.iter().map(|uid| ((*uid).to_owned(), format!("d/{uid}")));
        unknown.begin(&format!("{number}-a-1").parse().unwrap(), None, found);
    }

    #[test]
    fn stop_request_from_an_earlier_restore_stops_only_the_pods_reported_then() {
        let mut unknown = UnknownPods::default();
        restore(&mut unknown, 10, &["a"]);
        let message = unknown.message("n").unwrap();
        restore(&mut unknown, 20, &["a", "b"]);
        // As after a restart of the agent.
        let mut unknown: UnknownPods = serde_json::from_slice(&serde_json::to_vec(&unknown).unwrap()).unwrap();
        assert!(["0", "15", "30", ""].iter().all(|value| !unknown.stop(value)), "they were never reported");
        assert!(unknown.stop(message.rsplit('=').next().unwrap()));
        assert_eq!(unknown.pods.keys().collect::<Vec<_>>(), ["b"]);
        assert!(unknown.stop("20") && unknown.pods.is_empty());
    }

    #[test]
    fn stop_request_restored_from_backup_spares_pods_that_became_unknown_later() {
        let mut unknown = UnknownPods::default();
        restore(&mut unknown, 10, &["a"]);
        restore(&mut unknown, 20, &[]);
        // The cluster knows it again, and then forgets it once more.
        unknown.pods.remove("a");
        restore(&mut unknown, 30, &["a"]);
        assert!(!unknown.stop("10") && !unknown.stop("20"));
        assert!(unknown.stop("30"));
    }
}
