//! SELinux labels of volumes. An engine with `--selinux-enabled` denies containers all files without a container label,
//! and does not label the mounts that its API is given.

use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod, Volume};
use placement::claims;
use pods::view;
use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::claimed::ClaimedVolumes;
use crate::payload::is_refreshed;
use crate::pod_folders::PodFolders;
use crate::setup::volume_path;
use crate::tree;

const ATTRIBUTE: &str = "security.selinux";
/// The label that Docker's mount option `z` gives. It has no categories, so pods can share a volume.
const LABEL: &[u8] = b"system_u:object_r:container_file_t:s0\0";

/// Labels the volumes of a container, and the `files` that the agent mounts beside them. New files inherit the label.
///
/// # Errors
/// With a message for the container's status.
pub fn label_volumes(folder: &PodFolders, pod: &Pod, container: &Container, files: Vec<PathBuf>) -> Result<(), String> {
    let claimed = ClaimedVolumes::read(folder, pod.metadata.uid.as_deref().unwrap_or_default());
    let volumes = view::spec(pod).volumes.iter().flatten().filter(|volume| {
        container.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name)
            && is_labeled(volume, claimed.0.get(&volume.name).map(|claimed| &claimed.volume))
    });
    volumes.map(|volume| volume_path(folder, pod, volume)).chain(files).try_for_each(|path| {
        label(&path).map_err(|error| format!("failed to set the SELinux label of {}: {error}", path.display()))
    })
}

/// Only files that exist for pods are labeled. Those of the node (`hostPath`, `local`) and of NFS servers keep their
/// labels, and so do read-only volumes of drivers, which often are directories of the node.
fn is_labeled(volume: &Volume, claimed: Option<&PersistentVolume>) -> bool {
    let Some(claimed) = claimed else { return volume.empty_dir.is_some() || is_refreshed(volume) };
    let read_only = volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true));
    let driver = claimed.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    claims::is_local(claimed) || driver.is_some_and(|source| !read_only && source.read_only != Some(true))
}

fn label(root: &Path) -> io::Result<()> {
    let mut buffer = [0; 1024];
    let present = match getxattr(root, ATTRIBUTE, &mut buffer[..]) {
        Ok(length) if buffer[..length] == *LABEL => return Ok(()),
        // Setting the present label again shows whether the file system takes labels, without a walk.
        Ok(length) => setxattr(root, ATTRIBUTE, &buffer[..length], XattrFlags::empty()),
        Err(rustix::io::Errno::NODATA) => Ok(()),
        Err(errno) => Err(errno),
    };
    let refused = match present.map_err(io::Error::from) {
        Ok(()) => tree::change_all(root, |entry| {
            setxattr(tree::path_of(entry), ATTRIBUTE, LABEL, XattrFlags::empty()).map_err(io::Error::from)
        })?,
        Err(error) if tree::is_refusal(&error) => Some(error),
        Err(error) => return Err(error),
    };
    if let Some(error) = refused {
        tracing::warn!(volume = %root.display(), %error, "failed to set the SELinux label of all files");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};
    use std::fs;

    #[test]
    fn host_path_local_and_nfs_volumes_are_not_relabeled() {
        let claim = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
        let read_only = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}});
        let nfs = json!({"server": "s", "path": "/"});
        for (volume, spec, expected) in [
            (json!({"name": "v", "emptyDir": {}}), Value::Null, true),
            (json!({"name": "v", "secret": {"secretName": "s"}}), Value::Null, true),
            (json!({"name": "v", "hostPath": {"path": "/etc"}}), Value::Null, false),
            (json!({"name": "v", "nfs": nfs}), Value::Null, false),
            (claim.clone(), json!({"csi": {"driver": "d", "volumeHandle": "h"}}), true),
            (claim.clone(), json!({"hostPath": {"path": "/etc"}}), false),
            (claim.clone(), json!({"local": {"path": "/home"}}), false),
            (claim.clone(), json!({"csi": {"driver": "d", "volumeHandle": "h", "readOnly": true}}), false),
            (read_only.clone(), json!({"csi": {"driver": "d", "volumeHandle": "h"}}), false),
            (read_only, json!({"csi": {"driver": claims::DRIVER, "volumeHandle": "h"}}), true),
            (claim, json!({"nfs": nfs}), false),
        ] {
            let claimed: Option<PersistentVolume> =
                (!spec.is_null()).then(|| from_value(json!({"spec": spec})).unwrap());
            assert_eq!(is_labeled(&from_value(volume.clone()).unwrap(), claimed.as_ref()), expected, "{volume} {spec}");
        }
    }

    #[test]
    fn a_volume_is_labeled_without_following_its_links() {
        testkit::require!(testkit::precondition::is_root(), "root");
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir_all(path("volume/inner")).unwrap();
        for file in ["volume/inner/file", "outside", "hosts"] {
            fs::write(path(file), "x").unwrap();
        }
        std::os::unix::fs::symlink(path("outside"), path("volume/link")).unwrap();
        label(&path("volume")).unwrap();
        label(&path("hosts")).unwrap();
        for name in ["volume", "volume/inner", "volume/inner/file", "volume/link", "hosts", "outside"] {
            let mut buffer = [0; 256];
            let length = rustix::fs::lgetxattr(path(name), ATTRIBUTE, &mut buffer[..]).unwrap_or(0);
            assert_eq!(buffer[..length] == *LABEL, name != "outside", "{name}");
        }
    }
}
