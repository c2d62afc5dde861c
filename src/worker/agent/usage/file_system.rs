//! The size and the free space of a file system.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The size and the free space of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileSystem {
    /// Its size.
    pub capacity_bytes: u64,
    /// What users other than root can still write.
    pub available_bytes: u64,
    /// What its files take. The blocks reserved for root are neither used nor available.
    pub used_bytes: u64,
    /// Its number of inodes; 0 if it has no fixed number.
    pub inodes: u64,
    /// How many of them are free.
    pub inodes_free: u64,
}

impl FileSystem {
    /// The file system that contains `path`.
    ///
    /// # Errors
    /// Those of `statvfs`.
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Self {
            capacity_bytes: bytes(found.f_blocks),
            available_bytes: bytes(found.f_bavail),
            used_bytes: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            inodes: found.f_files,
            inodes_free: found.f_ffree,
        })
    }

    /// The inodes in use.
    pub fn inodes_used(&self) -> u64 {
        self.inodes.saturating_sub(self.inodes_free)
    }
}

/// Whether a directory is on another file system than its parent.
pub fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    device(path).zip(path.parent().and_then(device)).is_some_and(|(own, parent)| own != parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_is_measured_through_any_of_its_directories() {
        let dir = tempfile::tempdir().unwrap();
        let found = FileSystem::of(dir.path()).unwrap();
        assert!(found.capacity_bytes > 0 && found.used_bytes + found.available_bytes <= found.capacity_bytes);
        assert!(FileSystem::of(&dir.path().join("missing")).is_err());
        assert!(is_mount_point(Path::new("/proc")) && !is_mount_point(dir.path()));
    }
}
