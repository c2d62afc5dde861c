//! Snapshot files: a sequence of records, each with a checksum, and an end record. Written under a temporary name and
//! renamed, so that a file under its final name is complete.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::database::make_private;
use crate::error::Error;
use crate::paced::PacedFile;

/// Starts every file; the last byte is the format.
const MAGIC: &[u8; 8] = b"BARQSNP\x01";
const PREFIX: &str = "snapshot-";
const TEMPORARY: &str = ".tmp";
/// The newest, and the one before it for a reader that is slow.
const KEPT: usize = 2;
/// Length that marks the end record; the number of records follows it.
const END: u32 = u32::MAX;
/// Longest record; the row of an object is a tenth of it at most.
const RECORD_BYTES_MAX: u32 = 64 << 20;

/// The folder of snapshots.
pub struct Snapshots {
    dir: PathBuf,
    next: AtomicU64,
}

impl Snapshots {
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        make_private(dir)?;
        let snapshots = Self { dir: dir.to_owned(), next: AtomicU64::new(1) };
        for name in snapshots.names()? {
            if name.ends_with(TEMPORARY) {
                let path = dir.join(&name);
                fs::remove_file(&path).map_err(|error| Error::from_io(&path, "removing a temporary file", &error))?;
            } else if let Some(number) = number_of(&name) {
                snapshots.next.fetch_max(number + 1, Ordering::SeqCst);
            }
        }
        Ok(snapshots)
    }

    /// The newest snapshot.
    ///
    /// # Errors
    /// [`Error::Disk`] when the folder cannot be read.
    pub fn latest(&self) -> Result<Option<PathBuf>, Error> {
        let newest = self.names()?.into_iter().filter_map(|name| Some((number_of(&name)?, name))).max();
        Ok(newest.map(|(_, name)| self.dir.join(name)))
    }

    /// A path for a new temporary file, to be received from a peer or written here. A restart removes it.
    pub fn temporary_path(&self) -> PathBuf {
        self.dir.join(format!("{}{TEMPORARY}", self.next.fetch_add(1, Ordering::SeqCst)))
    }

    /// Starts a snapshot.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn create(&self) -> Result<Writer, Error> {
        let path = self.temporary_path();
        let file = File::create(&path).map_err(|error| Error::from_io(&path, "creating", &error))?;
        Writer::begin(BufWriter::with_capacity(256 << 10, PacedFile::new(file)), &path)
    }

    /// Makes a temporary file the newest snapshot: checks it, syncs it, renames it, and removes all but the last two.
    ///
    /// # Errors
    /// [`Error::Damaged`] when a checksum or the end is wrong; [`Error::Disk`].
    pub fn commit(&self, temporary: &Path) -> Result<PathBuf, Error> {
        check(temporary)?;
        let number = self.next.fetch_add(1, Ordering::SeqCst);
        let path = self.dir.join(format!("{PREFIX}{number:020}"));
        File::open(temporary)
            .and_then(|file| file.sync_all())
            .and_then(|()| fs::rename(temporary, &path))
            .and_then(|()| File::open(&self.dir)?.sync_all())
            .map_err(|error| Error::from_io(&path, "syncing a snapshot", &error))?;
        self.remove_but(KEPT)?;
        Ok(path)
    }

    /// Removes all snapshots.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn remove_all(&self) -> Result<(), Error> {
        self.remove_but(0)
    }

    /// Removes all but the newest `kept`.
    fn remove_but(&self, kept: usize) -> Result<(), Error> {
        let mut numbered: Vec<_> =
            self.names()?.into_iter().filter_map(|name| Some((number_of(&name)?, name))).collect();
        numbered.sort();
        for (_, name) in numbered.iter().rev().skip(kept) {
            let path = self.dir.join(name);
            fs::remove_file(&path).map_err(|error| Error::from_io(&path, "removing an old snapshot", &error))?;
        }
        Ok(())
    }

    fn names(&self) -> Result<Vec<String>, Error> {
        let failed = |error: std::io::Error| Error::from_io(&self.dir, "reading the directory", &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(failed)? {
            if let Ok(name) = entry.map_err(failed)?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }
}

/// Checks a snapshot by reading it from beginning to end.
///
/// # Errors
/// [`Error::Damaged`] when a checksum or the end is wrong; [`Error::Disk`] when it cannot be read.
pub fn check(path: &Path) -> Result<(), Error> {
    Reader::open(path)?.try_for_each(|record| record.map(|_| ()))
}

fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Writes records, each with a checksum: a snapshot to a temporary file, or whatever else is to be read by [`Reader`].
pub struct Writer<W: Write = BufWriter<PacedFile>> {
    out: W,
    path: PathBuf,
    records: u64,
}

impl Writer {
    /// Ends the file, which is still temporary. Give its path to [`Snapshots::commit`].
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn finish(self) -> Result<PathBuf, Error> {
        let path = self.path.clone();
        self.end()?;
        Ok(path)
    }
}

impl<W: Write> Writer<W> {
    /// Begins on `out`, which errors call `path`.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn begin(out: W, path: &Path) -> Result<Self, Error> {
        let mut writer = Self { out, path: path.to_owned(), records: 0 };
        writer.raw(MAGIC)?;
        Ok(writer)
    }

    /// Adds a record.
    ///
    /// # Errors
    /// [`Error::Disk`], also for a record that is too long.
    pub fn write(&mut self, record: &[u8]) -> Result<(), Error> {
        let length = u32::try_from(record.len()).ok().filter(|length| *length <= RECORD_BYTES_MAX);
        let length = length.ok_or_else(|| Error::Disk {
            place: self.path.clone(),
            reason: format!("a record of {} bytes is too long", record.len()),
        })?;
        self.raw(&length.to_le_bytes())?;
        self.raw(&crc32fast::hash(record).to_le_bytes())?;
        self.raw(record)?;
        self.records += 1;
        Ok(())
    }

    /// Writes the end record, and gives back what was written to.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn end(mut self) -> Result<W, Error> {
        let count = self.records.to_le_bytes();
        self.raw(&END.to_le_bytes())?;
        self.raw(&crc32fast::hash(&count).to_le_bytes())?;
        self.raw(&count)?;
        self.out.flush().map_err(|error| Error::from_io(&self.path, "writing", &error))?;
        Ok(self.out)
    }

    fn raw(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.out.write_all(bytes).map_err(|error| Error::from_io(&self.path, "writing", &error))
    }
}

/// Reads the records of a snapshot and checks each; after the last one it checks that none is missing.
pub struct Reader<R: Read = BufReader<File>> {
    input: R,
    path: PathBuf,
    records: u64,
    done: bool,
}

impl Reader {
    /// Opens a file.
    ///
    /// # Errors
    /// [`Error::Disk`] when it cannot be opened, [`Error::Damaged`] when it is no snapshot of a format known here.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let file = File::open(path).map_err(|error| Error::from_io(path, "opening", &error))?;
        Self::begin(BufReader::with_capacity(256 << 10, file), path)
    }
}

impl<R: Read> Reader<R> {
    /// Begins on `input`, which errors call `path`.
    ///
    /// # Errors
    /// As [`Reader::open`].
    pub fn begin(input: R, path: &Path) -> Result<Self, Error> {
        let mut reader = Self { input, path: path.to_owned(), records: 0, done: false };
        let mut magic = [0; MAGIC.len()];
        reader.fill(&mut magic)?;
        if &magic == MAGIC { Ok(reader) } else { Err(reader.damaged("unknown snapshot format")) }
    }

    /// What comes after the last record, for a reader whose input has an end of its own to check.
    pub fn into_rest(self) -> R {
        self.input
    }

    fn record(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let length = self.number()?;
        let sum = self.number()?;
        if length == END {
            let mut count = [0; 8];
            self.fill(&mut count)?;
            if crc32fast::hash(&count) != sum || u64::from_le_bytes(count) != self.records {
                return Err(self.damaged("records are missing"));
            }
            return Ok(None);
        }
        if length > RECORD_BYTES_MAX {
            return Err(self.damaged("a record has an invalid length"));
        }
        let mut record = vec![0; length as usize];
        self.fill(&mut record)?;
        if crc32fast::hash(&record) != sum {
            return Err(self.damaged("checksum mismatch"));
        }
        self.records += 1;
        Ok(Some(record))
    }

    fn number(&mut self) -> Result<u32, Error> {
        let mut bytes = [0; 4];
        self.fill(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => self.damaged("it is truncated"),
            _ => Error::from_io(&self.path, "reading", &error),
        })
    }

    fn damaged(&self, reason: &str) -> Error {
        Error::Damaged { place: self.path.clone(), reason: format!("{reason}, after {} records", self.records) }
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let record = self.record().transpose();
        self.done = !matches!(record, Some(Ok(_)));
        record
    }
}
