//! The folder of a node's volumes: in the agent's data folder, or on a disk that a person has named for them.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;

/// A file in a folder on another disk, by which that disk is recognized.
const MARKER: &str = ".barque-volumes";

/// The file in the agent's data folder that names the folder on another disk, once it has the marker.
pub(super) const RECORD: &str = "volumes-folder";

/// The folder for volumes in the agent's data folder.
pub(super) const FOLDER: &str = "volumes";

/// A folder for volumes.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    path: PathBuf,
    data_dir: PathBuf,
    /// Whether the folder is on a disk that may be missing.
    is_marked: bool,
}

impl Place {
    /// The folder in the agent's data folder.
    pub fn own(data_dir: &Path) -> Self {
        let path = data_dir.join(FOLDER);
        // Whoever uses it finds out.
        let _ = create(&path);
        Self { path, data_dir: data_dir.to_owned(), is_marked: false }
    }

    /// A folder of this node alone on another disk. It is created once: if it is missing later, so is the disk.
    pub fn on_disk(disk: &Path, cluster: &str, node: &str, data_dir: &Path) -> Self {
        let path = disk.join(cluster).join(node);
        let record = data_dir.join(RECORD);
        let is_known = fs::read_to_string(&record).is_ok_and(|known| Path::new(&known) == path);
        if !is_known && let Err(error) = mark(&path, &record) {
            tracing::warn!(folder = %path.display(), %error, "failed to create volumes directory; no new volumes are provisioned on this node");
        }
        Self { path, data_dir: data_dir.to_owned(), is_marked: true }
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The agent's data folder.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Fails if the folder's file system has shut down, as XFS does after an I/O error. All files then seem to be missing.
    pub fn check_readable(&self) -> Result<(), String> {
        match fs::metadata(&self.path) {
            Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => Err(format!(
                "the disk of the volumes directory {} has failed ({error}): `dmesg` on the node shows its errors",
                self.path.display()
            )),
            _ => Ok(()),
        }
    }

    /// Whether the folder can be used now.
    ///
    /// # Errors
    /// When its disk is missing, or has failed.
    pub fn check(&self) -> Result<(), String> {
        self.check_readable()?;
        if !self.is_marked || self.path.join(MARKER).is_file() {
            return Ok(());
        }
        Err(format!(
            "volumes directory {} not found: check that its disk is mounted. If the disk was replaced, delete {} and \
             restart the agent",
            self.path.display(),
            self.data_dir.join(RECORD).display()
        ))
    }
}

/// Creates a folder that only its owner may enter: pods reach their volumes by mounts, and never through it.
fn create(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn mark(path: &Path, record: &Path) -> io::Result<()> {
    create(path)?;
    fs::File::create(path.join(MARKER))?.sync_all()?;
    let mut file = fs::File::create(record)?;
    file.write_all(path.as_os_str().as_encoded_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmounted_disk_is_not_mistaken_for_an_empty_one() {
        let (disk, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let open = || Place::on_disk(disk.path(), "c", "n", data.path());
        open().check().unwrap();
        let place = open();
        place.check().unwrap();
        // Below the mount point of a missing disk is an empty folder.
        fs::remove_dir_all(disk.path().join("c")).unwrap();
        assert!(place.check().is_err() && open().check().unwrap_err().contains("check that its disk is mounted"));
        assert!(!disk.path().join("c").exists(), "nothing is made in its place");
        Place::own(data.path()).check().unwrap();

        let record = data.path().join(RECORD);
        assert!(open().check().unwrap_err().contains(&format!("delete {} and restart", record.display())));
        fs::remove_file(record).unwrap();
        open().check().unwrap();
    }
}
