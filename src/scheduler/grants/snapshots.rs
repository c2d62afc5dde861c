//! Room for snapshots: as much as their volume has reserved, for a snapshot shares blocks with its volume only until either of
//! them is written to.

use objects::Key;

use super::{Grant, room};
use crate::Snapshot;

/// Decides about all snapshots that have no room yet.
pub(super) fn keep(snapshot: &mut Snapshot) -> Vec<Grant> {
    let Snapshot { nodes, storage, .. } = snapshot;
    let mut decided = Vec::new();
    for data in storage.contents.iter_mut().filter(|data| !data.is_granted && data.volume.is_some()) {
        let Some(node) = nodes.iter_mut().find(|node| node.host() == data.node) else { continue };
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
        node.volume_room = Some(left - data.room);
        data.is_granted = true;
        decided.push(Grant::Snapshot { content: data.content.clone() });
    }
    decided
}
