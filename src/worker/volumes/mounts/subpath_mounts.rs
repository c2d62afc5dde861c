//! Bind mounts of volumes' subpaths, which the container engine mounts into a container instead of the subpaths
//! themselves.
//!
//! The engine resolves a path later than the agent has checked it, and by then the pod may have replaced a folder with
//! a link. So the agent mounts what it has checked at a place that no pod can change, and gives the engine that path.
//! Upstream does the same since CVE-2017-1002101 and CVE-2021-25741.

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{SFlag, fstat};
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// The name of the next mount point of this process.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// The subpath mounts for one container. Dropping it unmounts them; what the engine has mounted by then stays mounted.
pub struct SubpathMounts {
    folder: PathBuf,
    mount_points: Vec<PathBuf>,
    denied: bool,
}

impl SubpathMounts {
    /// Without a mount yet; mount points will be made in `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, mount_points: Vec::new(), denied: false }
    }

    /// Whether the agent lacked the permission for a mount, so that the engine resolves that subpath again.
    pub fn was_denied(&self) -> bool {
        self.denied
    }

    /// Mounts `subpath`, which was found at `path`, and returns the mount point; `path` itself where the agent may not
    /// mount.
    pub fn add(&mut self, subpath: &OwnedFd, path: PathBuf) -> io::Result<PathBuf> {
        let mount_point = self.folder.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
        let is_folder = SFlag::from_bits_truncate(fstat(subpath)?.st_mode) & SFlag::S_IFMT == SFlag::S_IFDIR;
        if is_folder {
            fs::create_dir(&mount_point)?;
        } else {
            fs::File::create_new(&mount_point)?;
        }
        self.mount_points.push(mount_point.clone());
        let source = format!("/proc/self/fd/{}", subpath.as_raw_fd());
        match mount(Some(source.as_str()), &mount_point, None::<&str>, MsFlags::MS_BIND, None::<&str>) {
            Ok(()) => Ok(mount_point),
            Err(Errno::EPERM) => {
                self.denied = true;
                Ok(path)
            }
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Drop for SubpathMounts {
    fn drop(&mut self) {
        for mount_point in &self.mount_points {
            if let Err(error) = unmount(mount_point) {
                tracing::warn!(mount_point = %mount_point.display(), %error, "failed to unmount subPath");
            }
        }
    }
}

/// Unmounts the subpaths in `folder` that a killed agent has left. Must be done before `folder` is deleted with its
/// contents, which would delete the files in the volumes.
pub(crate) fn unmount_all(folder: &Path) -> io::Result<()> {
    match fs::read_dir(folder) {
        Ok(entries) => entries.flatten().try_for_each(|entry| unmount(&entry.path())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn unmount(mount_point: &Path) -> io::Result<()> {
    // Made private first: otherwise mounts below it would be unmounted from the volume itself as well.
    let private = mount(None::<&str>, mount_point, None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>);
    match private.and_then(|()| umount2(mount_point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)) {
        // Nothing is mounted there, or this agent may not mount and so has mounted nothing.
        Ok(()) | Err(Errno::EINVAL | Errno::EPERM) => {}
        Err(errno) => return Err(errno.into()),
    }
    // Never with its contents: if it were still mounted, those would be the volume's.
    fs::remove_dir(mount_point).or_else(|_| fs::remove_file(mount_point))
}
