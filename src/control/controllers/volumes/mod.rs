//! Volumes: the default storage class, claims that wait for no pod, the life of volumes after their claims, claims of ephemeral
//! volumes, snapshots, moves to other nodes, replicas, attachments, and backups.
//!
//! Claims that are bound together with a pod are the scheduler's (`scheduler/volumes.rs`). What both bind, they bind by the
//! rules of `placement::claims`.

mod attachments;
mod attributes_classes;
mod backups;
mod claims;
mod classes;
mod ephemeral;
mod moves;
mod released;
mod replicas;
mod snapshots;

pub(crate) use attachments::VolumeAttachments;
pub(crate) use attributes_classes::AttributesClassProtection;
pub(crate) use backups::Backups;
pub(crate) use claims::Claims;
pub(crate) use classes::StorageClasses;
pub(crate) use ephemeral::EphemeralClaims;
pub(crate) use moves::VolumeMoves;
pub(crate) use released::Volumes;
pub(crate) use replicas::VolumeReplicas;
pub(crate) use snapshots::{SnapshotKinds, Snapshots};

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use placement::claims::Classes;
use state::State;

use crate::framework::relations::{CLAIMS, VOLUMES};

const CLASSES: &str = "storageclasses.storage.k8s.io";

/// All storage classes.
fn read_classes(state: &State) -> Classes {
    let classes: Vec<Arc<StorageClass>> =
        state.list(&CLASSES.into()).filter_map(|class| class.typed::<StorageClass>().ok()).collect();
    Classes::of(classes.iter().map(AsRef::as_ref))
}
