//! The files of a directory tree, sorted, while pods may change them.
//!
//! Each file is opened relative to its open directory, and no symbolic link is followed. So a pod cannot lead the walk out
//! of its volume by replacing a directory.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustic_core::repofile::{Node, NodeType};
use rustix::fs::{CWD, Dir, Mode, OFlags};

use crate::metadata;

/// The name of a volume's root in a snapshot.
pub(crate) const ROOT: &str = "data";
/// The deepest directory. Each level holds a file descriptor.
pub(crate) const DEPTH_MAX: usize = 500;

/// A file of any type.
pub(crate) struct Found {
    /// Its path in the snapshot.
    pub path: PathBuf,
    pub metadata: fs::Metadata,
    /// Opened with `O_PATH`, which has no effect on a device or a pipe.
    handle: File,
}

impl Found {
    /// Its node, and a regular file for reading; `None` for a socket, which cannot be restored.
    pub fn describe(&self) -> io::Result<Option<(Node, Option<File>)>> {
        let (kind, device) = (self.metadata.file_type(), self.metadata.rdev());
        let node_type = match () {
            () if kind.is_file() => NodeType::File,
            () if kind.is_dir() => NodeType::Dir,
            () if kind.is_symlink() => {
                let target = rustix::fs::readlinkat(&self.handle, "", Vec::new())?;
                NodeType::from_link(Path::new(OsStr::from_bytes(target.as_bytes())))
            }
            () if kind.is_fifo() => NodeType::Fifo,
            () if kind.is_block_device() => NodeType::Dev { device },
            () if kind.is_char_device() => NodeType::Chardev { device },
            () => return Ok(None),
        };
        let mut described = metadata::of(&self.metadata);
        let file = (kind.is_file() || kind.is_dir()).then(|| self.open()).transpose()?;
        file.iter().try_for_each(|file| metadata::add_xattrs(file, &mut described))?;
        let node = Node::new_node(self.path.file_name().unwrap_or_default(), node_type, described);
        Ok(Some((node, file.filter(|_| kind.is_file()))))
    }

    fn open(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.handle.as_raw_fd()))
    }
}

/// A directory whose entries are being visited.
struct Level {
    directory: File,
    path: PathBuf,
    names: std::vec::IntoIter<OsString>,
}

/// An iterator over a tree: each directory comes before its entries.
pub(crate) struct Walk {
    root: Option<PathBuf>,
    levels: Vec<Level>,
}

impl Walk {
    pub fn new(root: &Path) -> Self {
        Self { root: Some(root.to_owned()), levels: Vec::new() }
    }

    fn visit(&mut self, path: &Path, handle: File) -> io::Result<Found> {
        let found = Found { path: path.to_owned(), metadata: handle.metadata()?, handle };
        if found.metadata.is_dir() {
            if self.levels.len() >= DEPTH_MAX {
                return Err(io::Error::other(format!("directories are nested more than {DEPTH_MAX} deep")));
            }
            let directory = found.open()?;
            let names = Dir::read_from(&directory)?
                .map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()));
            let mut names = names.collect::<io::Result<Vec<OsString>>>()?;
            names.retain(|name| name != "." && name != "..");
            names.sort_unstable();
            // A name that is replaced meanwhile can be listed twice.
            names.dedup();
            self.levels.push(Level { directory, path: path.to_owned(), names: names.into_iter() });
        }
        Ok(found)
    }
}

impl Iterator for Walk {
    type Item = Result<Found, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        if let Some(root) = self.root.take() {
            let handle = rustix::fs::openat(CWD, &root, flags | OFlags::DIRECTORY, Mode::empty());
            let found =
                handle.map_err(io::Error::from).and_then(|it| self.visit(&Path::new("/").join(ROOT), it.into()));
            return Some(found.map_err(|error| read_failed(&root, &error)));
        }
        loop {
            let level = self.levels.last_mut()?;
            let Some(name) = level.names.next() else {
                self.levels.pop();
                continue;
            };
            let handle = rustix::fs::openat(&level.directory, &name, flags | OFlags::NOFOLLOW, Mode::empty());
            let path = level.path.join(name);
            match handle.map_err(io::Error::from).and_then(|handle| self.visit(&path, handle.into())) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                found => return Some(found.map_err(|error| read_failed(&path, &error))),
            }
        }
    }
}

pub(crate) fn read_failed(path: &Path, error: &io::Error) -> String {
    format!("failed to read a file ({error}): {path:?}")
}
