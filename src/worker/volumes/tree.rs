//! A walk over all files of a volume, to change their attributes.
//!
//! A pod may use the volume meanwhile, and may replace a directory by a link. So each entry is opened first, and what is
//! changed is what was opened.

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, SFlag, fstat};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Applies `change` to everything in `root`, and last to `root` itself, which therefore shows whether a walk was
/// completed. Skips what the file system refuses, and returns the first refusal.
pub(crate) fn change_all(root: &Path, change: impl Fn(&OwnedFd) -> io::Result<()>) -> io::Result<Option<io::Error>> {
    let mut refused = None;
    let mut tolerate = |outcome: io::Result<()>| match outcome {
        Err(error) if is_refusal(&error) => {
            refused.get_or_insert(error);
            Ok(())
        }
        outcome => outcome,
    };
    let outcome = walk(root, change, &mut tolerate);
    tolerate(outcome)?;
    Ok(refused)
}

/// Whether the file system does not allow a change, as opposed to failing.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EPERM | Errno::EACCES | Errno::EROFS | Errno::EOPNOTSUPP | Errno::EINVAL))
}

fn walk(
    root: &Path,
    change: impl Fn(&OwnedFd) -> io::Result<()>,
    tolerate: &mut impl FnMut(io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    let opened = nix::fcntl::open(root, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
    // One descriptor for each directory on the way down.
    let mut directories = vec![(entries(&opened)?, opened.try_clone()?)];
    while let Some((names, directory)) = directories.last_mut() {
        let Some(name) = names.pop() else {
            directories.pop();
            continue;
        };
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let entry = match openat(directory.as_fd(), &name, flags, Mode::empty()) {
            Ok(entry) => entry,
            // It was deleted meanwhile.
            Err(Errno::ENOENT) => continue,
            Err(errno) => {
                tolerate(Err(errno.into()))?;
                continue;
            }
        };
        tolerate(change(&entry))?;
        tolerate(entries(&entry).map(|names| directories.push((names, entry))))?;
    }
    change(&opened)
}

/// The names in a directory; none for any other file.
fn entries(opened: &OwnedFd) -> io::Result<Vec<PathBuf>> {
    if SFlag::from_bits_truncate(fstat(opened)?.st_mode) & SFlag::S_IFMT != SFlag::S_IFDIR {
        return Ok(Vec::new());
    }
    fs::read_dir(path_of(opened))?.map(|entry| entry.map(|entry| entry.file_name().into())).collect()
}

/// A path to what was opened, wherever it is now.
pub(crate) fn path_of(opened: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", opened.as_raw_fd())
}
