//! The library's backend on a store: retries, parallel uploads, and reads in large pieces.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use backup_model::JobError;
use base::Backoff;
use bucket::{Error, Files, Pending};
use bytes::Bytes;
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::monitor::Monitor;

/// The attempts at one request: about half a minute for a job that has data to lose, a few seconds for a new one.
const ATTEMPTS: u32 = 9;
const FIRST_ATTEMPTS: u32 = 4;
const UPLOADS_MAX: usize = 3;
/// The number of cached packs of directories.
const TREE_PACKS_MAX: usize = 16;

/// A downloaded part of a pack. The library's reads are served from it for as long as it exists.
pub(crate) struct Piece {
    pack: Id,
    offset: u32,
    bytes: Bytes,
}

impl Piece {
    /// Whether the pack has bytes up to this offset.
    pub fn reaches(&self, end: u32) -> bool {
        self.offset as usize + self.bytes.len() >= end as usize
    }

    fn slice(&self, pack: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let start = offset.checked_sub(self.offset).filter(|_| self.pack == *pack)? as usize;
        let end = start + length as usize;
        (end <= self.bytes.len()).then(|| self.bytes.slice(start..end))
    }
}

pub(crate) struct Backend {
    files: Arc<dyn Files>,
    root: String,
    runtime: Handle,
    monitor: Arc<Monitor>,
    uploads: Mutex<VecDeque<JoinHandle<()>>>,
    uploaded: AtomicU64,
    pieces: Mutex<Vec<Weak<Piece>>>,
    tree_packs: Mutex<VecDeque<Arc<Piece>>>,
    /// Whether a missing or truncated file fails only its read, and not the whole job.
    survives_damage: AtomicBool,
}

impl Backend {
    pub fn new(files: Arc<dyn Files>, root: String, runtime: Handle, monitor: Arc<Monitor>) -> Self {
        let (uploads, uploaded, pieces, tree_packs) = Default::default();
        Self { files, root, runtime, monitor, uploads, uploaded, pieces, tree_packs, survives_damage: false.into() }
    }

    /// From now on the job continues after a read of a missing or truncated file. Only for jobs that check each of their
    /// reads: the library ignores some errors.
    pub fn survive_damage(&self) {
        self.survives_damage.store(true, Relaxed);
    }

    /// Whether a pack has at least `length` bytes. `listed` has the sizes from a listing, which may be incomplete, so a pack
    /// that it lacks is read. The result is added to it.
    pub fn has_pack(&self, listed: &mut HashMap<Id, u32>, pack: &Id, length: u32) -> RusticResult<bool> {
        if !listed.contains_key(pack) {
            let content = self.read_if_present(&self.path(FileType::Pack, pack), None)?;
            listed.insert(*pack, content.map_or(0, |content| content.len() as u32));
        }
        Ok(listed.get(pack).is_some_and(|size| *size >= length))
    }

    pub fn uploaded(&self) -> u64 {
        self.uploaded.load(Relaxed)
    }

    /// Downloads a pack, or a part of it.
    pub fn fetch(&self, pack: &Id, range: Option<Range<u32>>) -> RusticResult<Arc<Piece>> {
        let (path, offset) = (self.path(FileType::Pack, pack), range.as_ref().map_or(0, |range| range.start));
        let range = range.map(|range| range.start.into()..range.end.into());
        let bytes = self.read(&path, range)?;
        let (piece, mut pieces) = (Arc::new(Piece { pack: *pack, offset, bytes }), lock(&self.pieces));
        pieces.retain(|piece| piece.strong_count() > 0);
        pieces.push(Arc::downgrade(&piece));
        Ok(piece)
    }

    pub fn path(&self, kind: FileType, id: &Id) -> String {
        let (root, id) = (&self.root, id.to_hex());
        match kind {
            FileType::Config => format!("{root}/config"),
            FileType::Pack => format!("{root}/data/{}/{}", &id.as_str()[..2], id.as_str()),
            _ => format!("{root}/{}/{}", kind.dirname(), id.as_str()),
        }
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> RusticResult<Bytes> {
        self.read_if_present(path, range)?.ok_or_else(|| self.damaged(format!("{path} is missing")))
    }

    fn read_if_present(&self, path: &str, range: Option<Range<u64>>) -> RusticResult<Option<Bytes>> {
        self.request(|| {
            Box::pin(async {
                match self.files.read(path, range.clone()).await {
                    Err(Error::NotFound(_)) => Ok(None),
                    content => content.map(Some),
                }
            })
        })
    }

    fn damaged(&self, defect: String) -> Box<RusticError> {
        if !self.survives_damage.load(Relaxed) {
            self.monitor.fail(JobError::damage(&defect));
        }
        RusticError::new(ErrorKind::Backend, defect)
    }

    fn request<'a, T>(&self, attempt: impl Fn() -> Pending<'a, T>) -> RusticResult<T> {
        self.runtime.block_on(retry(&self.monitor, attempt)).ok_or_else(failed)
    }

    /// Waits until at most this many uploads are in progress.
    fn await_uploads(&self, left: usize) -> MutexGuard<'_, VecDeque<JoinHandle<()>>> {
        let mut uploads = lock(&self.uploads);
        let surplus = uploads.len().saturating_sub(left);
        for upload in uploads.drain(..surplus) {
            if let Err(error) = self.runtime.block_on(upload) {
                self.monitor.fail(format!("an upload was interrupted: {error}"));
            }
        }
        uploads
    }
}

/// Makes a request unless the job has failed, and fails the job if the request does.
async fn retry<'a, T>(monitor: &Monitor, attempt: impl Fn() -> Pending<'a, T>) -> Option<T> {
    let mut backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(10));
    let mut left = if monitor.steps() == 0 { FIRST_ATTEMPTS } else { ATTEMPTS };
    loop {
        monitor.check().ok()?;
        left -= 1;
        match attempt().await {
            Ok(value) => {
                monitor.advance(0);
                return Some(value);
            }
            Err(Error::Unavailable(_)) if left > 0 => backoff.wait().await,
            Err(error @ Error::NotFound(_)) => monitor.fail(JobError::damage(error)),
            Err(error) => monitor.fail(error.to_string()),
        }
    }
}

/// The error for the library. The monitor has the cause.
fn failed() -> Box<RusticError> {
    RusticError::new(ErrorKind::Backend, "the job has failed")
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.root.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        if kind == FileType::Config {
            let config = self.read_if_present(&self.path(kind, &Id::default()), None)?;
            return Ok(config.map(|config| (Id::default(), config.len() as u32)).into_iter().collect());
        }
        let prefix = format!("{}/{}/", self.root, kind.dirname());
        let files = self.request(|| self.files.list(&prefix))?.into_iter();
        Ok(files
            .filter_map(|(path, size)| Some((path.rsplit('/').next()?.parse().ok()?, size.try_into().ok()?)))
            .collect())
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read(&self.path(kind, id), None)
    }

    fn read_partial(&self, kind: FileType, id: &Id, is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        if let Some(bytes) =
            lock(&self.pieces).iter().rev().find_map(|piece| piece.upgrade()?.slice(id, offset, length))
        {
            return Ok(bytes);
        }
        let piece = self.fetch(id, (!is_tree).then(|| offset..offset.saturating_add(length)))?;
        if is_tree {
            let mut cached = lock(&self.tree_packs);
            cached.push_front(Arc::clone(&piece));
            cached.truncate(TREE_PACKS_MAX);
        }
        piece.slice(id, offset, length).ok_or_else(|| self.damaged(format!("{} is truncated", self.path(kind, id))))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.path(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        let (path, content) = (self.path(kind, id), Bytes::from(content.into_vec().concat()));
        self.uploaded.fetch_add(content.len() as u64, Relaxed);
        if kind != FileType::Pack {
            // An index or a snapshot must not refer to a pack that is not stored.
            drop(self.await_uploads(0));
            return self.request(|| self.files.create(&path, content.clone())).map(drop);
        }
        let (files, monitor) = (Arc::clone(&self.files), Arc::clone(&self.monitor));
        self.await_uploads(UPLOADS_MAX - 1).push_back(self.runtime.spawn(async move {
            retry(&monitor, || files.create(&path, content.clone())).await;
        }));
        self.monitor.check().map_err(|_| failed())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        let path = self.path(kind, id);
        drop(self.await_uploads(0));
        self.request(|| self.files.delete(&path))
    }
}
