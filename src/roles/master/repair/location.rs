//! Where a master's directories were at its start. Tells an accident, which the master undoes, from a deliberate removal.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::{Error, Options, record};

/// The directories of a running master.
pub struct Location {
    dir: PathBuf,
    config_file: Option<PathBuf>,
    /// The master's directory, its data folder and its database. Each may be a mount point or a link.
    folders: [Folder; 3],
    /// The directory of the key file, which may be on a disk of its own.
    keys: Folder,
}

struct Folder {
    path: PathBuf,
    /// The path without links.
    target: PathBuf,
    /// The device and inode of the directory.
    inode: (u64, u64),
    /// The mount through which that directory was last reached.
    mount: AtomicU64,
}

impl Folder {
    fn at(path: PathBuf) -> Result<Self, Error> {
        let target = path.canonicalize().map_err(Error::file("resolve", &path))?;
        let mount = mount_of(&target).map_err(Error::file("read", &path))?;
        let inode = inode_of(&target).map_err(Error::file("read", &path))?;
        Ok(Self { path, target, inode, mount: AtomicU64::new(mount) })
    }

    /// Whether the path still leads to the same disk, even if the directory was deleted.
    fn is_mounted(&self) -> Result<bool, Error> {
        let mount = mount_of(&self.target).map_err(Error::file("read", &self.path))?;
        // A bind mount of a directory onto itself changes the mount, but hides nothing.
        if inode_of(&self.target).is_ok_and(|inode| inode == self.inode) {
            self.mount.store(mount, Ordering::Relaxed);
        }
        Ok(mount == self.mount.load(Ordering::Relaxed))
    }
}

impl Location {
    /// The location of a master that has opened its database.
    pub fn of(options: &Options) -> Result<Self, Error> {
        let data = options.dir.join(record::DATA);
        let folders = [Folder::at(options.dir.clone())?, Folder::at(data.clone())?, Folder::at(data.join("db"))?];
        let key_file = options.dir.join(record::KEYS);
        let mut keys = key_file.canonicalize().map_err(Error::file("resolve", &key_file))?;
        keys.pop();
        Ok(Self {
            dir: options.dir.clone(),
            config_file: options.config_file.clone(),
            folders,
            keys: Folder::at(keys)?,
        })
    }

    /// Whether the disk of the keys is still mounted. Otherwise they must not be written: the disk below may be unencrypted.
    ///
    /// # Errors
    /// [`Error::File`] if the check has failed.
    pub fn has_disk_of_keys(&self) -> Result<bool, Error> {
        self.keys.is_mounted()
    }

    /// Checks that the master may write its files here.
    ///
    /// # Errors
    /// [`Error::DirectoryGone`] after a deliberate removal; [`Error::File`] if the check has failed.
    pub fn check(&self) -> Result<(), Error> {
        for folder in &self.folders {
            if !folder.is_mounted()? {
                return Err(Error::DirectoryGone { place: folder.path.clone(), how: "was unmounted or mounted over" });
            }
        }
        let is_gone = |path: &Path| matches!(path.try_exists(), Ok(false));
        if is_gone(&self.dir.join(record::FILE)) && self.config_file.as_deref().is_some_and(is_gone) {
            let how = "was moved or deleted together with the configuration file";
            return Err(Error::DirectoryGone { place: self.dir.clone(), how });
        }
        Ok(())
    }

    /// Creates the master's directory and its data folder, if they were lost by accident.
    ///
    /// # Errors
    /// As [`Location::check`].
    pub fn prepare(&self) -> Result<(), Error> {
        self.check()?;
        let [own, data, _database] = &self.folders;
        for folder in [own, data] {
            // The first attempt fails for a link whose target was deleted.
            base::files::create_private_folder(&folder.path)
                .or_else(|_| base::files::create_private_folder(&folder.target))
                .map_err(|error| Error::file("create", &folder.path)(error.source))?;
        }
        Ok(())
    }
}

fn inode_of(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

/// The mount that has `path`, or would have it once it is created. Before Linux 5.8, its device.
fn mount_of(path: &Path) -> io::Result<u64> {
    for ancestor in path.ancestors() {
        let mount = match statx(CWD, ancestor, AtFlags::empty(), StatxFlags::MNT_ID) {
            Ok(found) if found.stx_mask & StatxFlags::MNT_ID.bits() != 0 => Ok(found.stx_mnt_id),
            Ok(_) | Err(rustix::io::Errno::NOSYS) => fs::metadata(ancestor).map(|found| found.dev()),
            Err(errno) => Err(errno.into()),
        };
        if !matches!(&mount, Err(error) if error.kind() == ErrorKind::NotFound) {
            return mount;
        }
    }
    Err(ErrorKind::NotFound.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_mount_counts_as_an_unmount_only_if_the_directory_is_gone() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        fs::create_dir(&path).unwrap();
        let folder = Folder::at(path.clone()).unwrap();
        let change_mount = || folder.mount.fetch_add(1, Ordering::Relaxed);
        change_mount();
        assert!(folder.is_mounted().unwrap(), "a bind mount onto itself");
        fs::remove_dir(&path).unwrap();
        assert!(folder.is_mounted().unwrap(), "a deletion after that");
        change_mount();
        assert!(!folder.is_mounted().unwrap());
    }
}
