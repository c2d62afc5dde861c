//! The files of a directory tree, sorted, while pods may change them.
//!
//! Each file is opened relative to its open directory, and no symbolic link is followed. So a pod cannot lead the walk out
//! of its volume by replacing a directory.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use backup_model::schedule::SCHEDULE;
use nix::unistd::{setfsgid, setfsuid};
use rustic_core::repofile::{Node, NodeType};
use rustix::fs::{CWD, Dir, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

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
    /// The inode of its directory.
    directory: u64,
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
        let mut described = metadata::of(&self.metadata, self.directory);
        let file = (kind.is_file() || kind.is_dir()).then(|| self.open()).transpose()?;
        file.iter().try_for_each(|file| metadata::add_xattrs(file, &mut described))?;
        let node = Node::new_node(self.path.file_name().unwrap_or_default(), node_type, described);
        Ok(Some((node, file.filter(|_| kind.is_file()))))
    }

    /// The bytes that a restore writes for it. Its blocks may be fewer, because ZFS and many NFS servers compress.
    pub fn data_bytes(&self) -> io::Result<u64> {
        let length = if self.metadata.is_file() { self.metadata.len() } else { 0 };
        if self.metadata.blocks() >= length.div_ceil(512) {
            return Ok(length);
        }
        let (file, mut bytes, mut end) = (self.open()?, 0, 0);
        while end < length {
            let data = rustix::fs::seek(&file, SeekFrom::Data(end));
            match data.and_then(|start| Ok((start, rustix::fs::seek(&file, SeekFrom::Hole(start))?))) {
                Ok((start, hole)) if hole > start.max(end) => (bytes, end) = (bytes + (hole - start), hole),
                Err(Errno::NXIO) => break,
                _ => return Ok(length),
            }
        }
        Ok(bytes)
    }

    fn open(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.handle.as_raw_fd()))
    }

    /// The names in a directory, sorted.
    fn names(&self) -> io::Result<Vec<OsString>> {
        let names =
            Dir::new(self.open()?)?.map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()));
        let mut names = names.collect::<io::Result<Vec<OsString>>>()?;
        names.retain(|name| name != "." && name != "..");
        names.sort_unstable();
        // A name that is replaced meanwhile can be listed twice.
        names.dedup();
        Ok(names)
    }

    /// Repeats a denied access as the file's owner: by default, an NFS server treats root as nobody.
    fn access<T>(&self, operation: impl Fn(&Self) -> io::Result<T>) -> io::Result<T> {
        match operation(self) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                // These change only this thread.
                let (group, user) = (setfsgid(self.metadata.gid().into()), setfsuid(self.metadata.uid().into()));
                let result = operation(self);
                setfsuid(user);
                setfsgid(group);
                result
            }
            result => result,
        }
    }
}

/// A directory whose entries are being visited.
struct Level {
    directory: Found,
    names: std::vec::IntoIter<OsString>,
}

/// An iterator over the paths of a tree, and what `inspect` returns for each. A directory comes before its entries.
pub(crate) struct Walk<T> {
    root: Option<PathBuf>,
    levels: Vec<Level>,
    inspect: fn(&Found) -> io::Result<T>,
}

impl<T> Walk<T> {
    pub fn new(root: &Path, inspect: fn(&Found) -> io::Result<T>) -> Self {
        Self { root: Some(root.to_owned()), levels: Vec::new(), inspect }
    }

    fn visit(&mut self, path: &Path, handle: File) -> io::Result<T> {
        let directory = self.levels.last().map_or(0, |level| level.directory.metadata.ino());
        let found = Found { path: path.to_owned(), metadata: handle.metadata()?, directory, handle };
        let inspected = found.access(self.inspect)?;
        if found.metadata.is_dir() {
            if self.levels.len() >= DEPTH_MAX {
                return Err(io::Error::other(format!("directories are nested more than {DEPTH_MAX} deep")));
            }
            self.levels.push(Level { names: found.access(Found::names)?.into_iter(), directory: found });
        }
        Ok(inspected)
    }

    /// Visits an entry of the innermost directory.
    fn visit_entry(&mut self, path: &Path, name: &OsStr) -> io::Result<T> {
        let level = self.levels.last().ok_or(io::ErrorKind::NotFound)?;
        let handle = level.directory.access(|directory| open_path(&directory.handle, name, OFlags::NOFOLLOW))?;
        self.visit(path, handle)
    }
}

impl<T> Iterator for Walk<T> {
    type Item = Result<(PathBuf, T), String>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(root) = self.root.take() {
            let path = Path::new("/").join(ROOT);
            let result = open_path(CWD, root.as_os_str(), OFlags::DIRECTORY).and_then(|it| self.visit(&path, it));
            return Some(result.map(|it| (path, it)).map_err(|error| read_failed(&root, &error)));
        }
        loop {
            let level = self.levels.last_mut()?;
            let Some(name) = level.names.next() else {
                self.levels.pop();
                continue;
            };
            let path = level.directory.path.join(&name);
            let result = match self.visit_entry(&path, &name) {
                // Another NFS client has replaced or deleted it.
                Err(error) if error.kind() == io::ErrorKind::StaleNetworkFileHandle => self.visit_entry(&path, &name),
                result => result,
            };
            match result {
                Ok(inspected) => return Some(Ok((path, inspected))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Some(Err(read_failed(&path, &error))),
            }
        }
    }
}

fn open_path(directory: impl AsFd, name: &OsStr, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::openat(directory, name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

pub(crate) fn read_failed(path: &Path, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => "; on NFS, export it with no_root_squash".to_owned(),
        io::ErrorKind::NotADirectory => format!("; annotate the claim with {SCHEDULE}=never"),
        _ => String::new(),
    };
    format!("failed to read a file ({error}{remedy}): {path:?}")
}
