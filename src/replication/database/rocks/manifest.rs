//! Check of RocksDB's list of files (its MANIFEST).
//!
//! RocksDB takes a list that ends early, or that has a damaged length field, for one that a crash has torn, and goes on
//! without the files that the lost part named: a vote or acknowledged writes would be missing without an error. So the
//! name and length of the list are recorded in the file `SEEN` at each opening and at each orderly end, and it must be
//! intact up to there. Later edits may be torn. Losing them is harmless as long as all files that the remaining edits
//! require still exist, which `verify` checks.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use super::format::records::{self, Record};
use super::format::version_edit::Catalog;
use super::mark::Mark;
use super::repair::TornTail;
use super::torn;
use crate::engine::Family;
use crate::error::Error;
use crate::folder::{CURRENT_FILE, MANIFEST_MARK, read_if_present};

const PREFIX: &str = "MANIFEST-";

/// A MANIFEST that has passed the check.
pub struct Manifest {
    pub number: u64,
    pub path: PathBuf,
    pub catalog: Catalog,
    pub torn: Option<TornTail>,
}

impl Manifest {
    /// False if the first start was interrupted before it created the column families.
    pub fn is_initialized(&self) -> bool {
        self.catalog.families.contains_key(Family::Log.name().as_bytes())
    }
}

/// Reads the MANIFEST of the closed database in `database`; `None` if there is no `CURRENT`.
///
/// # Errors
/// [`Error::Damaged`] when it is missing, damaged, or older or shorter than recorded in `dir`; [`Error::Disk`].
pub fn check(dir: &Path, database: &Path) -> Result<Option<Manifest>, Error> {
    let recorded = Mark::read(dir, MANIFEST_MARK)?;
    let Some(number) = current_number(database)? else { return Ok(None) };
    if let Some(recorded) = recorded.filter(|recorded| recorded.number > number) {
        let reason = format!("it refers to {}, but {} was in use", name(number), name(recorded.number));
        return Err(Error::damaged(&database.join(CURRENT_FILE), reason));
    }
    let path = database.join(name(number));
    let file =
        read_if_present(&path)?.ok_or_else(|| Error::damaged(&path, "CURRENT refers to it, but it is missing"))?;
    let synced = recorded.filter(|recorded| recorded.number == number).map_or(0, |recorded| recorded.bytes);
    let (catalog, keep) = decode(&file, synced).map_err(|reason| Error::damaged(&path, reason))?;
    let torn = (keep < file.len()).then(|| TornTail { path: path.clone(), number, offset: keep as u64 });
    Ok(Some(Manifest { number, path, catalog, torn }))
}

/// What the intact edits add up to, and their length; or the damage.
fn decode(file: &[u8], synced: u64) -> Result<(Catalog, usize), String> {
    if (file.len() as u64) < synced {
        return Err(format!("it is truncated to {} of {synced} bytes", file.len()));
    }
    let damage = |at: usize, problem: &str| format!("the record at byte {at} {problem}");
    let mut catalog = Catalog::default();
    for Record { start, payload, end } in records::all(file) {
        if let Err(fragment) = end {
            torn::first_lost_byte(file, fragment).map_err(|problem| damage(fragment, problem))?;
            if (start as u64) < synced {
                return Err(damage(fragment, "was synced, but is incomplete"));
            }
            return Ok((catalog, start));
        }
        catalog.add(&payload).ok_or_else(|| damage(start, "cannot be decoded"))?;
    }
    Ok((catalog, file.len()))
}

/// Records the MANIFEST of the open database, to which RocksDB may be appending.
///
/// # Errors
/// [`Error::Disk`]; [`Error::Damaged`] when `CURRENT` is.
pub fn record(dir: &Path, database: &Path) -> Result<(), Error> {
    let missing = || Error::damaged(&database.join(CURRENT_FILE), "it is missing");
    let number = current_number(database)?.ok_or_else(missing)?;
    let path = database.join(name(number));
    // Only complete records are counted, and synced after reading: a power cut must not leave less than is recorded.
    let mut bytes = Vec::new();
    File::open(&path)
        .and_then(|mut file| file.read_to_end(&mut bytes).and_then(|_| file.sync_data()))
        .map_err(|error| Error::from_io(&path, "reading and syncing", &error))?;
    let complete = records::all(&bytes).filter_map(|record| record.end.ok()).last().unwrap_or(0);
    Mark { number, bytes: complete as u64 }.advance(dir, MANIFEST_MARK)
}

pub fn name(number: u64) -> String {
    format!("{PREFIX}{number:06}")
}

/// The number of the MANIFEST that `CURRENT` names; `None` without that file.
pub fn current_number(database: &Path) -> Result<Option<u64>, Error> {
    let current = database.join(CURRENT_FILE);
    let Some(bytes) = read_if_present(&current)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let number = text.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix('\n')?.parse().ok());
    number.map(Some).ok_or_else(|| Error::damaged(&current, "it refers to no MANIFEST"))
}
