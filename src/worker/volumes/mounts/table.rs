//! The kernel's list of mounts. Reading it touches no file system, whose server may be dead.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The mount points below a folder, by the kernel's list: nothing there is touched.
pub(crate) fn mounts_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let list = fs::read("/proc/self/mountinfo")?;
    Ok(base::mountinfo::parse(&list).map(|mount| mount.point()).filter(|point| point.starts_with(folder)).collect())
}

/// Whether something is mounted at this path, by the same list.
pub fn is_listed(point: &Path) -> io::Result<bool> {
    // The kernel lists paths without links. Only the folder around it may be touched.
    let real = point.parent().and_then(|folder| Some(folder.canonicalize().ok()?.join(point.file_name()?)));
    let point = real.as_deref().unwrap_or(point);
    Ok(mounts_below(point)?.iter().any(|known| known == point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mount_points_are_listed() {
        assert!(is_listed(Path::new("/")).unwrap() && !is_listed(Path::new("/nowhere")).unwrap());
    }
}
