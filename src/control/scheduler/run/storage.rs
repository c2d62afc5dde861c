//! Reading of claims, volumes, snapshots and storage drivers into the snapshot, one object at a time.

use k8s_openapi::api::storage::v1::StorageClass;
use objects::Key;
use placement::claims;
use placement::claims::{SNAPSHOT_CONTENTS, SNAPSHOTS, SnapshotData};
use registry::value_of;
use state::{State, Stored};
use views::View;

use crate::storage::{CLAIMS, ClaimKey, Storage, VOLUMES};

pub(super) const CLASSES: &str = "storageclasses.storage.k8s.io";
const CSI_NODES: &str = "csinodes.storage.k8s.io";
const CSI_DRIVERS: &str = "csidrivers.storage.k8s.io";
const CAPACITIES: &str = "csistoragecapacities.storage.k8s.io";

/// The resources that [`Storage`] is made of.
pub(super) const RESOURCES: [&str; 8] =
    [CLAIMS, VOLUMES, CLASSES, SNAPSHOT_CONTENTS, SNAPSHOTS, CSI_NODES, CSI_DRIVERS, CAPACITIES];

/// Takes over one object, or its absence. Classes are left to [`sync_classes`].
pub(super) fn sync(storage: &mut Storage, key: &Key, stored: Option<&Stored>, state: &State) {
    let name = (key.namespace.to_string(), key.name.to_string());
    match key.resource.as_str() {
        CLAIMS => storage.set_claim(&name, stored.and_then(decode)),
        VOLUMES => storage.set_volume(&key.name, stored.and_then(decode)),
        CSI_NODES => storage.drivers.set_node(&key.name, stored.and_then(decode)),
        CSI_DRIVERS => storage.drivers.set_driver(&key.name, stored.and_then(decode)),
        CAPACITIES => storage.drivers.set_capacity(name, stored.and_then(decode)),
        SNAPSHOTS => sync_snapshot(storage, name, state),
        SNAPSHOT_CONTENTS => {
            let value = stored.filter(|stored| !stored.meta().deleting).and_then(|stored| value_of(stored).ok());
            let data = value.as_ref().and_then(SnapshotData::of);
            let before = storage.set_content(&key.name, data.clone());
            for SnapshotData { snapshot: (namespace, name, _), .. } in before.into_iter().chain(data) {
                sync_snapshot(storage, (namespace, name), state);
            }
        }
        _ => {}
    }
}

/// Reads all classes, because the default one depends on all of them.
pub(super) fn sync_classes(storage: &mut Storage, state: &State) {
    let classes: Vec<StorageClass> = state.list(&CLASSES.into()).filter_map(|class| decode(class)).collect();
    storage.classes = claims::Classes::of(&classes);
    storage.set_level(state.level());
}

/// Finds the data of a VolumeSnapshot: those of a content that it names, and that names it.
fn sync_snapshot(storage: &mut Storage, key: ClaimKey, state: &State) {
    let snapshot = state.get(&Key::new(SNAPSHOTS, &key.0, &key.1)).and_then(|stored| value_of(stored).ok());
    let data = snapshot.and_then(|snapshot| {
        let data = storage.contents.get(snapshot["status"]["boundVolumeSnapshotContentName"].as_str()?)?;
        (data.snapshot.0 == key.0 && data.snapshot.1 == key.1 && data.belong_to(&snapshot)).then(|| data.clone())
    });
    match data {
        Some(data) => storage.snapshots.insert(key, data),
        None => storage.snapshots.remove(&key),
    };
}

/// An object that does not decode is treated as absent.
pub(super) fn decode<T: View>(stored: &Stored) -> Option<T> {
    stored.decode().inspect_err(|error| tracing::warn!(%error, "failed to decode object, ignoring it")).ok()
}
