//! The simulated disk as the product sees it: an [`Engine`] and [`Files`].

use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use database::engine::{Change, Engine, Family, Scan};
use database::files::{File, Files};
use database::{Durability, Error, Storage};

use super::{Content, Disk, INJECTED_ERROR, Operation, Read};
use crate::shared::Shared;

const DIR: &str = "/data";

/// Opens the storage on a disk. As in RocksDB, that makes the writes of an earlier process durable.
pub fn open(disk: &Shared<Disk>) -> Result<Storage, Error> {
    let session = {
        let disk = &mut *disk.lock();
        disk.visible = disk.synced().clone();
        disk.session
    };
    let handle = Arc::new(Handle { disk: disk.clone(), session });
    Storage::open_on(Path::new(DIR), handle.clone(), handle)
}

/// The access of one process to a disk.
#[derive(Clone)]
struct Handle {
    disk: Shared<Disk>,
    session: u64,
}

impl Handle {
    fn issue(&self, operation: Operation) -> io::Result<()> {
        self.disk.lock().issue(self.session, operation)
    }
}

impl Engine for Handle {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.disk.lock().visible.keys.get(&family).and_then(|keys| keys.get(key)).map(|value| value.to_vec()))
    }

    fn scan(&self, family: Family, from: &[u8]) -> Scan<'_> {
        if self.disk.lock().visible.corrupted == Some(family) {
            return Box::new(std::iter::once(Err(Error::Damaged { place: DIR.into(), reason: INJECTED_ERROR.into() })));
        }
        let mut start = Bound::Included(Bytes::copy_from_slice(from));
        let mut is_first = true;
        Box::new(std::iter::from_fn(move || {
            let disk = &mut *self.disk.lock();
            let (key, value) = disk.visible.keys.get(&family)?.range((start.clone(), Bound::Unbounded)).next()?;
            let is_requested = matches!(&start, Bound::Included(from) if from == key);
            if let (true, Family::Log, Ok(index)) = (is_first && is_requested, family, key[..].try_into()) {
                *disk.reads.entry(Read::Entry(u64::from_be_bytes(index))).or_default() += 1;
            }
            (start, is_first) = (Bound::Excluded(key.clone()), false);
            Some(Ok((key[..].into(), value[..].into())))
        }))
    }

    fn last_key(&self, family: Family) -> Result<Option<Box<[u8]>>, Error> {
        Ok(self
            .disk
            .lock()
            .visible
            .keys
            .get(&family)
            .and_then(|keys| keys.keys().next_back())
            .map(|key| key[..].into()))
    }

    fn write(&self, changes: &[(Family, Change<'_>)], durability: Durability) -> Result<(), Error> {
        let mutations = changes.iter().map(|(family, change)| (*family, change.into())).collect();
        let written = self.issue(Operation::Write { mutations, synced: durability == Durability::Synced });
        written.map_err(|error| Error::Disk { place: DIR.into(), reason: format!("writing: {error}") })
    }

    fn check_files(&self) -> Result<(), Error> {
        if self.disk.lock().has_lost_files {
            return Err(Error::Damaged { place: DIR.into(), reason: "it was deleted".into() });
        }
        Ok(())
    }

    fn compaction_bytes(&self) -> u64 {
        0
    }
}

impl Files for Handle {
    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.disk.lock().visible.files.keys().cloned().collect())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.issue(Operation::Create(path.to_owned(), Shared::default()))?;
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let content = self.disk.lock().visible.files.get(path).ok_or(io::ErrorKind::NotFound)?.clone();
        Ok(Arc::new(OpenFile { handle: self.clone(), path: path.to_owned(), content }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.issue(Operation::Rename(from.to_owned(), to.to_owned()))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.issue(Operation::Remove(path.to_owned()))
    }
}

struct OpenFile {
    handle: Handle,
    path: PathBuf,
    content: Shared<Content>,
}

impl File for OpenFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let (length, is_last) = {
            let content = self.content.lock();
            let rest = content.bytes.get(offset as usize..).unwrap_or_default();
            let length = rest.len().min(buffer.len());
            buffer[..length].copy_from_slice(&rest[..length]);
            (length, length > 0 && length == rest.len())
        };
        if is_last {
            *self.handle.disk.lock().reads.entry(Read::File(self.path.clone())).or_default() += 1;
        }
        Ok(length)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.handle.disk.lock().check_writable(self.handle.session)?;
        let (content, start) = (&mut self.content.lock().bytes, offset as usize);
        content.resize(content.len().max(start + bytes.len()), 0);
        content[start..start + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.content.lock().bytes.len() as u64)
    }

    fn sync(&self) -> io::Result<()> {
        let length = self.content.lock().bytes.len();
        self.handle.issue(Operation::Sync(self.content.clone(), length))
    }
}
