//! Where the volumes of a pod are on this node, for measuring them.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::{Pod, Volume};
use placement::claims;
use pods::view;

use crate::claimed::ClaimedVolumes;
use crate::claims::is_provided;
use crate::local::LocalVolume;
use crate::pod_folders::PodFolders;
use crate::setup::volume_path;

/// A volume of a pod on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Its name in the pod.
    pub name: String,
    /// The name of its PersistentVolumeClaim.
    pub claim: Option<String>,
    /// Its directory, which may not exist yet.
    pub path: PathBuf,
    /// What provides it.
    pub backing: Backing,
}

/// What provides a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backing {
    /// A directory that counts as the pod's ephemeral storage: an emptyDir on disk, or a ConfigMap.
    Ephemeral,
    /// Any other directory that the agent creates for the pod.
    Agent,
    /// A local volume of this size. Unless it is a plain directory, its file system is mounted at the path's parent.
    Local(u64),
    /// A server, a driver or a path of the machine. Any access may block indefinitely.
    External,
}

/// The volumes of a pod, without hostPaths and block devices. Accesses no external volume.
pub fn locations(folders: &PodFolders, pod: &Pod) -> Vec<Location> {
    let mut claimed = None;
    let locate = |volume: &Volume| {
        let (path, backing) = if is_provided(pod, volume) {
            let uid = pod.metadata.uid.as_deref().unwrap_or_default();
            let claimed = claimed.get_or_insert_with(|| ClaimedVolumes::read(folders, uid));
            let provided = &claimed.0.get(&volume.name)?.volume;
            if provided.spec.as_ref()?.volume_mode.as_deref() == Some("Block") {
                return None;
            }
            let local = LocalVolume::of(provided).and_then(Result::ok);
            (claimed.path(volume)?, local.map_or(Backing::External, |local| Backing::Local(local.bytes)))
        } else if volume.host_path.is_none() {
            let on_disk = volume.empty_dir.as_ref().is_some_and(|source| source.medium.as_deref() != Some("Memory"));
            let backing = if on_disk || volume.config_map.is_some() { Backing::Ephemeral } else { Backing::Agent };
            (volume_path(folders, pod, volume), backing)
        } else {
            return None;
        };
        let claim = claims::of_volume(pod, volume).map(|claim| claim.name);
        Some(Location { name: volume.name.clone(), claim, path, backing })
    };
    view::spec(pod).volumes.iter().flatten().filter_map(locate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volumes_are_classified_by_their_backing_storage() {
        let dir = tempfile::tempdir().unwrap();
        let folders = PodFolders::open(dir.path(), None, "c", "n", false).unwrap();
        let claim = |name: &str| json!({"name": name, "persistentVolumeClaim": {"claimName": format!("{name}-claim")}});
        let volumes = json!([
            {"name": "disk", "emptyDir": {}}, {"name": "memory", "emptyDir": {"medium": "Memory"}},
            {"name": "config", "configMap": {"name": "c"}}, {"name": "secret", "secret": {"secretName": "s"}},
            {"name": "host", "hostPath": {"path": "/"}}, claim("nfs"), claim("block"), claim("pending"),
        ]);
        let pod = json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"containers": [], "volumes": volumes}});
        let claimed = json!({
            "nfs": {"path": "/mounts/nfs", "volume": {"spec": {"nfs": {"server": "s", "path": "/"}}}},
            "block": {"path": "/device", "volume": {"spec": {"volumeMode": "Block"}}},
        });
        folders.save_claimed_volumes("u", &claimed).unwrap();
        let found = locations(&folders, &serde_json::from_value(pod).unwrap());
        let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.backing, it.claim.as_deref())).collect();
        let expected = [
            ("disk", Backing::Ephemeral, None),
            ("memory", Backing::Agent, None),
            ("config", Backing::Ephemeral, None),
            ("secret", Backing::Agent, None),
            ("nfs", Backing::External, Some("nfs-claim")),
        ];
        assert_eq!(found, expected);
    }
}
