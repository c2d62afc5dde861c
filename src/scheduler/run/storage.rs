//! Reading of claims, volumes and snapshots for a plan, and of what their nodes have left for more.

use std::collections::HashMap;
use std::sync::Arc;

use claims::{SNAPSHOT_CONTENTS, SNAPSHOTS, SnapshotData};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::serde::de::DeserializeOwned;
use objects::Key;
use registry::value_of;
use state::{State, Stored};

use super::{CLAIMS, CLASSES, VOLUMES, key_of};
use crate::grants::{asks_for_more, asks_for_move};
use crate::{Drivers, Snapshot, Storage};

/// The claims, volumes, classes and snapshots of the present state. What does not decode is left out.
pub(super) fn read_storage(state: &State) -> Storage {
    let claims = state.list(&CLAIMS.into());
    let volumes = state.list(&VOLUMES.into());
    let classes: Vec<_> = state.list(&CLASSES.into()).filter_map(|class| class.typed::<StorageClass>().ok()).collect();
    let contents = read_contents(state);
    let owned = contents.iter().filter(|data| {
        let (namespace, name, _) = &data.snapshot;
        let snapshot = state.get(&Key::new(SNAPSHOTS, namespace, name)).and_then(|stored| value_of(stored).ok());
        snapshot.is_some_and(|snapshot| data.belong_to(&snapshot))
    });
    let key = |data: &SnapshotData| (data.snapshot.0.clone(), data.snapshot.1.clone());
    let snapshots = owned.map(|data| (key(data), data.clone())).collect();
    Storage {
        claims: claims.filter_map(|stored| Some((key_of(stored), stored.typed().ok()?))).collect(),
        volumes: volumes.filter_map(|stored| Some((stored.key.name.to_string(), stored.typed().ok()?))).collect(),
        classes: claims::Classes::of(classes.iter().map(AsRef::as_ref)),
        contents,
        snapshots,
        drivers: Drivers::of(
            &read_all(state, "csinodes.storage.k8s.io"),
            &read_all(state, "csidrivers.storage.k8s.io"),
            &read_all(state, "csistoragecapacities.storage.k8s.io"),
        ),
    }
}

/// Takes the room of existing local volumes and snapshots off that of their nodes. A volume that is being moved takes it on both.
pub(super) fn reserve_room(snapshot: &mut Snapshot) {
    let mut reserved: HashMap<&str, i64> = HashMap::new();
    for volume in snapshot.storage.volumes.values() {
        let target = claims::move_of(volume).map(|(to, _)| to);
        for node in claims::local_node(volume).into_iter().chain(target) {
            *reserved.entry(node).or_default() += claims::reserved_bytes(volume);
        }
    }
    for data in snapshot.storage.contents.iter().filter(|data| data.is_granted) {
        *reserved.entry(&data.node).or_default() += data.room;
    }
    for node in &mut snapshot.nodes {
        let taken = reserved.get(node.host()).copied().unwrap_or(0);
        node.volume_room = node.volume_room.map(|room| room.saturating_sub(taken));
    }
}

fn read_all<T: DeserializeOwned + Send + Sync + 'static>(state: &State, resource: &str) -> Vec<Arc<T>> {
    state.list(&resource.into()).filter_map(|stored| stored.typed().ok()).collect()
}

/// The data of all snapshots of local volumes.
// TODO: cache the result; every scheduler pass decodes all VolumeSnapshotContents.
fn read_contents(state: &State) -> Vec<SnapshotData> {
    let contents = state.list(&SNAPSHOT_CONTENTS.into()).filter(|stored| !stored.meta().deleting);
    contents.filter_map(|stored| SnapshotData::of(&value_of(stored).ok()?)).collect()
}

/// Whether somebody wishes for room without a pending pod: a volume that is larger or on another node, or a snapshot.
pub(super) fn has_wishes(state: &State) -> bool {
    let wishes = |stored: &Arc<Stored>| {
        let Ok(claim) = stored.typed::<PersistentVolumeClaim>() else { return false };
        let volume = claims::bound_volume(&claim).and_then(|name| state.get(&Key::new(VOLUMES, "", name)));
        let volume = volume.and_then(|volume| volume.typed::<PersistentVolume>().ok());
        volume.is_some_and(|volume| asks_for_more(&claim, &volume) || asks_for_move(&claim, &volume).is_some())
    };
    state.list(&CLAIMS.into()).any(wishes)
        || read_contents(state).iter().any(|data| !data.is_granted && data.volume.is_some())
}
