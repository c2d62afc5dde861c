//! StorageObjectInUseProtection: claims, volumes and VolumeAttributesClasses are created with the finalizer that delays
//! their deletion while they are in use. Controllers remove it, and add it to objects that lack it.

use serde_json::{Value, json};
use state::level::PROTECTION_FINALIZERS;

use crate::request::Request;
use crate::values::list;

/// The finalizer of PersistentVolumeClaims.
pub const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
/// The finalizer of PersistentVolumes.
pub const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
/// The finalizer of VolumeAttributesClasses.
pub const ATTRIBUTES_CLASS_FINALIZER: &str = "kubernetes.io/vac-protection";

const PROTECTED: [(&str, &str, &str); 3] = [
    ("", "PersistentVolumeClaim", CLAIM_FINALIZER),
    ("", "PersistentVolume", VOLUME_FINALIZER),
    ("storage.k8s.io", "VolumeAttributesClass", ATTRIBUTES_CLASS_FINALIZER),
];

pub(crate) fn mutate(request: &Request<'_>, object: &mut Value) {
    let Some((.., name)) = PROTECTED.into_iter().find(|(group, kind, _)| request.creates(group, kind)) else { return };
    let present = &object["metadata"]["finalizers"];
    if request.state.level() >= PROTECTION_FINALIZERS && !list(present).any(|one| one == name) {
        let finalizers = list(present).cloned().chain([json!(name)]).collect();
        object["metadata"]["finalizers"] = finalizers;
    }
}
