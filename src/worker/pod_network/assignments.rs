//! The floating addresses that the leader has assigned, as a node keeps them in memory and on disk.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use base::blocking;
use network_model::floating;
use network_model::floating::Record;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) type Assignments = BTreeMap<IpAddr, Assignment>;

/// The part of a FloatingAddress that concerns this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// The epoch, if this node is the holder.
    pub term: Option<u64>,
    /// Whether this node is the holder and no other can take over.
    pub is_last_resort: bool,
    /// The machine that has the connections from before the last move. Not saved, so a restart is no new move.
    #[serde(skip)]
    pub former_holder: Option<IpAddr>,
}

/// Reads the assignment of the node with this name from a record.
pub(crate) fn assignment(record: &Record, node: &str) -> Assignment {
    let term = (record.status.holder.as_deref() == Some(node)).then_some(record.status.epoch);
    Assignment {
        term,
        is_last_resort: term.is_some() && record.status.reason == floating::NO_ELIGIBLE_NODE,
        former_holder: term.and(record.status.former_holder_address),
    }
}

/// The saved assignments; none if the file is missing or damaged.
pub(crate) async fn load(path: PathBuf) -> Assignments {
    let bytes = blocking(move || std::fs::read(path)).await.unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Publishes and saves assignments that have changed.
pub(crate) async fn store(assignments: &watch::Sender<Assignments>, path: &Path, current: Assignments) {
    if *assignments.borrow() == current {
        return;
    }
    let path = path.to_owned();
    let bytes = serde_json::to_vec(&current).unwrap_or_default();
    assignments.send_replace(current);
    if let Err(error) = blocking(move || base::files::replace_file(&path, &bytes)).await {
        tracing::warn!(error, "failed to save floating addresses; a restart without masters would not restore them");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn node_announces_only_addresses_assigned_to_it() {
        for (status, term, is_last_resort) in [
            (json!({"holder": "a", "epoch": 7}), Some(7), false),
            (json!({"holder": "a", "epoch": 7, "reason": floating::NO_ELIGIBLE_NODE}), Some(7), true),
            (json!({"holder": "b", "epoch": 7, "reason": floating::NO_ELIGIBLE_NODE}), None, false),
            (json!({}), None, false),
        ] {
            let record = serde_json::from_value(json!({"spec": {"address": "192.0.2.50"}, "status": status})).unwrap();
            let expected = Assignment { term, is_last_resort, former_holder: None };
            assert_eq!(assignment(&record, "a"), expected, "{record:?}");
        }
    }
}
