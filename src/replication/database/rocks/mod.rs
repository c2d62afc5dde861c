//! RocksDB as the [`Engine`]: opened after checks of its files.
//!
//! Each master randomizes its limits (16 to 32 MiB per write buffer, 32 to 64 MiB for the write-ahead log) so that
//! masters do not flush together. With 16 clients on two cores, the slowest creates took 58 to 134 ms while two masters
//! flushed, and 24 to 29 ms while one did.
//!
//! Files of the write-ahead log are not reused. That would make syncs cheaper, but RocksDB allows it only in recovery
//! modes that take a damaged record for the end of the log, which silently loses acknowledged writes.

pub mod copy;
mod corruption;
mod direct_io;
mod format;
mod inventory;
mod listing;
pub mod lock;
mod manifest;
mod mark;
mod repair;
pub mod replace;
mod replay;
mod torn;
mod verify;
mod wal;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use rocksdb::properties::{
    BACKGROUND_ERRORS, CURRENT_SUPER_VERSION_NUMBER, LIVE_SST_FILES_SIZE, MIN_LOG_NUMBER_TO_KEEP,
};
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBRecoveryMode, Direction, IteratorMode,
    LogLevel, Options, ReadOptions, WriteBatch, WriteOptions,
};

use self::inventory::{Inventory, LiveFiles};
use self::lock::FolderLock;
use crate::batch::{Durability, Table};
use crate::engine::{Change, Engine, Family, Scan};
use crate::error::Error;
use crate::files::File;
use crate::folder::DATABASE_FOLDER;

/// Bytes of a change in RocksDB's encoding beside its data: tag, column family and lengths.
const CHANGE_OVERHEAD: usize = 24;
/// Shared by all column families. The state is in memory, so it holds little more than the indexes of table files.
const BLOCK_CACHE_BYTES: usize = 4 << 20;
/// Memtables of all column families together, before the oldest is flushed.
static WRITE_BUFFERS_BYTES: AtomicUsize = AtomicUsize::new(64 << 20);
/// Largest memtable of one column family. While one is flushed, appends to the log wait for the same disk: it should be
/// seldom.
const WRITE_BUFFER_BYTES: usize = 32 << 20;
/// Bounds what a restart has to replay.
const WAL_BYTES_MAX: usize = 64 << 20;
/// Target size of the table files that a compaction writes. Small, because RocksDB allocates each in advance.
const TABLE_FILE_BYTES: u64 = 16 << 20;
/// Input that RocksDB tries not to exceed in one compaction.
const COMPACTION_BYTES_MAX: u64 = 25 * TABLE_FILE_BYTES;
/// Level-0 files of objects or history that start a compaction; RocksDB's default is 4. Each such compaction rewrites
/// the whole next level, and no request reads rows, so fewer compactions delay none.
const ROW_FILES_PER_COMPACTION: i32 = 16;
/// Size of level 0 of objects that starts a compaction, and the largest target size of the next level. Both levels and
/// one more flush fit into [`COMPACTION_BYTES_MAX`].
const OBJECT_LEVEL_BYTES: u64 = (COMPACTION_BYTES_MAX - WRITE_BUFFER_BYTES as u64) / 2;
/// The same for the history. Each new change replaces an old one, so this is also how much space dead rows take.
const HISTORY_LEVEL_BYTES: u64 = 80 << 20;
/// Unit of checksums and index entries in a table file. The default of 4 KiB holds one or two objects.
const BLOCK_BYTES: usize = 32 << 10;
/// Each open file keeps its index in memory.
const OPEN_FILES_MAX: i32 = 128;
/// One flush and one compaction at a time, which leaves the disk to the log.
const BACKGROUND_JOBS: i32 = 2;

/// The open database of a data folder.
pub(crate) struct Rocks {
    db: DB,
    /// The data folder.
    dir: PathBuf,
    /// Number of memtables begun when the newest file of the write-ahead log was recorded (see `wal`); held while
    /// writing.
    recorded: Mutex<Option<u64>>,
    inventory: Mutex<Inventory>,
    /// The last field, so that it is released after the database is closed.
    _lock: FolderLock,
}

impl Rocks {
    /// Opens the database in the data folder `dir`, or creates it.
    pub fn open(dir: &Path, mut lock: FolderLock) -> Result<Self, Error> {
        let place = dir.join(DATABASE_FOLDER);
        let torn = verify::verify(dir, &place)?;
        if !torn.is_empty() {
            lock.include_database()?;
            repair::drop_tails(dir, &torn)?;
        }
        let cache = Cache::new_lru_cache(BLOCK_CACHE_BYTES);
        let families =
            Family::all().map(|family| ColumnFamilyDescriptor::new(family.name(), family_options(family, &cache)));
        let db = DB::open_cf_descriptors(&database_options(dir), &place, families).map_err(|error| {
            corruption::name_file(Error::from_rocks(&place, "opening the database", &error), &place)
        })?;
        manifest::record(dir, &place)?;
        let inventory = Mutex::new(Inventory::take(dir)?);
        Ok(Self { db, dir: dir.to_owned(), recorded: Mutex::default(), inventory, _lock: lock })
    }

    fn live_files(&self) -> Result<LiveFiles, Error> {
        let failed = |error| self.failed("listing its files", &error);
        let database = self.dir.join(DATABASE_FOLDER);
        let tables = self.db.live_files().map_err(failed)?.into_iter();
        Ok(LiveFiles {
            tables: tables
                .map(|table| (database.join(table.name.trim_start_matches('/')), table.size as u64))
                .collect(),
            oldest_wal: self.db.property_int_value(MIN_LOG_NUMBER_TO_KEEP).map_err(failed)?.unwrap_or(0),
        })
    }

    /// Writes the memtable of a column family to a table file.
    #[cfg(test)]
    pub fn flush(&self, family: Family) {
        self.db.flush_cf(self.family(family).unwrap()).unwrap();
    }

    /// Grows whenever a memtable is begun, and sometimes between. RocksDB begins a new file of its write-ahead log only
    /// then.
    fn memtables_begun(&self) -> Result<u64, Error> {
        let begun = |family| {
            let number = self.db.property_int_value_cf(self.family(family)?, CURRENT_SUPER_VERSION_NUMBER);
            number.map(Option::unwrap_or_default).map_err(|error| self.failed("reading a property", &error))
        };
        Family::all().map(begun).sum()
    }

    fn family(&self, family: Family) -> Result<&ColumnFamily, Error> {
        self.db.cf_handle(family.name()).ok_or_else(|| Error::Damaged {
            place: self.dir.join(DATABASE_FOLDER),
            reason: format!("the column family {} is missing", family.name()),
        })
    }

    fn iterate(&self, family: Family, mode: IteratorMode<'_>) -> Scan<'_> {
        let doing = if family == Family::Log { "reading the log" } else { "reading rows" };
        // The scrub must see the files, not a copy of their blocks.
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        match self.family(family) {
            Ok(handle) => Box::new(
                self.db
                    .iterator_cf_opt(handle, options, mode)
                    .map(move |item| item.map_err(|error| self.failed(doing, &error))),
            ),
            Err(error) => Box::new(std::iter::once(Err(error))),
        }
    }

    fn failed(&self, doing: &str, error: &rocksdb::Error) -> Error {
        Error::from_rocks(&self.dir.join(DATABASE_FOLDER), doing, error)
    }
}

impl Engine for Rocks {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.db.get_cf(self.family(family)?, key).map_err(|error| self.failed("reading", &error))
    }

    fn scan(&self, family: Family, from: &[u8]) -> Scan<'_> {
        self.iterate(family, IteratorMode::From(from, Direction::Forward))
    }

    fn last_key(&self, family: Family) -> Result<Option<Box<[u8]>>, Error> {
        Ok(self.iterate(family, IteratorMode::End).next().transpose()?.map(|(key, _)| key))
    }

    fn write(&self, changes: &[(Family, Change<'_>)], durability: Durability) -> Result<(), Error> {
        let bytes = changes.iter().map(|(_, change)| CHANGE_OVERHEAD + change.size()).sum();
        let mut writes = WriteBatch::with_capacity_bytes(bytes);
        for (family, change) in changes {
            let family = self.family(*family)?;
            match change {
                Change::Put(key, value) => writes.put_cf(family, key, value),
                Change::Delete(key) => writes.delete_cf(family, key),
                Change::DeleteRange(from, to) => writes.delete_range_cf(family, from, to),
            }
        }
        let mut options = WriteOptions::default();
        options.set_sync(durability == Durability::Synced);
        // One write at a time, so that after a synced write all of the newest file is on disk.
        let mut recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        self.db.write_opt(writes, &options).map_err(|error| self.failed("writing", &error))?;
        if durability == Durability::Synced {
            let begun = self.memtables_begun()?;
            // When it cannot be written the next write tries again: an older record is a weaker check, not a wrong one.
            if *recorded != Some(begun) && wal::record(&self.dir, &self.dir.join(DATABASE_FOLDER)).is_ok() {
                *recorded = Some(begun);
            }
        }
        Ok(())
    }

    /// RocksDB may delete an obsolete file during a check, so a finding counts only if the next check repeats it.
    fn check_files(&self) -> Result<(), Error> {
        let mut inventory = self.inventory.lock().unwrap_or_else(PoisonError::into_inner);
        let mut previous = None;
        while let Err(error) = inventory.check(&self.live_files()?) {
            let damage = error.damage();
            if damage.is_none() || damage == previous {
                return Err(error);
            }
            previous = damage;
        }
        Ok(())
    }

    fn drop_cache(&self) {
        let Ok(live) = self.live_files() else { return };
        for path in live.tables.keys() {
            // `check_files` reports a table that is missing.
            if let Ok(file) = std::fs::File::open(path) {
                file.drop_cache(0);
            }
        }
    }

    /// RocksDB deletes the input of a compaction only when all of its output is written, and a compaction that finds
    /// the disk full makes every later write fail. One runs at a time, and rewrites at most one column family.
    fn compaction_bytes(&self) -> u64 {
        let tables = |family| self.db.property_int_value_cf(self.family(family).ok()?, LIVE_SST_FILES_SIZE).ok()?;
        Family::all().filter_map(tables).max().unwrap_or(0).min(COMPACTION_BYTES_MAX)
    }
}

impl Drop for Rocks {
    fn drop(&mut self) {
        let database = self.dir.join(DATABASE_FOLDER);
        // Syncs, flushes and compactions append to the MANIFEST, so they end before it is recorded.
        let is_synced = self.db.flush_wal(true).is_ok();
        self.db.cancel_all_background_work(true);
        // After an error, what the files show may not be on disk. Older records are weaker checks, not wrong ones.
        if is_synced {
            let _ = wal::record(&self.dir, &database);
            if matches!(self.db.property_int_value(BACKGROUND_ERRORS), Ok(Some(0))) {
                let _ = manifest::record(&self.dir, &database);
            }
        }
    }
}

/// Limits the memtables of each database that this process opens from now on.
pub fn limit_write_buffers(bytes: usize) {
    WRITE_BUFFERS_BYTES.store(bytes, Ordering::Relaxed);
}

fn write_buffers_bytes() -> usize {
    WRITE_BUFFERS_BYTES.load(Ordering::Relaxed)
}

/// A random limit of at least half of `limit`. All masters write the same: with equal limits they would all flush at
/// the same moment, and no quorum would have a disk for its log.
fn jittered(limit: usize) -> usize {
    limit / 2 + base::random::below(limit / 2)
}

fn database_options(dir: &Path) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // Torn tails are already dropped (see `verify`); damage in the write-ahead log must not be ignored.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Detects a closed file of the write-ahead log that is missing or shorter than what was synced; for the newest file
    // see `wal`.
    options.set_track_and_verify_wals_in_manifest(true);
    // RocksDB reuses files only in recovery modes that silently drop everything after a damaged record.
    options.set_recycle_log_file_num(0);
    options.set_max_total_wal_size(jittered(WAL_BYTES_MAX.min(write_buffers_bytes())) as u64);
    options.set_db_write_buffer_size(write_buffers_bytes());
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_use_direct_io_for_flush_and_compaction(direct_io::is_supported(dir));
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options
}

fn family_options(family: Family, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(jittered(WRITE_BUFFER_BYTES.min(write_buffers_bytes() / 2)));
    options.set_max_write_buffer_number(2);
    options.set_target_file_size_base(TABLE_FILE_BYTES);
    options.set_max_compaction_bytes(COMPACTION_BYTES_MAX);
    if matches!(family, Family::Rows(Table::Objects | Table::History)) {
        options.set_level_zero_file_num_compaction_trigger(ROW_FILES_PER_COMPACTION);
        options.set_level_zero_slowdown_writes_trigger(2 * ROW_FILES_PER_COMPACTION);
        options.set_level_zero_stop_writes_trigger(3 * ROW_FILES_PER_COMPACTION);
    }
    match family {
        Family::Rows(Table::Objects) => options.set_max_bytes_for_level_base(OBJECT_LEVEL_BYTES),
        Family::Rows(Table::History) => options.set_max_bytes_for_level_base(HISTORY_LEVEL_BYTES),
        // Only a compaction frees purged entries. The other files overlap none, and are moved without a rewrite.
        Family::Log => options.set_level_zero_file_num_compaction_trigger(1),
        _ => {}
    }
    options
}
