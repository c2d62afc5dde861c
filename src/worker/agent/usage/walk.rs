//! The disk usage of a directory tree, measured in bounded steps.
//!
//! The tree belongs to a pod, which may change it meanwhile. So a walk never resolves a path or follows a link, and holds
//! one file descriptor however wide or deep the tree is.

use rustix::fd::{AsFd, OwnedFd};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RawDir, SeekFrom, Stat};
use std::mem::MaybeUninit;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Directories below this depth are not entered.
const DEPTH_MAX: usize = 4096;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// What files take on a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files, directories and links.
    pub inodes: u64,
}

impl std::ops::Add for DiskUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(other.bytes), inodes: self.inodes.saturating_add(other.inodes) }
    }
}

/// A walk through a directory tree that stays on one file system, as `du -x` does.
#[derive(Debug)]
pub struct Walk {
    device: u64,
    /// The directory of the last level; `None` when the walk has ended.
    directory: Option<OwnedFd>,
    /// From the top to the current directory.
    levels: Vec<Level>,
    usage: DiskUsage,
    interrupted: bool,
}

#[derive(Debug)]
struct Level {
    inode: u64,
    /// The position of the next entry.
    position: u64,
}

/// Why the reading of a directory stopped.
enum Next {
    Pause,
    Child(OwnedFd, u64),
    Parent,
}

impl Walk {
    /// Starts a walk.
    ///
    /// # Errors
    /// When `path` is not a readable directory.
    pub fn new(path: &Path) -> std::io::Result<Self> {
        let (directory, stat) = open(CWD, path)?;
        let levels = vec![Level { inode: stat.st_ino, position: 0 }];
        Ok(Self { device: stat.st_dev, directory: Some(directory), levels, usage: usage_of(&stat), interrupted: false })
    }

    /// Visits at most `entries` more entries. Returns whether the walk has ended.
    pub fn advance(&mut self, mut entries: usize) -> bool {
        while let Some(directory) = self.directory.take() {
            self.directory = match self.read(&directory, &mut entries) {
                Next::Pause => {
                    self.directory = Some(directory);
                    return false;
                }
                Next::Child(child, inode) => {
                    self.levels.push(Level { inode, position: 0 });
                    Some(child)
                }
                Next::Parent => self.ascend(&directory),
            };
        }
        true
    }

    /// The usage of what was visited so far.
    pub fn usage(&self) -> DiskUsage {
        self.usage
    }

    /// Whether the walk ended early, because the directory that it was in was moved.
    pub fn was_interrupted(&self) -> bool {
        self.interrupted
    }

    fn read(&mut self, directory: &OwnedFd, entries: &mut usize) -> Next {
        let may_descend = self.levels.len() < DEPTH_MAX;
        let Some(level) = self.levels.last_mut() else { return Next::Parent };
        if level.position != 0 && rustix::fs::seek(directory, SeekFrom::Start(level.position)).is_err() {
            return Next::Parent;
        }
        // Small, because what follows a subdirectory is read again.
        let mut buffer = [MaybeUninit::<u8>::uninit(); 1024];
        let mut listing = RawDir::new(directory, &mut buffer);
        while *entries > 0 {
            let Some(Ok(entry)) = listing.next() else { return Next::Parent };
            level.position = entry.next_entry_cookie();
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            *entries -= 1;
            let Ok(stat) = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
            if stat.st_dev != self.device {
                continue;
            }
            self.usage = self.usage + usage_of(&stat);
            if may_descend
                && is_directory(&stat)
                && let Ok((child, opened)) = open(directory, name)
                && opened.st_dev == self.device
            {
                return Next::Child(child, opened.st_ino);
            }
        }
        Next::Pause
    }

    /// Leaves a directory. Returns its parent, if the walk continues there.
    fn ascend(&mut self, directory: &OwnedFd) -> Option<OwnedFd> {
        self.levels.pop();
        let expected = (self.device, self.levels.last()?.inode);
        let parent = open(directory, c"..").ok().filter(|(_, stat)| (stat.st_dev, stat.st_ino) == expected);
        self.interrupted = parent.is_none();
        parent.map(|(parent, _)| parent)
    }
}

fn open(parent: impl AsFd, name: impl rustix::path::Arg) -> std::io::Result<(OwnedFd, Stat)> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
    let stat = rustix::fs::fstat(&directory)?;
    Ok((directory, stat))
}

fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}

/// Each hard link counts for its part of the file, so that no set of visited inodes is needed.
fn usage_of(stat: &Stat) -> DiskUsage {
    // The types of these fields differ between architectures.
    let number = |value: i128| u64::try_from(value).unwrap_or(0);
    let links = if is_directory(stat) { 1 } else { number(stat.st_nlink.into()).max(1) };
    DiskUsage { bytes: number(stat.st_blocks.into()).saturating_mul(BLOCK_BYTES) / links, inodes: 1 }
}

/// The usage of a directory tree, or of its first `entries_max` entries; zero if it cannot be read.
pub fn directory_usage(path: &Path, entries_max: usize) -> DiskUsage {
    let Ok(mut walk) = Walk::new(path) else { return DiskUsage::default() };
    walk.advance(entries_max);
    walk.usage()
}

/// The usage of a log file and of its rotated predecessors `NAME.1`, `NAME.2` and so on, which may end in `.gz`.
pub fn rotated_file_usage(path: &Path) -> DiskUsage {
    let usage = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        let found = std::fs::symlink_metadata(name).ok()?;
        Some(DiskUsage { bytes: found.blocks().saturating_mul(BLOCK_BYTES), inodes: 1 })
    };
    let rotated =
        (1..=u16::MAX).map_while(|number| usage(&format!(".{number}")).or_else(|| usage(&format!(".{number}.gz"))));
    rotated.fold(usage("").unwrap_or_default(), |sum, file| sum + file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn bytes(path: &Path) -> u64 {
        fs::symlink_metadata(path).unwrap().blocks() * BLOCK_BYTES
    }

    #[test]
    fn disk_usage_does_not_depend_on_the_walks_batch_size() {
        let dir = tempfile::tempdir().unwrap();
        let mut paths = vec![dir.path().to_owned()];
        for outer in 0..60 {
            let parent = dir.path().join(format!("directory-{outer}"));
            fs::create_dir_all(parent.join("inner")).unwrap();
            paths.extend([parent.join("inner"), parent.clone()]);
            for file in [parent.join("a"), parent.join("inner/b"), dir.path().join(format!("file-{outer}"))] {
                fs::write(&file, [1; 5000]).unwrap();
                paths.push(file);
            }
        }
        let expected = DiskUsage { bytes: paths.iter().map(|path| bytes(path)).sum(), inodes: 301 };
        for step in [1, 7, 1000] {
            let mut walk = Walk::new(dir.path()).unwrap();
            let steps = (1..1000).find(|_| walk.advance(step)).unwrap();
            assert_eq!((walk.usage(), steps), (expected, 300 / step + 1), "{step}");
        }
        assert_eq!(directory_usage(dir.path(), 10).inodes, 11);
    }

    #[test]
    fn disk_usage_ignores_symlink_targets_extra_hard_links_and_sparse_holes() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = |name: &str| dir.path().join(name);
        fs::write(outside.path().join("large"), vec![1; 1 << 20]).unwrap();
        std::os::unix::fs::symlink(outside.path(), path("link")).unwrap();
        fs::write(path("file"), vec![1; 1 << 16]).unwrap();
        fs::hard_link(path("file"), path("same")).unwrap();
        fs::File::create(path("sparse")).unwrap().set_len(1 << 30).unwrap();
        let expected = bytes(dir.path()) + bytes(&path("link")) + bytes(&path("file"));
        assert_eq!(directory_usage(dir.path(), 100).bytes, expected);
        assert!(Walk::new(&path("link")).is_err());
    }

    #[test]
    fn tree_deeper_than_path_max_is_measured() {
        let dir = tempfile::tempdir().unwrap();
        let (name, mut directory) = ("d".repeat(200), open(CWD, dir.path()).unwrap().0);
        for _ in 0..50 {
            rustix::fs::mkdirat(&directory, name.as_str(), Mode::RWXU).unwrap();
            directory = open(&directory, name.as_str()).unwrap().0;
        }
        assert_eq!(directory_usage(dir.path(), 100).inodes, 51);
    }

    #[test]
    fn a_walk_does_not_follow_a_directory_out_of_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("tree/inner")).unwrap();
        let mut walk = Walk::new(&dir.path().join("tree")).unwrap();
        assert!(!walk.advance(1));
        fs::rename(dir.path().join("tree/inner"), dir.path().join("moved")).unwrap();
        assert!(walk.advance(100) && walk.was_interrupted());
        assert_eq!(walk.usage().inodes, 2);
    }

    #[test]
    fn log_usage_includes_rotated_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["c.log", "c.log.1", "c.log.2.gz", "config.json"] {
            fs::write(dir.path().join(name), [1; 5000]).unwrap();
        }
        let log = dir.path().join("c.log");
        assert_eq!(rotated_file_usage(&log), DiskUsage { bytes: 3 * bytes(&log), inodes: 3 });
    }
}
