//! File systems in memory (tmpfs), for volumes that must not reach a disk.

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Mounts a tmpfs at `folder`, which exists, unless something is mounted there already. `options` are those of tmpfs,
/// such as `mode=0700`; without a size it takes up to half of the machine's memory.
pub fn mount_at(folder: &Path, options: &str) -> io::Result<()> {
    if is_mounted(folder) {
        return Ok(());
    }
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    Ok(mount(Some("barque"), folder, Some("tmpfs"), flags, Some(options))?)
}

/// Whether `folder` is a mount point.
pub fn is_mounted(folder: &Path) -> bool {
    let Some(parent) = folder.parent() else { return false };
    let device = |path: &Path| fs::symlink_metadata(path).map(|found| found.dev());
    match (device(folder), device(parent)) {
        (Ok(own), Ok(above)) => own != above,
        (Err(error), _) if error.kind() == io::ErrorKind::NotFound => false,
        // After an I/O error, XFS refuses every `stat`. What is mounted on it, or is such a file system, still has to be
        // unmounted.
        _ => super::is_listed(folder).unwrap_or(false),
    }
}

/// Unmounts what is mounted at `folder`, with everything below it. Containers that have it mounted keep it.
pub fn unmount(folder: &Path) -> io::Result<()> {
    match umount2(folder, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        // Nothing is mounted there.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        // An agent without the permission to mount has mounted nothing.
        Err(Errno::EPERM) if !is_mounted(folder) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
