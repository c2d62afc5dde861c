//! Room for snapshots: as much as their volume has reserved, for a snapshot shares blocks with its volume only until either of
//! them is written to.

use objects::Key;
use placement::claims;

use super::{Grant, room};
use crate::Snapshot;

/// Decides about all snapshots that have no room yet.
pub(super) fn keep(snapshot: &mut Snapshot) -> Vec<Grant> {
    let storage = &snapshot.storage;
    let waiting: Vec<_> =
        storage.requesting_contents.iter().filter_map(|name| storage.contents.get(name).cloned()).collect();
    let mut decided = Vec::new();
    for data in waiting {
        let Some(index) = snapshot.index_of_host(&data.node) else { continue };
        let node = &snapshot.nodes[index];
        let left = node.volume_room.unwrap_or(0);
        if data.room > left {
            let (namespace, name, _) = &data.snapshot;
            let message = format!(
                "the snapshot needs {}, but {} has {} available for volumes: delete snapshots or claims on that node",
                room(data.room),
                node.name,
                room(left)
            );
            let about = Key::new(claims::SNAPSHOTS, namespace, name);
            decided.push(Grant::Refuse { about, reason: "SnapshotWithoutRoom", message });
            continue;
        }
        snapshot.hold_volume_room(index, data.room);
        decided.push(Grant::Snapshot { content: data.content.clone() });
    }
    decided
}
