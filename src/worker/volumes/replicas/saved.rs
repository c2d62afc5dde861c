//! The state that a node saves about one replica of a volume, in the file `HANDLE.replica` beside the volume's image.
//!
//! The *image* is the file with the volume's data, and `HANDLE` is the name that all files of the volume share. DRBD is
//! the kernel module that copies writes from the *primary* replica to the *secondary* on another node. The masters'
//! *record* names those two nodes, and is *retired* when the volume is no longer replicated.
//!
//! An *attachment* is one period in which the image is attached to a DRBD device. A *pairing* is the masters'
//! permission for one connection between the volume's two replicas.
//!
//! The file has two slots of a fixed size, each with JSON and its checksum. They are overwritten in turn, so a torn
//! write leaves the previous state. A write also needs no free space. That matters because a primary has to save a new
//! record before its suspended I/O resumes, even on a full disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use replica_model::api::Comparison;
use replica_model::{Attachments, Record, Version};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::drbd::Addresses;
use crate::local::Stamps;

const SLOTS: usize = 2;
const SLOT_BYTES: usize = 8192;
/// A slot has its JSON, padded with spaces to this length, and then the 32 bytes of the padded JSON's SHA-256.
const JSON_BYTES: usize = SLOT_BYTES - 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Saved {
    /// Counts the writes. The slot with the higher number is the newer one.
    pub sequence: u64,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The uid of the PersistentVolume. It is empty until the masters have answered.
    pub uid: String,
    /// Whether the PersistentVolume is gone. The node has then retired the record by itself.
    pub is_orphan: bool,
    /// Whether the PersistentVolume's reclaim policy is Retain.
    pub is_retained: bool,
    /// The size that the image should have.
    pub bytes: u64,
    /// The size that the PersistentVolume records for its data. It is 0 until the image was first created.
    pub recorded_bytes: u64,
    /// The replica's TCP port, which is also the minor number of its device.
    pub port: u16,
    /// The newest epoch of masters that the node has seen. The epoch grows when masters are restored from a backup.
    pub epoch: u64,
    /// The masters' newest record of which node is the primary. The node acts only on this saved copy.
    pub record: Option<Record>,
    /// The kernel's id of the boot to which `attachment` and `is_published` belong.
    pub boot: String,
    /// The random id of the present or next attachment.
    pub attachment: u64,
    /// Whether the device should exist. It is set just before the device is configured, and cleared when the attachment
    /// ends. If it is set although there is no device, something else has removed that, which counts as a crash.
    pub is_attached: bool,
    /// Whether pods may be using the device.
    pub is_published: bool,
    /// The id of the previous attachment, if that ended cleanly: the node removed the device itself, and synced the
    /// files. It is cleared on attaching. The node sends it when it registers its next attachment. Without it, the
    /// masters assume a crash, and require a full synchronization.
    pub last_clean: Option<u64>,
    /// The inode, length and change time of the image and of DRBD's metadata file, from when they were last attached,
    /// expanded or cleanly detached. They show whether somebody else has changed the files since.
    pub stamps: Option<Stamps>,
    /// The last pairing for which the node has connected, and the addresses of that connection.
    pub connection: Option<(Version, Addresses)>,
    /// The attachments of both nodes when this secondary was last connected. As long as neither of them has ended, an
    /// interrupted resynchronization can resume instead of starting over.
    pub connected_attachments: Option<Attachments>,
    /// Whether the image was created empty, and no synchronization has completed it.
    pub is_incomplete: bool,
    /// Whether the image was created empty, and no record has counted it as having all writes. Such an image has no
    /// writes of its own, so it is not kept for `barque volume recover` when it is deleted.
    pub was_never_current: bool,
    /// When this node was first the primary of two copies in sync, in Unix seconds.
    pub first_in_sync: Option<i64>,
    /// The last comparison of both copies that this node has completed.
    pub comparison: Option<Comparison>,
}

/// Returns the path of the saved state for the volume with this handle.
pub(super) fn path(folder: &Path, handle: &str) -> PathBuf {
    folder.join(format!("{handle}.replica"))
}

/// Returns the handles of the volumes that have a saved state in a folder. Errors are ignored.
pub(super) fn handles(folder: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut handles = Vec::new();
    for entry in entries.flatten() {
        if let Some(file_name) = entry.file_name().to_str()
            && let Some(handle) = file_name.strip_suffix(".replica")
        {
            handles.push(handle.to_owned());
        }
    }
    handles
}

impl Saved {
    /// Returns the state of the last complete write, or `None` if there is none.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut intact_slots: Vec<Self> = Vec::new();
        for slot in bytes.as_chunks::<SLOT_BYTES>().0 {
            let (json, checksum) = slot.split_at(JSON_BYTES);
            if Sha256::digest(json)[..] == *checksum {
                intact_slots.push(serde_json::from_slice(json)?);
            }
        }
        Ok(intact_slots.into_iter().max_by_key(|saved| saved.sequence))
    }

    /// Writes and syncs the slot that the sequence number selects. Creates the file if it is missing.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let slot = self.encode_slot()?;
        let file = match File::options().write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return create_file(path, &slot),
            Err(error) => return Err(error),
        };
        let slot_index = self.sequence % SLOTS as u64;
        file.write_all_at(&slot, slot_index * SLOT_BYTES as u64)?;
        file.sync_all()
    }

    fn encode_slot(&self) -> io::Result<Vec<u8>> {
        let mut slot = serde_json::to_vec(self)?;
        if slot.len() > JSON_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        slot.resize(JSON_BYTES, b' ');
        let checksum = Sha256::digest(&slot);
        slot.extend(checksum);
        Ok(slot)
    }
}

/// Creates the file atomically, with the same content in both slots.
fn create_file(path: &Path, slot: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("replica-new");
    fs::write(&draft, slot.repeat(SLOTS))?;
    File::open(&draft)?.sync_all()?;
    fs::rename(draft, path)?;
    if let Some(folder) = path.parent() {
        File::open(folder)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_write_leaves_the_previous_state() {
        let folder = tempfile::tempdir().unwrap();
        let path = path(folder.path(), "v");
        let state = |sequence| Saved { sequence, ..Saved::default() };
        assert_eq!(Saved::read(&path).unwrap(), None);
        (0..3).for_each(|sequence| state(sequence).write(&path).unwrap());
        assert_eq!(Saved::read(&path).unwrap(), Some(state(2)));
        assert_eq!(handles(folder.path()), ["v"]);
        File::options().write(true).open(&path).unwrap().write_all_at(&[0; 512], 4096).unwrap();
        assert_eq!(Saved::read(&path).unwrap(), Some(state(1)));
    }

    #[test]
    fn stamps_keep_the_released_format() {
        let released = serde_json::json!([[12, 4096, [1_700_000_000, 5]], [13, 512, [1_700_000_001, 6]]]);
        let stamps: Stamps = serde_json::from_value(released.clone()).unwrap();
        assert_eq!((stamps[0].inode, stamps[0].bytes), (12, 4096));
        assert_eq!(serde_json::json!(stamps), released);
    }
}
