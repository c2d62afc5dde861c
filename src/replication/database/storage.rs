//! The storage of one master: how it is opened, and how batches become writes of the [`Engine`].

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use crate::batch::{Batch, Durability, Operation};
use crate::closed::{Closed, ClosedOnDrop};
use crate::corruption::{Corruption, Observed};
use crate::engine::{APPLIED_KEY, Change, Engine, Family, PROGRESS_KEY, PURGED_KEY, VOTE_KEY};
use crate::error::Error;
use crate::files::{Files, LocalFiles};
use crate::folder::{CURRENT_FILE, DATABASE_FOLDER, FORMAT_FILE, SNAPSHOT_FOLDER, check_format, make_private};
use crate::rocks::Rocks;
use crate::rocks::lock::FolderLock;
use crate::snapshot::Snapshots;

/// Storage of one master, in its data folder. Cheap to clone; the folder is released with the last clone.
#[derive(Clone)]
pub struct Storage {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    engine: Observed,
    pub dir: PathBuf,
    /// Prefix of the rows' keys; replacing the whole state writes under the next generation and then switches to it.
    pub generation: AtomicU32,
    pub snapshots: Snapshots,
    /// Off only with [`Storage::open_without_sync`].
    syncs_batches: bool,
    /// The last field, so that it is dropped after the database is closed.
    closed: ClosedOnDrop,
}

/// Estimates the disk space that the next compaction needs. Does not keep the database open.
#[derive(Clone)]
pub struct CompactionSpace(Weak<Inner>);

impl CompactionSpace {
    /// The estimate, in bytes; zero once the database is closed.
    pub fn bytes(&self) -> u64 {
        self.0.upgrade().map_or(0, |inner| inner.engine.compaction_bytes())
    }
}

impl Storage {
    /// Opens the data folder, or creates it. Recovers from a torn end of the write-ahead log or of the MANIFEST (a
    /// crash), and from no other damage. The dropped bytes are kept in a file `TORN-*` in the folder.
    ///
    /// # Errors
    /// [`Error::InUse`], [`Error::Format`], [`Error::Damaged`] and [`Error::Disk`], each with the file and the remedy.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        Self::open_as(dir, true)
    }

    /// Fails unless the folder was opened before: an emptied one must not be taken for a new one, because the vote that
    /// it held could be given twice.
    ///
    /// # Errors
    /// [`Error::Damaged`] for a folder that is gone or empty, or that has lost its database.
    pub fn must_exist(dir: &Path) -> Result<(), Error> {
        if dir.join(FORMAT_FILE).exists() {
            let current = dir.join(DATABASE_FOLDER).join(CURRENT_FILE);
            let missing = || Error::damaged(&current, "it is missing, but the database was in use");
            return current.exists().then_some(()).ok_or_else(missing);
        }
        let reason = "it is gone or empty, and this master has given votes and acknowledged writes from it".into();
        Err(Error::Damaged { place: dir.to_owned(), reason })
    }

    /// Whether an entry of a data folder with this name holds data, unlike `lost+found` or a file of the administrator.
    #[must_use]
    pub fn owns(name: &str) -> bool {
        [FORMAT_FILE, DATABASE_FOLDER, SNAPSHOT_FOLDER].contains(&name)
    }

    /// As [`Storage::open`], but batches become durable only when the database is opened next: a power cut loses
    /// acknowledged writes. For tests that such a fault is noticed; no configuration leads here.
    ///
    /// # Errors
    /// As [`Storage::open`].
    pub fn open_without_sync(dir: &Path) -> Result<Self, Error> {
        Self::open_as(dir, false)
    }

    fn open_as(dir: &Path, syncs_batches: bool) -> Result<Self, Error> {
        Self::assemble(dir, open_rocks(dir)?, Arc::new(LocalFiles), syncs_batches)
    }

    /// Opens storage on another engine and file system, such as those of a simulator. Errors name `dir`.
    ///
    /// # Errors
    /// Those of the engine and the files.
    pub fn open_on(dir: &Path, engine: Arc<dyn Engine>, files: Arc<dyn Files>) -> Result<Self, Error> {
        Self::assemble(dir, engine, files, true)
    }

    fn assemble(
        dir: &Path,
        engine: Arc<dyn Engine>,
        files: Arc<dyn Files>,
        syncs_batches: bool,
    ) -> Result<Self, Error> {
        let inner = Inner {
            engine: Observed(engine, Corruption::default()),
            dir: dir.to_owned(),
            generation: AtomicU32::new(0),
            snapshots: Snapshots::open(files, &dir.join(SNAPSHOT_FOLDER))?,
            syncs_batches,
            closed: ClosedOnDrop::default(),
        };
        let storage = Self { inner: Arc::new(inner) };
        storage.load_generation()?;
        Ok(storage)
    }

    /// The data folder.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// For waiting until the data folder is released.
    pub fn closed(&self) -> Closed {
        self.inner.closed.0.clone()
    }

    /// For asking whether a read or write has met damage.
    pub fn corruption(&self) -> Corruption {
        self.inner.engine.1.clone()
    }

    /// The snapshot files, beside the database.
    pub fn snapshots(&self) -> &Snapshots {
        &self.inner.snapshots
    }

    /// For asking how much disk space the next compaction needs.
    pub fn compaction_space(&self) -> CompactionSpace {
        CompactionSpace(Arc::downgrade(&self.inner))
    }

    /// Writes a batch, all of it or none. One that changes the log or the vote must be [`Durability::Synced`]: the
    /// recovery from a power cut relies on that to tell a torn write from damage.
    ///
    /// # Errors
    /// [`Error::Disk`] when the disk is full or fails, [`Error::Damaged`] when the database is. The process must end.
    pub fn write(&self, batch: &Batch, durability: Durability) -> Result<(), Error> {
        let generation = self.inner.generation.load(Ordering::SeqCst);
        let index_key = |index: u64| index.to_be_bytes().to_vec();
        let mut changes = Vec::with_capacity(batch.operations.len() + 1);
        for operation in &batch.operations {
            let change = match operation {
                Operation::Append { index, entry } => (Family::Log, Change::put(index_key(*index), entry)),
                Operation::Truncate { from } => {
                    (Family::Log, Change::DeleteRange(index_key(*from), index_key(u64::MAX)))
                }
                Operation::Purge { upto, last_purged } => {
                    changes.push((Family::Log, Change::DeleteRange(index_key(0), index_key(upto.saturating_add(1)))));
                    (Family::Raft, Change::put(PURGED_KEY, last_purged))
                }
                Operation::ForgetPurged => (Family::Raft, Change::Delete(PURGED_KEY.into())),
                Operation::Vote(vote) => (Family::Raft, Change::put(VOTE_KEY, vote)),
                Operation::Progress(record) => (Family::Raft, Change::put(PROGRESS_KEY, record)),
                Operation::Applied(applied) => (Family::Meta, Change::put(APPLIED_KEY, applied)),
                Operation::Put { table, key, value } => {
                    (Family::Rows(*table), Change::put(row_key(generation, key), value))
                }
                Operation::Delete { table, key } => {
                    (Family::Rows(*table), Change::Delete(row_key(generation, key).into()))
                }
            };
            changes.push(change);
        }
        self.engine().write(&changes, if self.inner.syncs_batches { durability } else { Durability::Ordered })
    }

    pub(crate) fn engine(&self) -> &dyn Engine {
        &self.inner.engine
    }
}

/// Checks or creates the data folder, and opens its database.
pub(crate) fn open_rocks(dir: &Path) -> Result<Arc<Rocks>, Error> {
    make_private(dir)?;
    let lock = FolderLock::acquire(dir)?;
    check_format(dir)?;
    let rocks = Rocks::open(dir, lock)?;
    make_private(&dir.join(SNAPSHOT_FOLDER))?;
    Ok(Arc::new(rocks))
}

/// Key of a row on disk: its generation, then its own key.
pub(crate) fn row_key(generation: u32, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(4 + key.len());
    full.extend_from_slice(&generation.to_be_bytes());
    full.extend_from_slice(key);
    full
}
