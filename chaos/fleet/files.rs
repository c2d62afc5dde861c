//! The files and logs of masters: bits are flipped in them, and they record repairs.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use harness::Error;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::{Fleet, name_of};

/// What a master needs for its repair, and its recent repairs.
const REPAIR_FILE: &str = "repair.json";

/// A kind of file in a master's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    /// RocksDB's list of files.
    Manifest,
    /// RocksDB's write-ahead log.
    WriteAheadLog,
    /// RocksDB's table files.
    Table,
    /// Raft snapshots.
    Snapshot,
}

impl FileKind {
    /// Its name in the names of faults.
    pub fn name(self) -> &'static str {
        match self {
            Self::Manifest => "MANIFEST",
            Self::WriteAheadLog => "write-ahead log",
            Self::Table => "table files",
            Self::Snapshot => "snapshot",
        }
    }

    fn folder(self) -> &'static str {
        if self == Self::Snapshot { "data/snapshots" } else { "data/db" }
    }

    fn matches(self, name: &str) -> bool {
        match self {
            Self::Manifest => name.starts_with("MANIFEST-"),
            Self::WriteAheadLog => name.ends_with(".log"),
            Self::Table => name.ends_with(".sst"),
            Self::Snapshot => name.starts_with("snapshot-"),
        }
    }
}

/// A bit that was flipped.
#[derive(Debug)]
pub struct Flip {
    path: PathBuf,
    offset: u64,
    original: u8,
}

impl Flip {
    /// Restores the bit, unless its file was deleted.
    ///
    /// # Errors
    /// [`Error::System`] when the file cannot be written.
    pub fn undo(&self) -> Result<(), Error> {
        let written = unless_deleted(write_byte(&self.path, self.offset, self.original));
        written.map(drop).map_err(Error::system(format!("restore {}", self.path.display())))
    }
}

impl Fleet {
    /// A master's files of one kind that are not empty, with their sizes, the newest last.
    ///
    /// # Errors
    /// [`Error::System`] when their directory cannot be read.
    pub fn files(&self, host: usize, kind: FileKind) -> Result<Vec<(PathBuf, u64)>, Error> {
        let folder = self.dir(host).join(kind.folder());
        let entries = fs::read_dir(&folder).map_err(Error::system(format!("list {}", folder.display())))?;
        let of_kind = entries.flatten().filter(|entry| kind.matches(&entry.file_name().to_string_lossy()));
        let mut files: Vec<_> =
            of_kind.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.len()))).collect();
        files.retain(|(_, bytes)| *bytes > 0);
        files.sort();
        Ok(files)
    }

    /// Flips a random bit in the newest file of a kind, or in each table file: any one of those may be obsolete.
    ///
    /// # Errors
    /// [`Error::System`] when a file cannot be changed.
    pub fn flip_bits(&self, host: usize, kind: FileKind, random: &mut StdRng) -> Result<Vec<Flip>, Error> {
        let count = if kind == FileKind::Table { usize::MAX } else { 1 };
        let mut flips = Vec::new();
        for (path, _) in self.files(host, kind)?.iter().rev().take(count) {
            let flipped = unless_deleted(flip_bit(path, random));
            flips.extend(flipped.map_err(Error::system(format!("flip a bit in {}", path.display())))?.flatten());
        }
        Ok(flips)
    }

    /// The number of repairs that a master has recorded.
    ///
    /// # Errors
    /// [`Error::System`] when its record cannot be read.
    pub fn repairs(&self, host: usize) -> Result<usize, Error> {
        Ok(self.repair_record(host)?.and_then(|record| record["repairs"].as_array().map(Vec::len)).unwrap_or(0))
    }

    /// Deletes what a stopped master needs for its repair, and the count of its repairs.
    ///
    /// # Errors
    /// [`Error::System`] when it has no such file.
    pub fn delete_repair_record(&self, host: usize) -> Result<(), Error> {
        fs::remove_file(self.dir(host).join(REPAIR_FILE)).map_err(Error::system(format!("delete {REPAIR_FILE}")))
    }

    fn repair_record(&self, host: usize) -> Result<Option<Value>, Error> {
        let read = fs::read(self.dir(host).join(REPAIR_FILE)).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        unless_deleted(read).map_err(Error::system(format!("read {REPAIR_FILE}")))
    }

    /// Everything that a master has logged, in all its processes.
    ///
    /// # Errors
    /// [`Error::System`] when its log cannot be read.
    pub fn log(&self, host: usize) -> Result<String, Error> {
        let bytes = fs::read(self.log_path(&name_of(host))).map_err(Error::system("read a log"))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The complete lines that a master has logged since the last call.
    ///
    /// # Errors
    /// As [`Fleet::log`].
    pub fn take_log_lines(&mut self, host: usize) -> Result<Vec<String>, Error> {
        let log = self.log(host)?;
        let complete = &log[..log.rfind('\n').map_or(0, |last| last + 1)];
        let lines: Vec<String> = complete.lines().skip(self.seats[host].log_lines_taken).map(String::from).collect();
        self.seats[host].log_lines_taken += lines.len();
        Ok(lines)
    }
}

/// Flips a bit of a byte that is not zero, because zeros may be padding. `None` if there is no such byte.
fn flip_bit(path: &Path, random: &mut StdRng) -> io::Result<Option<Flip>> {
    let bytes = fs::read(path)?;
    let start = random.random_range(0..bytes.len().max(1));
    let Some(at) = (start..bytes.len()).chain(0..start).find(|at| bytes[*at] != 0) else { return Ok(None) };
    let flip = Flip { path: path.to_owned(), offset: at as u64, original: bytes[at] };
    write_byte(path, flip.offset, flip.original ^ (1 << random.random_range(0..u8::BITS)))?;
    Ok(Some(flip))
}

fn write_byte(path: &Path, offset: u64, byte: u8) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.write_all_at(&[byte], offset)?;
    file.sync_all()
}

/// A running master may delete a file at any moment.
fn unless_deleted<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
