//! One volume of a pod made available on this node, whatever its kind, and taken from the pod again.

use std::path::PathBuf;
use std::{fs, io};

use base::blocking;
use client::PatchKind;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use objects::time;
use placement::claims;
use runtime::PodRef;
use serde_json::json;

use crate::claimed::ClaimedVolume;
use crate::context::Context;
use crate::local::LocalVolume;
use crate::mounts::is_listed;
use crate::{csi, nfs};

/// A volume that is available.
#[derive(Debug)]
pub(crate) struct Provided {
    pub path: PathBuf,
    /// Whether its files are given to the pod's `fsGroup`.
    pub takes_group: bool,
}

/// Makes a volume available to a pod. `name` is the pod's name for it, and `is_fresh` says whether a master has just answered.
///
/// # Errors
/// With a message for the pod's event.
pub(crate) async fn provide(
    context: &Context,
    pod: &Pod,
    pod_ref: &PodRef,
    name: &str,
    claimed: &mut ClaimedVolume,
    (is_fresh, read_only): (bool, bool),
) -> Result<Provided, String> {
    if let Some(local) = LocalVolume::of(&claimed.volume) {
        let takes_group = claimed.volume.spec.as_ref().is_some_and(|spec| spec.volume_mode.as_deref() != Some("Block"));
        let path = provide_local(context, claimed, local?, is_fresh, pod_ref).await?;
        return Ok(Provided { path, takes_group });
    }
    let Some(spec) = claimed.volume.spec.clone() else { return Err("the volume has no spec".to_owned()) };
    if let Some(source) = &spec.nfs {
        let point = context.folders.mounts_dir(&pod_ref.uid).join(name);
        let read_only = read_only || source.read_only == Some(true);
        nfs::mount(&point, source, spec.mount_options.as_deref().unwrap_or_default(), read_only).await?;
        // The server says whose its files are.
        return Ok(Provided { path: point, takes_group: false });
    }
    if spec.csi.is_some() {
        // It is published already, and no master can say more. After a reboot the path is only an empty folder.
        if !is_fresh && is_listed(&claimed.path).unwrap_or(false) {
            return Ok(Provided { path: claimed.path.clone(), takes_group: false });
        }
        let lock = context.drivers.locks.of(&claims::volume_in_use(&claimed.volume).unwrap_or_default());
        let _guard = lock.lock().await;
        let published = csi::publish(context, pod, &claimed.volume, read_only).await?;
        return Ok(Provided { path: published.path, takes_group: published.takes_group });
    }
    let local = spec.local.as_ref().map(|source| &source.path);
    let on_this_machine = local.or_else(|| spec.host_path.as_ref().map(|source| &source.path));
    let Some(path) = on_this_machine else {
        return Err(
            "this volume type is not supported by this node: use a CSI driver, NFS, or the storage class \"local\""
                .to_owned(),
        );
    };
    let path = PathBuf::from(path);
    let makes = spec
        .host_path
        .as_ref()
        .is_some_and(|source| matches!(source.type_.as_deref().unwrap_or_default(), "" | "DirectoryOrCreate"));
    // What is in a hostPath belongs to the machine.
    let takes_group = spec.host_path.is_none();
    // It may lie on a server.
    nfs::look_at(&path).await?;
    blocking(move || match fs::metadata(&path) {
        Ok(_) => Ok(Provided { path, takes_group }),
        Err(error) if error.kind() == io::ErrorKind::NotFound && makes => {
            fs::create_dir_all(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            Ok(Provided { path, takes_group })
        }
        Err(error) => Err(format!("{}: {error}; check that its disk is mounted", path.display())),
    })
    .await
}

async fn provide_local(
    context: &Context,
    claimed: &mut ClaimedVolume,
    mut local: LocalVolume,
    is_fresh: bool,
    pod: &PodRef,
) -> Result<PathBuf, String> {
    let claim = claimed.volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.name.clone()).unwrap_or_default();
    if !local.is_made {
        if !is_fresh {
            return Err("it cannot be initialized while no master is reachable".to_owned());
        }
        let bytes = context.local.make(&local).await?;
        if let Some(reason) = context.local.unlimited_because() {
            let message = format!(
                "The volume of claim {claim:?} is a plain directory, so its size limit is not enforced: {reason}"
            );
            context.record_event(pod, false, "VolumeWithoutLimit", message);
        }
        // A copy counts as smaller than its claim until it has grown to that, when it is mounted: its file may have that size
        // already, and its file system not.
        let bytes = if local.copy_of.is_some() { bytes.min(local.bytes.saturating_sub(1)) } else { bytes };
        claimed.volume = record_size(context, &claimed.volume, bytes).await?;
        (local.is_made, local.is_growing) = (true, claims::is_growing(&claimed.volume));
    }
    let mounted = context.local.mount(&local).await?;
    if mounted.has_grown && is_fresh {
        claimed.volume = record_size(context, &claimed.volume, local.bytes).await?;
    }
    if let Some(reason) = mounted.problem {
        let message = format!("Failed to expand the volume of claim {claim:?}: {reason}");
        context.record_event(pod, true, "VolumeResizeFailed", message);
    }
    Ok(mounted.path)
}

/// Takes a volume from a pod, whose name for it is `name`. Local ones stay mounted until no pod uses them.
///
/// # Errors
/// With a message for the pod's event.
pub(crate) async fn take_back(context: &Context, uid: &str, name: &str, claimed: &ClaimedVolume) -> Result<(), String> {
    let Some(spec) = &claimed.volume.spec else { return Ok(()) };
    if spec.nfs.is_some() || spec.csi.is_some() {
        // This stops a backup that reads the mount, and fails if there is none.
        let _ = context.unmounting.send(claimed.path.clone());
    }
    if spec.nfs.is_some() {
        // Also for a pod that has ended before it got the volume: the server may have stopped answering once it was mounted.
        return nfs::unmount(&context.folders.mounts_dir(uid).join(name)).await;
    }
    if spec.csi.is_some() && !claims::is_local(&claimed.volume) {
        return csi::unpublish(context, uid, &claimed.volume).await;
    }
    Ok(())
}

/// Records in the API that the data of a volume exist, and with which size. Nothing uses them before: data that are missing
/// later must never be taken for new ones.
pub(crate) async fn record_size(
    context: &Context,
    volume: &PersistentVolume,
    bytes: u64,
) -> Result<PersistentVolume, String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let known = volume.metadata.annotations.as_ref().and_then(|annotations| annotations.get(claims::MADE));
    let made = known.cloned().unwrap_or_else(|| time::format(base::clock::now()));
    let mut annotations = json!({claims::MADE: made, claims::SIZE: bytes.to_string()});
    if context.local.unlimited_because().is_some() {
        annotations[claims::USED] = json!("0");
    }
    let patch = json!({"metadata": {"uid": volume.metadata.uid, "annotations": annotations}});
    let path = format!("/api/v1/persistentvolumes/{name}");
    let patched = context.client.patch(&path, PatchKind::Merge, &patch).await.map_err(|error| error.to_string())?;
    views::from_value(patched).map_err(|error| error.to_string())
}
