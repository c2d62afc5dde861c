//! Wishes for room on a disk that come without a pending pod: volumes that are to grow or to move, replicas and snapshots. Decided here,
//! because room is promised by one place only.

mod growth;
mod moves;
mod replicas;
mod snapshots;

use objects::Key;
use objects::quantity::Quantity;

use crate::Snapshot;

/// The answer to a wish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Grant {
    /// The volume grows to this size.
    Grow { volume: String, size: String },
    /// The data of this VolumeSnapshotContent have their room.
    Snapshot { content: String },
    /// The volume moves to this node.
    Move { volume: String, node: String },
    /// The volume gets this replication, which has a new secondary or a spare.
    Replica { volume: String, replication: Box<replica_model::Replication> },
    /// It cannot be, and this is why.
    Refuse { about: Key, reason: &'static str, message: String },
}

/// Answers all wishes, and takes what is granted off the room of the nodes.
pub(crate) fn grant(snapshot: &mut Snapshot) -> Vec<Grant> {
    let mut granted = growth::grow(snapshot);
    granted.extend(snapshots::keep(snapshot));
    granted.extend(moves::begin(snapshot));
    granted.extend(replicas::place(snapshot));
    granted
}

/// An amount of room for people, in whole MiB.
fn room(bytes: i64) -> String {
    Quantity::from_bytes(bytes.max(0) >> 20 << 20).to_string()
}

#[cfg(test)]
mod tests;
