//! Checks that the files of an open database are still in their places.
//!
//! RocksDB goes on writing into a file that was deleted or renamed. After a truncation it writes at its old offset, so
//! the file regains its length, with zeros in place of the records. Neither gives an error before the next start.
//!
//! The MANIFEST and the write-ahead log only grow: each must keep its inode and the bytes that were last seen at its end.
//! Nothing else reads them while the database is open, so each check also verifies some of their blocks from the disk.
//! Table files never change, and the scrub reads them: their sizes are enough.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::format::records::{BLOCK_BYTES, Header};
use super::listing::{self, WAL};
use super::manifest;
use super::mark::Mark;
use crate::error::Error;
use crate::folder::{CURRENT_FILE, DATABASE_FOLDER, FORMAT_FILE, MANIFEST_MARK, SNAPSHOT_FOLDER, WAL_MARK};

const MISSING: &str = "it was deleted or renamed";
const CHANGED: &str = "it was truncated or overwritten";
const REPLACED: &str = "it was replaced by another file";
/// Bytes at the end of a growing file that the next check compares.
const END_BYTES: u64 = 512;
/// Bytes of a growing file whose checksums one check verifies.
const STEP_BYTES: u64 = 4 * BLOCK_BYTES as u64;

/// The files that RocksDB needs at one moment.
pub struct LiveFiles {
    /// Table files with their sizes.
    pub tables: BTreeMap<PathBuf, u64>,
    /// Files of the write-ahead log with a lower number are obsolete.
    pub oldest_wal: u64,
}

/// The growing files of a data folder, as the last check has seen them.
pub struct Inventory {
    dir: PathBuf,
    manifest_number: u64,
    manifest: GrowingFile,
    /// By number.
    wals: BTreeMap<u64, GrowingFile>,
}

impl Inventory {
    /// Records the files of a database that was just opened in the data folder `dir`.
    pub fn take(dir: &Path) -> Result<Self, Error> {
        let mut inventory =
            Self { dir: dir.to_owned(), manifest_number: 0, manifest: GrowingFile::default(), wals: BTreeMap::new() };
        inventory.check_manifest()?;
        let newest = listing::list(&dir.join(DATABASE_FOLDER), WAL)?.into_keys().next_back();
        inventory.check_wals(newest.unwrap_or(0))?;
        Ok(inventory)
    }

    /// Compares the folder with the last check, and with the files that RocksDB needs.
    ///
    /// # Errors
    /// [`Error::Damaged`] with the first file that differs; [`Error::Disk`].
    pub fn check(&mut self, live: &LiveFiles) -> Result<(), Error> {
        for path in [self.dir.clone(), self.dir.join(DATABASE_FOLDER), self.dir.join(SNAPSHOT_FOLDER)] {
            fs::metadata(&path).map_err(failed(&path))?;
        }
        let format = self.dir.join(FORMAT_FILE);
        if fs::read(&format).map_err(failed(&format))?.trim_ascii() != versions::DATA_FORMAT.to_string().as_bytes() {
            return Err(Error::damaged(&format, CHANGED));
        }
        Mark::read(&self.dir, MANIFEST_MARK)?;
        self.check_manifest()?;
        // The mark also names a file that was created and lost between two checks.
        if let Some(mark) = Mark::read(&self.dir, WAL_MARK)? {
            self.wals.entry(mark.number).or_default().require(mark.bytes);
        }
        self.check_wals(live.oldest_wal)?;
        for (path, size) in &live.tables {
            if fs::metadata(path).map_err(failed(path))?.len() != *size {
                return Err(Error::damaged(path, CHANGED));
            }
        }
        Ok(())
    }

    fn check_manifest(&mut self) -> Result<(), Error> {
        let database = self.dir.join(DATABASE_FOLDER);
        let current = database.join(CURRENT_FILE);
        let number = manifest::current_number(&database)?.ok_or_else(|| Error::damaged(&current, MISSING))?;
        if number < self.manifest_number {
            return Err(Error::damaged(&current, REPLACED));
        }
        if number > self.manifest_number {
            self.manifest_number = number;
            self.manifest = GrowingFile::default();
        }
        self.manifest.check(&database.join(manifest::name(number)))
    }

    fn check_wals(&mut self, oldest: u64) -> Result<(), Error> {
        let database = self.dir.join(DATABASE_FOLDER);
        for number in listing::list(&database, WAL)?.into_keys() {
            self.wals.entry(number).or_default();
        }
        self.wals.retain(|number, _| *number >= oldest);
        if self.wals.is_empty() {
            return Err(Error::damaged(&database.join(listing::name(oldest, WAL)), MISSING));
        }
        self.wals.iter_mut().try_for_each(|(number, file)| file.check(&database.join(listing::name(*number, WAL))))
    }
}

/// A file to which RocksDB appends records.
#[derive(Default)]
struct GrowingFile {
    /// `None` before the first check.
    inode: Option<u64>,
    /// The file is known to have reached this length.
    length_min: u64,
    /// The last bytes of the file at the last check, and their offset.
    end: Vec<u8>,
    end_offset: u64,
    /// The offset of the block at which the verification of checksums goes on.
    next_block: u64,
}

impl GrowingFile {
    fn require(&mut self, length: u64) {
        self.length_min = self.length_min.max(length);
    }

    fn check(&mut self, path: &Path) -> Result<(), Error> {
        let file = File::open(path).map_err(failed(path))?;
        let metadata = file.metadata().map_err(failed(path))?;
        if *self.inode.get_or_insert(metadata.ino()) != metadata.ino() {
            return Err(Error::damaged(path, REPLACED));
        }
        let read = |offset: u64, count: u64| {
            let mut bytes = vec![0; count as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes).map_err(failed(path))
        };
        // On FUSE, the size in the metadata can include an append that cannot be read yet.
        let length = (&file).seek(SeekFrom::End(0)).map_err(failed(path))?;
        // The new end is read first, so that a truncation during this check cannot go unnoticed.
        let end_offset = length.saturating_sub(END_BYTES);
        let end = read(end_offset, length - end_offset)?;
        if length < self.length_min || read(self.end_offset, self.end.len() as u64)? != self.end {
            return Err(Error::damaged(path, CHANGED));
        }
        self.require(length);
        self.end = end;
        self.end_offset = end_offset;

        // The last block stays cached, or the next append would have to wait for a read.
        let complete = length - length % BLOCK_BYTES as u64;
        if self.next_block == 0 && complete > 0 {
            crate::files::File::drop_cache(&file, complete);
        }
        let step_end = length.min(self.next_block + STEP_BYTES);
        if !read(self.next_block, step_end - self.next_block)?.chunks(BLOCK_BYTES).all(is_intact) {
            return Err(Error::damaged(path, "a record in it was erased or has a wrong checksum"));
        }
        self.next_block = if step_end < length { step_end } else { 0 };
        Ok(())
    }
}

/// Whether all fragments of a block are intact, but for a last one that is still being written.
fn is_intact(block: &[u8]) -> bool {
    let mut offset = 0;
    while let Some(header) = Header::at(block, offset) {
        if header.intact_payload(block).is_none() {
            return header.is_well_formed() && header.end > block.len();
        }
        offset = header.end;
    }
    true
}

/// For `map_err` on the reads of a check.
fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| match error.kind() {
        ErrorKind::NotFound => Error::damaged(path, MISSING),
        ErrorKind::UnexpectedEof => Error::damaged(path, CHANGED),
        _ => Error::from_read(path, &error),
    }
}
