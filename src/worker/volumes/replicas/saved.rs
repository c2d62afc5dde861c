//! What a node saves about a replica, in `NAME.replica`.
//!
//! The file has two slots that are overwritten in turn, so a primary can save its fence even on a full disk.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use replica_model::api::Comparison;
use replica_model::{Attachments, Record, Version};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::local::Stamp;

const SLOT_BYTES: usize = 8192;
const HASH_BYTES: usize = 32;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Saved {
    /// The number of this write.
    pub sequence: u64,
    /// The name and the uid of the PersistentVolume.
    pub volume: String,
    pub uid: String,
    /// Whether that is gone. The node has then retired the record by itself.
    pub is_orphan: bool,
    /// Whether its reclaim policy is Retain.
    pub is_retained: bool,
    /// The size that the image is to have.
    pub bytes: u64,
    /// The size that the volume's data has; 0 before it is made.
    pub recorded_bytes: u64,
    /// The TCP port, and the minor number.
    pub port: u16,
    /// The newest epoch of masters that the node has seen.
    pub epoch: u64,
    pub record: Option<Record>,
    /// The boot to which `attachment` and `is_published` belong.
    pub boot: String,
    pub attachment: u64,
    /// Whether the device was configured in this attachment.
    pub is_attached: bool,
    pub is_published: bool,
    pub last_clean: Option<u64>,
    /// The files when they were last attached, expanded or cleanly detached.
    pub stamps: Option<[Stamp; 2]>,
    /// The last pairing for which it has connected, with its own address and the peer's.
    pub connection: Option<(Version, [SocketAddr; 2])>,
    /// See [`replica_model::LocalState::connected_attachments`].
    pub connected_attachments: Option<Attachments>,
    /// Whether the image was created empty, and no synchronization has completed it.
    pub is_incomplete: bool,
    /// Whether the image was created empty, and no record has counted it as current.
    pub was_never_current: bool,
    /// When it was first the primary of two current copies, in Unix seconds. The first comparison is due one interval later.
    pub first_in_sync: Option<i64>,
    /// The last comparison that it has completed.
    pub comparison: Option<Comparison>,
}

pub(super) fn path(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.replica"))
}

/// The volumes that have such a file.
pub(super) fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".replica")?.to_owned())).collect()
}

impl Saved {
    /// The last complete write; `None` if there is none.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let slots = bytes.chunks_exact(SLOT_BYTES).map(|slot| slot.split_at(SLOT_BYTES - HASH_BYTES));
        let intact = slots.filter(|(text, hash)| Sha256::digest(text)[..] == **hash);
        let all = intact.map(|(text, _)| serde_json::from_slice(text)).collect::<Result<Vec<Self>, _>>()?;
        Ok(all.into_iter().max_by_key(|saved| saved.sequence))
    }

    /// Writes and syncs the slot of its sequence number.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let mut slot = serde_json::to_vec(self)?;
        if slot.len() > SLOT_BYTES - HASH_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        slot.resize(SLOT_BYTES - HASH_BYTES, b' ');
        slot.extend(Sha256::digest(&slot));
        match File::options().write(true).open(path) {
            Ok(file) => file.write_all_at(&slot, self.sequence % 2 * SLOT_BYTES as u64).and_then(|()| file.sync_all()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let draft = path.with_extension("replica-new");
                fs::write(&draft, slot.repeat(2))?;
                File::open(&draft)?.sync_all()?;
                fs::rename(draft, path)?;
                path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_write_leaves_the_previous_state() {
        let folder = tempfile::tempdir().unwrap();
        let (path, state) = (path(folder.path(), "v"), |sequence| Saved { sequence, ..Saved::default() });
        assert_eq!(Saved::read(&path).unwrap(), None);
        (0..3).for_each(|sequence| state(sequence).write(&path).unwrap());
        assert_eq!((Saved::read(&path).unwrap(), names(folder.path())), (Some(state(2)), vec!["v".to_owned()]));
        File::options().write(true).open(&path).unwrap().write_all_at(&[0; 512], 4096).unwrap();
        assert_eq!(Saved::read(&path).unwrap(), Some(state(1)));
    }
}
