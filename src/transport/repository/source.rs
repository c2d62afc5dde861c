//! What a backup reads. The library would skip a file that it cannot read, so every error fails the job here.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use backup_model::job::Data;
use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};

use crate::monitor::Monitor;
use crate::walk::{self, Found, Walk, read_failed};

/// A file up to this size is one chunk.
const CHUNK_BYTES_MIN: u64 = 512 << 10;
/// How long before a backup's time a change may be incomplete. It allows for the difference between two clocks.
const UNSETTLED: SignedDuration = SignedDuration::from_mins(2);

type Entries = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Reader>>> + Send>;

/// The sizes of a source.
#[derive(Default)]
pub(crate) struct Sizes {
    /// The length of all files.
    pub length: u64,
    /// The space that they take, without holes and with hard links counted once.
    pub space: u64,
    /// The length of the files that have several chunks.
    pub large: u64,
    /// The number of files of all types in a directory tree.
    pub inodes: u64,
    /// The number of directories among them.
    pub directories: u64,
}

pub(crate) struct Source {
    /// Its path in the snapshot.
    pub path: PathBuf,
    pub sizes: Sizes,
    entries: Mutex<Option<Entries>>,
}

impl Source {
    pub fn open(
        data: &Data,
        dump: Box<dyn Read + Send>,
        time: Timestamp,
        monitor: &Arc<Monitor>,
    ) -> Result<Self, String> {
        let (name, size, inner): (_, _, Box<dyn Read + Send>) = match data {
            Data::Directory(root) => return Self::directory(root, time, Arc::clone(monitor)),
            Data::Dump => {
                let frames = Frames { input: dump, left: Some(0), monitor: Arc::clone(monitor) };
                ("dump", 0, Box::new(io::BufReader::new(frames)))
            }
            Data::Image(path) => {
                let failed = |error| read_failed(path, &error);
                let mut file = File::open(path).map_err(failed)?;
                let size = file.seek(SeekFrom::End(0)).map_err(failed)?;
                file.rewind().map_err(failed)?;
                ("volume.img", size, Box::new(file))
            }
        };
        let (path, time) = (Path::new("/").join(name), Some(time));
        let metadata = Metadata { mode: Some(0o600), mtime: time, atime: time, size, ..Metadata::default() };
        let node = Node::new_node(name.as_ref(), NodeType::File, metadata);
        let open = Some(Reader { inner, path: path.clone(), left: size, monitor: Arc::clone(monitor) });
        let entries: Entries = Box::new(std::iter::once(Ok(ReadSourceEntry { path: path.clone(), node, open })));
        Ok(Self {
            path,
            sizes: Sizes { length: size, space: size, large: size, ..Sizes::default() },
            entries: Mutex::new(Some(entries)),
        })
    }

    fn directory(root: &Path, time: Timestamp, monitor: Arc<Monitor>) -> Result<Self, String> {
        let mut sizes = Sizes::default();
        for found in Walk::new(root, |found| Ok((found.metadata.clone(), found.data_bytes()?))) {
            let (_, (found, data_bytes)) = found?;
            let length = if found.is_file() { found.len() } else { 0 };
            sizes.length = sizes.length.saturating_add(length);
            sizes.large = sizes.large.saturating_add(if length > CHUNK_BYTES_MIN { length } else { 0 });
            sizes.space = sizes.space.saturating_add(data_bytes.next_multiple_of(4096) / found.nlink().max(1));
            sizes.inodes += 1;
            sizes.directories += u64::from(found.is_dir());
            monitor.advance(0);
        }
        // The same for all files, so that their times still compress.
        let offset = SignedDuration::from_nanos(1 + base::random::below(1 << 30) as i64);
        let entries = Walk::new(root, Found::describe).map_while(move |found| {
            monitor.check().ok()?;
            let (path, described) = found.map_err(|error| monitor.fail(error)).ok()?;
            Some(described.map(|(mut node, file)| {
                node.meta.ctime = node.meta.ctime.map(|changed| stored_ctime(changed, time, offset));
                let (left, monitor) = (node.meta.size, Arc::clone(&monitor));
                // A file that grows faster than it is read would never end.
                let open = file.map(|it| Reader { inner: Box::new(it.take(left)), path: path.clone(), left, monitor });
                ReadSourceEntry { path, node, open }
            }))
        });
        let entries: Entries = Box::new(with_placeholders(entries.flatten()).map(Ok));
        Ok(Self { path: Path::new("/").join(walk::ROOT), sizes, entries: Mutex::new(Some(entries)) })
    }
}

/// A snapshot can have a file's new times and its old content, because the journal is written first. So a file that has
/// just changed gets a time that no later backup finds again, and is then read again.
fn stored_ctime(changed: Timestamp, backup: Timestamp, offset: SignedDuration) -> Timestamp {
    changed.checked_add(offset).ok().filter(|_| backup.duration_since(changed) < UNSETTLED).unwrap_or(changed)
}

/// Gives each empty directory a socket, which no restore creates. The library takes a tree and a chunk with the same bytes
/// for duplicates, and would drop either an empty directory or a file that contains `{"nodes":[]}`.
fn with_placeholders(
    entries: impl Iterator<Item = ReadSourceEntry<Reader>>,
) -> impl Iterator<Item = ReadSourceEntry<Reader>> {
    let mut entries = entries.peekable();
    let pairs = std::iter::from_fn(move || {
        let entry = entries.next()?;
        let is_empty = entry.node.is_dir() && entries.peek().is_none_or(|next| !next.path.starts_with(&entry.path));
        let placeholder = is_empty.then(|| {
            let node = Node::new_node(".empty".as_ref(), NodeType::Socket, Metadata::default());
            ReadSourceEntry { path: entry.path.join(node.name()), node, open: None }
        });
        Some([entry].into_iter().chain(placeholder))
    });
    pairs.flatten()
}

impl ReadSource for Source {
    type Open = Reader;
    type Iter = Entries;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(Some(self.sizes.length))
    }

    fn entries(&self) -> Entries {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner).take();
        entries.unwrap_or_else(|| Box::new(std::iter::empty()))
    }
}

/// The content of one file.
pub(crate) struct Reader {
    inner: Box<dyn Read + Send>,
    path: PathBuf,
    /// The bytes that are not counted as progress yet.
    left: u64,
    monitor: Arc<Monitor>,
}

impl Read for Reader {
    /// Fills the buffer: after a short read, the library's chunker never asks for more than that again.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.inner.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.monitor.fail(read_failed(&self.path, &error));
                    return Err(error);
                }
            }
        }
        self.left = self.left.saturating_sub(filled as u64);
        self.monitor.advance(filled as u64);
        Ok(filled)
    }
}

impl Drop for Reader {
    /// An unchanged file is not read.
    fn drop(&mut self) {
        self.monitor.advance(self.left);
    }
}

/// The frames of [`Data::Dump`]. Their input ends early if the agent dies.
struct Frames {
    input: Box<dyn Read + Send>,
    /// The rest of the current frame; `None` after the last one.
    left: Option<usize>,
    monitor: Arc<Monitor>,
}

impl Read for Frames {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == Some(0) {
            let mut length = [0; 4];
            self.monitor.await_dump(|| self.input.read_exact(&mut length))?;
            self.left = Some(u32::from_be_bytes(length) as usize).filter(|length| *length > 0);
        }
        let Some(left) = &mut self.left else { return Ok(0) };
        let length = buffer.len().min(*left);
        self.input.read_exact(&mut buffer[..length])?;
        *left -= length;
        Ok(length)
    }
}
