//! The RocksDB instance: opened with checks of the data folder, and written in batches.
//!
//! Each master randomizes its limits (16 to 32 MiB per write buffer, 32 to 64 MiB for the write-ahead log) so that
//! masters do not flush together. With 16 clients on two cores, the slowest creates took 58 to 134 ms while two masters
//! flushed, and 24 to 29 ms while one did.
//!
//! Files of the write-ahead log are not reused. That would make syncs cheaper, but RocksDB allows it only in recovery
//! modes that take a damaged record for the end of the log, which silently loses acknowledged writes.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use rocksdb::properties::CURRENT_SUPER_VERSION_NUMBER;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBRecoveryMode, LogLevel, Options, WriteBatch,
    WriteOptions,
};

use crate::batch::{Batch, Durability, Operation, Table};
use crate::error::Error;
use crate::snapshot::Snapshots;
use crate::{corruption, manifest, wal};

/// Format of the data folder. Raised when an older release could not read the new one.
pub const FORMAT: u32 = 1;
const FORMAT_FILE: &str = "FORMAT";
pub(crate) const DATABASE_FOLDER: &str = "db";
const SNAPSHOT_FOLDER: &str = "snapshots";

pub(crate) const LOG: &str = "log";
pub(crate) const RAFT: &str = "raft";
const META: &str = "meta";
/// Column families beside those of the state's rows.
const FAMILIES: [&str; 3] = [LOG, RAFT, META];
pub(crate) const VOTE_KEY: &[u8] = b"vote";
pub(crate) const PURGED_KEY: &[u8] = b"purged";
pub(crate) const PROGRESS_KEY: &[u8] = b"progress";
pub(crate) const APPLIED_KEY: &[u8] = b"applied";
pub(crate) const GENERATION_KEY: &[u8] = b"generation";

/// Shared by all column families. The state is in memory, so the disk is read at the start and for lagging peers only.
const BLOCK_CACHE_BYTES: usize = 4 << 20;
/// Memtables of all column families together, before the oldest is flushed.
const WRITE_BUFFERS_BYTES: usize = 64 << 20;
/// Largest memtable of one column family. While one is flushed, appends to the log wait for the same disk: it should be
/// seldom.
const WRITE_BUFFER_BYTES: usize = 32 << 20;
/// Bounds what a restart has to replay.
const WAL_BYTES_MAX: usize = 64 << 20;
/// Target size of the table files that a compaction writes. Small, because RocksDB allocates each in advance.
const TABLE_FILE_BYTES: u64 = 16 << 20;
/// Input that RocksDB tries not to exceed in one compaction.
pub(crate) const COMPACTION_BYTES_MAX: u64 = 25 * TABLE_FILE_BYTES;
/// Level-0 files of objects or history that start a compaction; RocksDB's default is 4. Each such compaction rewrites
/// the whole next level, and rows are read only at the start, so fewer compactions cost no reads.
const ROW_FILES_PER_COMPACTION: i32 = 16;
/// Size of level 0 of objects or history that starts a compaction, and the largest target size of the next level. Both
/// levels and one more flush fit into [`COMPACTION_BYTES_MAX`].
const ROW_LEVEL_BYTES: u64 = (COMPACTION_BYTES_MAX - WRITE_BUFFER_BYTES as u64) / 2;
/// Unit of checksums and index entries in a table file. The default of 4 KiB holds one or two objects.
const BLOCK_BYTES: usize = 32 << 10;
/// Each open file keeps its index in memory.
const OPEN_FILES_MAX: i32 = 128;
/// One flush and one compaction at a time, which leaves the disk to the log.
const BACKGROUND_JOBS: i32 = 2;

/// Storage of one master, in its data folder. Cheap to clone; the folder is released with the last clone.
#[derive(Clone)]
pub struct Storage {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub db: DB,
    pub dir: PathBuf,
    /// Prefix of the rows' keys; replacing the whole state writes under the next generation and then switches to it.
    pub generation: AtomicU32,
    pub snapshots: Snapshots,
    /// Off only with [`Storage::open_without_sync`].
    syncs_batches: bool,
    /// Number of memtables begun when the newest file of the write-ahead log was recorded (see `wal`); held while
    /// writing.
    recorded: Mutex<Option<u64>>,
    /// The last field, so that it is dropped after the database is closed.
    closed: ClosedOnDrop,
}

/// Waits for the release of a data folder: all handles dropped and the database closed.
#[derive(Clone, Default)]
pub struct Closed(Arc<(Mutex<bool>, Condvar)>);

impl Closed {
    /// Waits at most `at_most`, and returns whether the folder was released. A process that ends earlier may be aborted
    /// in the middle of RocksDB's own clean-up.
    pub fn wait(&self, at_most: Duration) -> bool {
        let (closed, wake) = &*self.0;
        let closed = closed.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = wake.wait_timeout_while(closed, at_most, |closed| !*closed);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let database = self.dir.join(DATABASE_FOLDER);
        // Older records are weaker checks, not wrong ones.
        let _ = manifest::record(&self.dir, &database);
        if self.db.flush_wal(true).is_ok() {
            let _ = wal::record(&self.dir, &database);
        }
    }
}

struct ClosedOnDrop(Closed);

impl Drop for ClosedOnDrop {
    fn drop(&mut self) {
        let (closed, wake) = &*self.0.0;
        *closed.lock().unwrap_or_else(PoisonError::into_inner) = true;
        wake.notify_all();
    }
}

impl Storage {
    /// Opens the data folder, or creates it. Recovers from a torn end of the write-ahead log (a crash), and from no
    /// other damage.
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
    /// [`Error::Damaged`] for a folder that is gone or empty.
    pub fn must_exist(dir: &Path) -> Result<(), Error> {
        if dir.join(FORMAT_FILE).exists() {
            return Ok(());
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
        make_private(dir)?;
        check_format(dir)?;
        let place = dir.join(DATABASE_FOLDER);
        manifest::check(dir, &place)?;
        wal::check(dir, &place)?;
        let cache = Cache::new_lru_cache(BLOCK_CACHE_BYTES);
        let families = family_names().map(|name| ColumnFamilyDescriptor::new(name, family_options(name, &cache)));
        let db = DB::open_cf_descriptors(&database_options(), &place, families).map_err(|error| {
            corruption::name_file(Error::from_rocks(&place, "opening the database", &error), &place)
        })?;
        manifest::record(dir, &place)?;
        let snapshots = Snapshots::open(&dir.join(SNAPSHOT_FOLDER))?;
        let inner = Inner {
            db,
            dir: dir.to_owned(),
            generation: AtomicU32::new(0),
            snapshots,
            syncs_batches,
            recorded: Mutex::default(),
            closed: ClosedOnDrop(Closed::default()),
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

    /// The snapshot files, beside the database.
    pub fn snapshots(&self) -> &Snapshots {
        &self.inner.snapshots
    }

    /// Writes a batch, all of it or none.
    ///
    /// # Errors
    /// [`Error::Disk`] when the disk is full or fails, [`Error::Damaged`] when the database is. The process must end.
    pub fn write(&self, batch: &Batch, durability: Durability) -> Result<(), Error> {
        let mut writes = WriteBatch::with_capacity_bytes(batch.size_hint());
        for operation in &batch.operations {
            match operation {
                Operation::Append { index, entry } => writes.put_cf(self.family(LOG)?, index.to_be_bytes(), entry),
                Operation::Truncate { from } => {
                    writes.delete_range_cf(self.family(LOG)?, from.to_be_bytes(), u64::MAX.to_be_bytes());
                }
                Operation::Purge { upto, last_purged } => {
                    let end = upto.saturating_add(1).to_be_bytes();
                    writes.delete_range_cf(self.family(LOG)?, 0_u64.to_be_bytes(), end);
                    writes.put_cf(self.family(RAFT)?, PURGED_KEY, last_purged);
                }
                Operation::Vote(vote) => writes.put_cf(self.family(RAFT)?, VOTE_KEY, vote),
                Operation::Progress(record) => writes.put_cf(self.family(RAFT)?, PROGRESS_KEY, record),
                Operation::Applied(applied) => writes.put_cf(self.family(META)?, APPLIED_KEY, applied),
                Operation::Put { table, key, value } => {
                    writes.put_cf(self.family(table.name())?, self.row_key(key), value);
                }
                Operation::Delete { table, key } => writes.delete_cf(self.family(table.name())?, self.row_key(key)),
            }
        }
        self.commit(writes, if self.inner.syncs_batches { durability } else { Durability::Ordered })
    }

    pub(crate) fn commit(&self, writes: WriteBatch, durability: Durability) -> Result<(), Error> {
        let mut options = WriteOptions::default();
        options.set_sync(durability == Durability::Synced);
        // One write at a time, so that after a synced write all of the newest file is on disk.
        let mut recorded = self.inner.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        self.inner.db.write_opt(writes, &options).map_err(|error| self.failed("writing", &error))?;
        if durability == Durability::Synced {
            let begun = self.memtables_begun()?;
            // When it cannot be written the next write tries again: an older record is a weaker check, not a wrong one.
            if *recorded != Some(begun) && wal::record(&self.inner.dir, &self.inner.dir.join(DATABASE_FOLDER)).is_ok() {
                *recorded = Some(begun);
            }
        }
        Ok(())
    }

    /// Grows whenever a memtable is begun, and sometimes between. RocksDB begins a new file of its write-ahead log only
    /// then.
    fn memtables_begun(&self) -> Result<u64, Error> {
        let begun = |name: &'static str| {
            let number = self.inner.db.property_int_value_cf(self.family(name)?, CURRENT_SUPER_VERSION_NUMBER);
            number.map(Option::unwrap_or_default).map_err(|error| self.failed("reading a property", &error))
        };
        family_names().map(begun).sum()
    }

    pub(crate) fn family(&self, name: &'static str) -> Result<&ColumnFamily, Error> {
        self.inner.db.cf_handle(name).ok_or_else(|| Error::Damaged {
            place: self.inner.dir.join(DATABASE_FOLDER),
            reason: format!("the column family {name} is missing"),
        })
    }

    pub(crate) fn meta(&self) -> Result<&ColumnFamily, Error> {
        self.family(META)
    }

    pub(crate) fn failed(&self, doing: &str, error: &rocksdb::Error) -> Error {
        Error::from_rocks(&self.inner.dir.join(DATABASE_FOLDER), doing, error)
    }

    pub(crate) fn row_key(&self, key: &[u8]) -> Vec<u8> {
        row_key(self.inner.generation.load(Ordering::SeqCst), key)
    }
}

/// Names of all column families.
pub(crate) fn family_names() -> impl Iterator<Item = &'static str> {
    FAMILIES.into_iter().chain(Table::ALL.iter().map(|table| table.name()))
}

/// Key of a row on disk: its generation, then its own key.
pub(crate) fn row_key(generation: u32, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(4 + key.len());
    full.extend_from_slice(&generation.to_be_bytes());
    full.extend_from_slice(key);
    full
}

/// Creates a folder, and those above it, that only its owner may enter: it holds the whole state of the cluster, and
/// RocksDB's files are readable for everyone who reaches them.
pub(crate) fn make_private(folder: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|error| Error::from_io(folder, "creating the directory", &error))
}

fn check_format(dir: &Path) -> Result<(), Error> {
    let file = dir.join(FORMAT_FILE);
    match fs::read_to_string(&file) {
        Ok(text) => match text.trim().parse::<u32>() {
            Ok(found) if found == FORMAT => Ok(()),
            _ => Err(Error::Format { file, found: text.trim().chars().take(32).collect(), known: FORMAT }),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            if dir.join(DATABASE_FOLDER).join("CURRENT").exists() {
                return Err(Error::Damaged { place: file, reason: "it is missing, but the database exists".into() });
            }
            fs::write(&file, format!("{FORMAT}\n"))
                .and_then(|()| fs::File::open(&file)?.sync_all())
                .and_then(|()| fs::File::open(dir)?.sync_all())
                .map_err(|error| Error::from_io(&file, "writing", &error))
        }
        Err(error) => Err(Error::from_io(&file, "reading", &error)),
    }
}

/// A random limit of at least half of `limit`. All masters write the same: with equal limits they would all flush at
/// the same moment, and no quorum would have a disk for its log.
fn jittered(limit: usize) -> usize {
    limit / 2 + base::random::below(limit / 2)
}

fn database_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // A crash leaves a torn last record; any other damage in the write-ahead log must not be ignored.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Detects a closed file of the write-ahead log that is missing or shorter than what was synced; for the newest file
    // see `wal`.
    options.set_track_and_verify_wals_in_manifest(true);
    // RocksDB reuses files only in recovery modes that silently drop everything after a damaged record.
    options.set_recycle_log_file_num(0);
    options.set_max_total_wal_size(jittered(WAL_BYTES_MAX) as u64);
    options.set_db_write_buffer_size(WRITE_BUFFERS_BYTES);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options
}

fn family_options(name: &str, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(jittered(WRITE_BUFFER_BYTES));
    options.set_max_write_buffer_number(2);
    options.set_target_file_size_base(TABLE_FILE_BYTES);
    options.set_max_compaction_bytes(COMPACTION_BYTES_MAX);
    if name == Table::Objects.name() || name == Table::History.name() {
        options.set_level_zero_file_num_compaction_trigger(ROW_FILES_PER_COMPACTION);
        options.set_level_zero_slowdown_writes_trigger(2 * ROW_FILES_PER_COMPACTION);
        options.set_level_zero_stop_writes_trigger(3 * ROW_FILES_PER_COMPACTION);
        options.set_max_bytes_for_level_base(ROW_LEVEL_BYTES);
    }
    options
}
