//! Check of the newest file of the write-ahead log against a record beside the database.
//!
//! RocksDB's own list of files (see `manifest`) names only the closed files of that log. When the one in use is gone or
//! emptied, by a clean-up of `*.log` perhaps, RocksDB opens without its content: a vote or acknowledged writes would be
//! missing without an error. So the name of the newest file, and its length on disk, are recorded in the file `WAL`.
//! The record is written after the first synced write into a file, and at each orderly end: no other write waits for
//! it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::manifest;
use crate::error::Error;

const FILE: &str = "WAL";
/// Suffix of these files in RocksDB; before it stands their number.
const ENDING: &str = ".log";

/// A file of the write-ahead log: its number, and its length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Newest {
    number: u64,
    bytes: u64,
}

/// Fails when the newest file of the write-ahead log is missing or shorter than recorded. To be called before the
/// database is opened.
///
/// # Errors
/// [`Error::Damaged`] with the file; [`Error::Disk`].
pub fn check(dir: &Path, database: &Path) -> Result<(), Error> {
    let file = dir.join(FILE);
    let damaged = |place: PathBuf, reason: String| Err(Error::Damaged { place, reason });
    let recorded = match fs::read_to_string(&file) {
        Ok(text) => match parse(&text) {
            Some(recorded) => recorded,
            None => return damaged(file, "it cannot be parsed".into()),
        },
        // Written by a release that kept no such record. An open database always has a file, which stays when it is
        // closed.
        Err(error) if error.kind() == io::ErrorKind::NotFound && manifest::is_recorded(dir) => {
            Newest { number: 0, bytes: 0 }
        }
        // A new folder, or one whose first start was interrupted.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::from_io(&file, "reading", &error)),
    };
    // Read after the record: a process that has the folder open may begin the next file meanwhile.
    let found = newest(database).map_err(|error| Error::from_io(database, "reading the directory", &error))?;
    let lost = "so votes and acknowledged writes of this master are lost";
    match found {
        None if recorded.number == 0 => {
            damaged(database.join(format!("*{ENDING}")), format!("the write-ahead log is missing, {lost}"))
        }
        Some(found) if found.number > recorded.number => Ok(()),
        Some(found) if found.number == recorded.number && found.bytes >= recorded.bytes => Ok(()),
        Some(found) if found.number == recorded.number => damaged(
            database.join(name(recorded.number)),
            format!("it is truncated to {} of at least {} bytes, {lost}", found.bytes, recorded.bytes),
        ),
        _ => damaged(database.join(name(recorded.number)), format!("it is missing, {lost}")),
    }
}

/// Records the newest file, all of which must be on disk.
///
/// # Errors
/// What the system reported.
pub fn record(dir: &Path, database: &Path) -> io::Result<()> {
    let newest = newest(database)?.ok_or(io::ErrorKind::NotFound)?;
    manifest::replace(dir, FILE, &format!("{} {}\n", newest.number, newest.bytes))
}

/// The newest file in the folder of the database; `None` also without the folder.
fn newest(database: &Path) -> io::Result<Option<Newest>> {
    let entries = match fs::read_dir(database) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    let mut newest = None;
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(ENDING)?.parse::<u64>().ok());
        newest = newest.max(number.map(|number| (number, entry.path())));
    }
    match newest {
        Some((number, path)) => Ok(Some(Newest { number, bytes: fs::metadata(path)?.len() })),
        None => Ok(None),
    }
}

fn name(number: u64) -> String {
    format!("{number:06}{ENDING}")
}

fn parse(text: &str) -> Option<Newest> {
    let (number, bytes) = text.trim_end().split_once(' ')?;
    Some(Newest { number: number.parse().ok()?, bytes: bytes.parse().ok()? })
}
