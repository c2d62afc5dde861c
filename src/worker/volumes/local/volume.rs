//! What the node needs to know of a local volume.

use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims;

use super::OTHERS;

/// A local volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LocalVolume {
    /// Its handle, which is the name of its files.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// Whether pods get it as a block device, without a file system.
    pub is_block: bool,
    /// Its file system, such as `ext4`.
    pub file_system: String,
    /// The number of files that a restore puts into a new volume; otherwise 0.
    pub restored_inodes: u64,
    /// Whether it takes its room from the beginning.
    pub reserved: bool,
    /// Whether its data were made before.
    pub is_made: bool,
    /// Whether a person has written it, to get at data that exist.
    pub is_by_hand: bool,
    /// The size that its file has had; 0 before its data are made.
    pub recorded_bytes: u64,
    /// Whether its file system is smaller than it is to be.
    pub is_growing: bool,
    /// The snapshot or volume that it begins as a copy of.
    pub copy_of: Option<String>,
    /// The size that the file of that one has had.
    pub copy_bytes: u64,
    /// Options with which it is mounted.
    pub mount_options: Vec<String>,
    /// Whether the API says that it may be used only through DRBD.
    pub is_replicated: bool,
    /// That device, once `LocalVolumes::resolve` has found it.
    pub replica_device: Option<String>,
}

impl LocalVolume {
    /// Reads a volume; `None` for one of another driver.
    ///
    /// # Errors
    /// For a handle that cannot be the name of a file, which only a hand-made volume has.
    pub fn of(volume: &PersistentVolume) -> Option<Result<Self, String>> {
        let spec = volume.spec.as_ref()?;
        let source = spec.csi.as_ref().filter(|_| claims::is_local(volume))?;
        let name = source.volume_handle.clone();
        if !claims::is_file_name(&name) || OTHERS.contains(&name.as_str()) {
            return Some(Err(format!("invalid volumeHandle {name:?}: use letters, digits and hyphens")));
        }
        let annotations = volume.metadata.annotations.as_ref();
        let attribute = |name: &str| source.volume_attributes.as_ref()?.get(name);
        Some(Ok(Self {
            name,
            bytes: u64::try_from(claims::capacity_bytes(volume)).unwrap_or(0),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            file_system: source.fs_type.clone().filter(|kind| !kind.is_empty()).unwrap_or_else(|| "ext4".to_owned()),
            restored_inodes: 0,
            reserved: claims::reserved_bytes(volume) > 0,
            is_made: annotations.is_some_and(|all| all.contains_key(claims::MADE)),
            is_by_hand: !claims::is_provisioned(volume),
            recorded_bytes: claims::recorded_bytes(volume).and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0),
            is_growing: claims::is_growing(volume),
            copy_of: attribute(claims::COPY_OF).cloned(),
            copy_bytes: attribute(claims::COPY_BYTES).and_then(|bytes| bytes.parse().ok()).unwrap_or(0),
            mount_options: spec.mount_options.clone().unwrap_or_default(),
            is_replicated: claims::replicas::is_replicated(volume),
            replica_device: None,
        }))
    }

    /// Whether its replica's device is still smaller than it is to be: both copies have to grow first.
    pub fn awaits_replicas(&self) -> bool {
        self.replica_device.as_ref().is_some_and(|device| crate::drbd::device_bytes(device) < self.bytes / 4096 * 4096)
    }
}
