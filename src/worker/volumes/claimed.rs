//! The record of the volumes that a pod has got from the cluster: those of its claims, and those of servers and drivers that it
//! names itself. It lies in the pod's folder, so that the pod starts again while no master answers, and nothing stays mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use k8s_openapi::api::core::v1::{PersistentVolume, Volume};
use placement::claims;
use serde::{Deserialize, Serialize};

use crate::local::{LocalVolume, is_device_of};
use crate::pod_folders::PodFolders;

/// A volume, as this node knows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClaimedVolume {
    #[serde(deserialize_with = "views::field")]
    pub volume: PersistentVolume,
    /// Where its data are on this node; empty until it is available.
    pub path: PathBuf,
}

impl ClaimedVolume {
    /// Whether it is the PersistentVolume of this name. An inline volume has no claim, and can have any name.
    pub fn is_persistent_volume(&self, name: &str) -> bool {
        self.volume.metadata.name.as_deref() == Some(name)
            && self.volume.spec.as_ref().is_some_and(|spec| spec.claim_ref.is_some())
    }
}

/// The volumes of a pod, by the names that the pod gives them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct ClaimedVolumes(pub BTreeMap<String, ClaimedVolume>);

impl views::View for ClaimedVolumes {}

/// Whether a pod has volumes of servers or drivers, which [`crate::take_back_claims`] must tell before its folder is deleted.
pub fn has_remote_volumes(folder: &PodFolders, uid: &str) -> bool {
    ClaimedVolumes::read(folder, uid).are_remote()
}

impl ClaimedVolumes {
    /// What is recorded for a pod; nothing without a record.
    pub fn read(folder: &PodFolders, uid: &str) -> Self {
        let bytes = fs::read(folder.claimed_volumes_file(uid)).ok();
        bytes.and_then(|bytes| views::from_bytes(&bytes).ok()).unwrap_or_default()
    }

    /// The records of all pods but one.
    fn read_all(folder: &PodFolders, but: Option<&str>) -> io::Result<Vec<Self>> {
        let (mut all, but) = (Vec::new(), but.map(|uid| folder.claimed_volumes_file(uid)));
        for file in folder.claimed_volumes_files()?.into_iter().filter(|file| Some(file) != but.as_ref()) {
            all.extend(Self::read_file(&file)?);
        }
        Ok(all)
    }

    fn read_file(file: &Path) -> io::Result<Option<Self>> {
        match fs::read(file) {
            Ok(bytes) => Ok(Some(views::from_bytes(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The local volumes that pods of this node use.
    pub fn in_use(folder: &PodFolders) -> io::Result<BTreeSet<String>> {
        Ok(Self::read_all(folder, None)?.iter().flat_map(Self::local).collect())
    }

    /// The uids of the pods that use a local volume.
    pub fn users(folder: &PodFolders, volume: &str) -> io::Result<Vec<String>> {
        let mut users = Vec::new();
        for file in folder.claimed_volumes_files()? {
            if Self::read_file(&file)?.is_some_and(|pod| pod.local().any(|name| name == volume)) {
                users.extend(file.parent().and_then(Path::file_name).map(|uid| uid.to_string_lossy().into_owned()));
            }
        }
        Ok(users)
    }

    /// The volumes of drivers and NFS servers that pods of this node use, as a Node's status names them; without those of one pod.
    pub fn attached(folder: &PodFolders, but: Option<&str>) -> io::Result<BTreeSet<String>> {
        let all = Self::read_all(folder, but)?;
        let volumes = all.iter().flat_map(|pod| pod.0.values()).map(|one| &one.volume);
        Ok(volumes.filter_map(|one| claims::volume_in_use(one).or_else(|| claims::nfs_volume_in_use(one))).collect())
    }

    /// Whether another pod of this node than `uid` has the volume of this name.
    pub fn has_other_user(folder: &PodFolders, uid: &str, name: &str) -> io::Result<bool> {
        let all = Self::read_all(folder, Some(uid))?;
        Ok(all.iter().flat_map(|pod| pod.0.values()).any(|one| one.is_persistent_volume(name)))
    }

    /// Whether some of them lie on servers, or belong to drivers.
    fn are_remote(&self) -> bool {
        let is_remote = |claimed: &ClaimedVolume| {
            let has_server = claimed.volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some());
            has_server || claims::volume_in_use(&claimed.volume).is_some()
        };
        self.0.values().any(is_remote)
    }

    /// Whether a path is the block device of a volume.
    pub fn has_device(&self, volume: &Volume, path: &Path) -> bool {
        let Some(claimed) = self.0.get(&volume.name) else { return false };
        match LocalVolume::of(&claimed.volume) {
            Some(local) => local.is_ok_and(|local| is_device_of(path, &local.name)),
            // A driver publishes a device as it wants to.
            None => fs::metadata(path).is_ok_and(|found| found.file_type().is_block_device()),
        }
    }

    /// Where the data of a volume are.
    pub fn path(&self, volume: &Volume) -> Option<PathBuf> {
        self.0.get(&volume.name).map(|claimed| claimed.path.clone()).filter(|path| !path.as_os_str().is_empty())
    }

    /// The local volumes among them, by the names of their files.
    fn local(&self) -> impl Iterator<Item = String> {
        self.0.values().filter_map(|claimed| Some(LocalVolume::of(&claimed.volume)?.ok()?.name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn record_is_read_and_written_in_the_format_of_earlier_releases() {
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv"},
            "spec": {"csi": {"driver": "d", "volumeHandle": "h", "volumeAttributes": {"a": "b"}}}});
        let record = json!({"data": {"volume": volume, "path": "/mnt/data"}});
        let read: ClaimedVolumes = views::from_value(&record).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), record);
    }
}
