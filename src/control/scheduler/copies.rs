//! Claims whose volumes begin with the data of a snapshot or of another claim: where these data are, and why they cannot be had.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims;
use placement::claims::{Copied, DataSource};

use crate::filters::Reason;
use crate::storage::Storage;

/// What the new local volume of a claim is a copy of; `None` for an empty one.
///
/// # Errors
/// Why it cannot be copied, or not yet.
pub(crate) fn source(claim: &PersistentVolumeClaim, storage: &Storage) -> Result<Option<Copied>, Reason> {
    let (namespace, name) = (claim.metadata.namespace.clone().unwrap_or_default(), claim.metadata.name.as_deref());
    let name = name.unwrap_or_default();
    let is_block = |mode: Option<&str>| mode == Some("Block");
    let wants_block = is_block(claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()));
    let (what, size, has_block, copied) = match claims::data_source(claim) {
        None => return Ok(None),
        Some(DataSource::Other(kind, source)) => {
            return Err(format!(
                "persistentvolumeclaim {name:?} has data source {kind} {source:?}, but local volumes can only be \
                 populated from VolumeSnapshots and claims in the same namespace"
            ));
        }
        Some(DataSource::Snapshot(source)) => {
            let what = format!("volumesnapshot {source:?}");
            let Some(data) = storage.snapshots.get(&(namespace, source.to_owned())) else {
                return Err(format!("{what} not found, or not a snapshot of a local volume"));
            };
            if !data.is_ready {
                return Err(format!("{what} is not ready yet: kubectl describe volumesnapshot {source}"));
            }
            let copied = Copied {
                handle: data.handle.clone(),
                node: data.node.clone(),
                file_system: data.file_system.clone(),
                bytes: data.size,
            };
            (what, data.size, data.is_block, copied)
        }
        Some(DataSource::Claim(source)) => {
            let what = format!("persistentvolumeclaim {source:?}");
            let other = storage.claims.get(&(namespace, source.to_owned()));
            let Some(other) = other else { return Err(format!("{what} not found")) };
            let volume = claims::bound_volume(other).and_then(|volume| storage.volumes.get(volume));
            let place = volume.and_then(|volume| Some((volume, claims::local_node(volume)?)));
            let Some((volume, node)) = place else {
                return Err(format!("clone source {what} has no local volume yet"));
            };
            let spec = volume.spec.as_ref();
            let csi = spec.and_then(|spec| spec.csi.as_ref());
            let copied = Copied {
                handle: csi.map(|csi| csi.volume_handle.clone()).unwrap_or_default(),
                node: node.to_owned(),
                file_system: csi.and_then(|csi| csi.fs_type.clone()).unwrap_or_else(|| "ext4".to_owned()),
                bytes: claims::recorded_bytes(volume).unwrap_or(0),
            };
            let mode = spec.and_then(|spec| spec.volume_mode.as_deref());
            (what, claims::capacity_bytes(volume), is_block(mode), copied)
        }
    };
    if claims::requested_bytes(claim) < size {
        return Err(format!("persistentvolumeclaim {name:?} requests less than the {size} bytes of {what}"));
    }
    if wants_block != has_block {
        return Err(format!("persistentvolumeclaim {name:?} has a different volumeMode than {what}"));
    }
    Ok(Some(copied))
}
