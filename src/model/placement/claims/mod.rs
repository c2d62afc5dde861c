//! Claims and volumes: which volume a claim gets, the new volume that is made for it, and what both look like once they are
//! bound. Pure.
//!
//! One rule for the scheduler, which binds the claims of a pod together with the pod, and for the controllers, which bind
//! those that wait for no pod. Follows `pkg/controller/volume/persistentvolume` and `pkg/volume/persistentvolume`.

mod attachments;
mod binding;
mod classes;
mod copies;
mod drains;
mod matching;
mod moves;
mod pods;
mod provisioning;
pub mod replicas;
mod restores;
mod snapshots;

pub use attachments::{
    OUT_OF_SERVICE, attachment_name, is_out_of_service, lists_in_use, nfs_volume_in_use, volume_in_use,
};
pub use binding::{bind_claim, bind_volume, request_volume, select_node, selected_node, unbind_claim};
pub use classes::{Class, Classes};
pub use copies::{Copies, Health};
pub use drains::only_current_copy;
pub use matching::{best, is_reserved_for, named_volume_fits, reaches};
pub use moves::{MOVE_ON_DRAIN, MOVE_STATE, MOVE_TO, MOVES_TO, MoveState, begin_move, end_move, give_to, move_of};
pub use pods::{UsedClaim, data_on_silent_node, of_pod, of_volume};
pub use provisioning::{COPY_BYTES, COPY_OF, Copied, is_local, is_provisioned, local_node, new_volume, reserved_bytes};
pub use restores::{RESTORE, RESTORE_PENDING, awaits_restore, end_restore, restore_of, restored_volume};
pub use snapshots::{
    DataSource, FILE_SYSTEM, ROOM_GRANTED, SNAPSHOT_CLASSES, SNAPSHOT_CONTENTS, SNAPSHOT_ROOM, SNAPSHOTS, SnapshotData,
    data_source, is_file_name, new_content,
};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// The name of the driver of local volumes, which is part of the node agent.
pub const DRIVER: &str = "volumes.barque";

/// The default class of claims.
pub const LOCAL_CLASS: &str = "local";

/// The class of local volumes whose room is not reserved. It exists without an object, until somebody creates one.
pub const LOCAL_PATH_CLASS: &str = "local-path";

/// The class of volumes with two copies. It is created once a node has DRBD.
pub const REPLICATED_CLASS: &str = "replicated";

/// On a claim: the number of copies that its user wants, `1` or `2`. On a volume: pods may use it only through DRBD.
pub const REPLICAS: &str = "volumes.barque/replicas";

/// The resource of a Node that says how many bytes its disk has for volumes.
pub const ROOM: &str = "volumes.barque/room";

/// The label of a local volume with the node that has its data.
pub const NODE_LABEL: &str = "volumes.barque/node";

/// The finalizer of a local volume: its node has not put the data away yet.
pub const DATA_FINALIZER: &str = "volumes.barque/data";

/// The annotation of a local volume whose data exist. From then on missing data are an error, and are never recreated.
pub const MADE: &str = "volumes.barque/made";

/// The annotation of a local volume with the bytes that its file system has. It lags behind the capacity while the volume grows.
pub const SIZE: &str = "volumes.barque/size";

/// The annotation of a local volume that is a plain folder, with the bytes in it: nothing limits them.
pub const USED: &str = "volumes.barque/used-without-limit";

/// The former annotation for the class of a claim or volume.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The class that a claim names; `None` for the default one, and an empty text for no class.
pub fn class_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    let old = claim.metadata.annotations.as_ref().and_then(|annotations| annotations.get(OLD_CLASS));
    old.or_else(|| claim.spec.as_ref()?.storage_class_name.as_ref()).map(String::as_str)
}

/// The bytes that a claim asks for.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> i64 {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    storage(resources.and_then(|resources| resources.requests.as_ref()))
}

/// The size of a volume in bytes.
pub fn capacity_bytes(volume: &PersistentVolume) -> i64 {
    storage(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()))
}

/// Whether a local volume has not grown to its capacity yet.
pub fn is_growing(volume: &PersistentVolume) -> bool {
    is_local(volume) && recorded_bytes(volume).is_some_and(|size| size < capacity_bytes(volume))
}

/// The size of a local volume by the word of its node; `None` before its data are made.
pub fn recorded_bytes(volume: &PersistentVolume) -> Option<i64> {
    volume.metadata.annotations.as_ref()?.get(SIZE)?.parse().ok()
}

/// The volume that a claim is bound to.
pub fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    let bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| bound && !name.is_empty())
}

/// The volume that has a claim's data: the one that it is bound to, or was until it became `Lost`.
pub fn bound_or_lost_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    let was_bound = matches!(claim.status.as_ref()?.phase.as_deref()?, "Bound" | "Lost");
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| was_bound && !name.is_empty())
}

fn storage(list: Option<&std::collections::BTreeMap<String, Quantity>>) -> i64 {
    let amount = list.and_then(|list| list.get("storage")).and_then(|amount| amount.0.parse().ok());
    amount.unwrap_or(objects::quantity::Quantity::ZERO).to_bytes()
}

#[cfg(test)]
mod tests;
