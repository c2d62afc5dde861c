//! The files that a restore writes.
//!
//! Each is created exclusively, relative to its open directory, so nothing in a snapshot leads out of the target.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{AtFlags, FileType, Mode, OFlags};

use crate::metadata;
use crate::monitor::Monitor;

/// A block that is left as a hole.
const ZEROS: [u8; 4096] = [0; 4096];

/// An open file or directory. It gets its metadata when it is dropped, after the last write.
pub(crate) struct Target {
    pub file: File,
    /// Relative to the root of the restore.
    pub path: PathBuf,
    pub metadata: Option<Metadata>,
    pub monitor: Arc<Monitor>,
}

impl Target {
    /// Creates an entry of this directory. Returns a regular file or a directory; anything else is complete.
    pub fn create(&self, node: &Node) -> io::Result<Option<Self>> {
        let (parent, name) = (&self.file, &name_of(node)?);
        let open = |flags| {
            let file =
                rustix::fs::openat(parent, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?;
            let (path, metadata) = (self.path.join(name), Some(node.meta.clone()));
            Ok(Some(Self { file: file.into(), path, metadata, monitor: Arc::clone(&self.monitor) }))
        };
        let special = |kind, device| rustix::fs::mknodat(parent, name, kind, Mode::empty(), device);
        match node.node_type {
            NodeType::File => return open(OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL),
            NodeType::Dir => {
                rustix::fs::mkdirat(parent, name, Mode::RWXU)?;
                return open(OFlags::DIRECTORY);
            }
            NodeType::Socket => return Ok(None),
            NodeType::Symlink { .. } => rustix::fs::symlinkat(node.node_type.to_link(), parent, name)?,
            NodeType::Fifo => special(FileType::Fifo, 0)?,
            NodeType::Dev { device } => special(FileType::BlockDevice, device)?,
            NodeType::Chardev { device } => special(FileType::CharacterDevice, device)?,
        }
        let (user, group) = metadata::owner(&node.meta);
        rustix::fs::chownat(parent, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
        if !node.is_symlink() {
            rustix::fs::chmodat(parent, name, metadata::mode(&node.meta), AtFlags::empty())?;
        }
        rustix::fs::utimensat(parent, name, &metadata::times(&node.meta), AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(None)
    }

    /// Creates an entry of this directory as a hard link to the file `first` below `root`.
    pub fn link(&self, node: &Node, root: &Self, first: &Path) -> io::Result<()> {
        Ok(rustix::fs::linkat(&root.file, first, &self.file, name_of(node)?, AtFlags::empty())?)
    }

    /// Writes all but the blocks of zeros, and returns whether there were only such.
    pub fn write(&self, mut offset: u64, mut bytes: &[u8]) -> io::Result<bool> {
        let mut is_hole = true;
        while !bytes.is_empty() {
            let (first, rest) = bytes.split_at(bytes.len().min(ZEROS.len() - (offset % ZEROS.len() as u64) as usize));
            let is_zero = ZEROS.starts_with(first);
            let alike = rest.chunks(ZEROS.len()).take_while(|block| ZEROS.starts_with(block) == is_zero);
            let length = first.len() + alike.map(<[u8]>::len).sum::<usize>();
            if !is_zero {
                self.file.write_all_at(&bytes[..length], offset)?;
            }
            (offset, bytes, is_hole) = (offset + length as u64, &bytes[length..], is_hole && is_zero);
        }
        Ok(is_hole)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.metadata.as_ref().map(|wanted| metadata::apply(&self.file, wanted)) {
            self.monitor.fail(write_failed(&self.path, &error));
        }
    }
}

fn name_of(node: &Node) -> io::Result<PathBuf> {
    let name = node.name();
    if matches!(name.as_bytes(), b"" | b"." | b"..") || name.as_bytes().contains(&b'/') {
        return Err(io::Error::other("the backup has an invalid file name"));
    }
    Ok(name.into_owned().into())
}

pub(crate) fn write_failed(path: &Path, error: &io::Error) -> String {
    let is_full = error.kind() == io::ErrorKind::StorageFull;
    let remedy = if is_full { "; restore with a larger --size, or free up disk space" } else { "" };
    format!("failed to write {path:?}: {error}{remedy}")
}
