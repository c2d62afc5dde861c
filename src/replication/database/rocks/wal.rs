//! Check of the files of the write-ahead log.
//!
//! RocksDB's own list of files (see `manifest`) names only the closed files of that log. When the one in use is gone or
//! emptied, by a clean-up of `*.log` perhaps, RocksDB opens without its content: a vote or acknowledged writes would be
//! missing without an error. So the name of the newest file, and its length on disk, are recorded in the file `WAL`.
//! The record is written after the first synced write into a file, and at each orderly end: no other write waits for
//! it.

use std::fs;
use std::path::Path;

use super::listing::{self, Lengths, WAL};
use super::manifest::Manifest;
use super::mark::Mark;
use super::repair::TornTail;
use super::replay::{Damage, Replay};
use crate::error::Error;
use crate::folder::WAL_MARK;

const LOST: &str = "so votes and acknowledged writes of this master are lost";

/// Checks the files that RocksDB will replay, and returns their torn tails, oldest first.
///
/// # Errors
/// [`Error::Damaged`] with the file that is missing, short or damaged; [`Error::Disk`].
pub fn check(dir: &Path, database: &Path, manifest: &Manifest) -> Result<Vec<TornTail>, Error> {
    let recorded = Mark::read(dir, WAL_MARK)?;
    let found = listing::list(database, WAL)?;
    let path = |number| database.join(listing::name(number, WAL));
    let damaged = |Damage { number, reason }| Error::damaged(&path(number), reason);
    let required = required_lengths(manifest, recorded);
    check_lengths(&required, &found).map_err(damaged)?;
    if !has_oldest_file(manifest, recorded, &found) {
        let reason = format!(
            "the oldest file of the write-ahead log is missing, or {} is truncated, {LOST}",
            manifest.path.display()
        );
        return Err(Error::damaged(&database.join(format!("*{WAL}")), reason));
    }
    let (mut replay, mut torn) = (Replay::new(&manifest.catalog), Vec::new());
    for (&number, &length) in found.range(manifest.catalog.min_wal..) {
        let path = path(number);
        let file = fs::read(&path).map_err(|error| Error::from_read(&path, &error))?;
        // A sync covers all older files. One that RocksDB closed after a failed write is longer than what it recorded.
        let is_older = recorded.is_some_and(|recorded| number < recorded.number);
        let synced = required.get(&number).copied().unwrap_or(if is_older { length } else { 0 });
        let keep = replay.check_file(number, &file, synced).map_err(damaged)?;
        if keep < file.len() {
            torn.push(TornTail { path, number, offset: keep as u64 });
        }
    }
    Ok(torn)
}

/// The files that must be replayed and whose synced length is known.
fn required_lengths(manifest: &Manifest, recorded: Option<Mark>) -> Lengths {
    let mut required = manifest.catalog.closed_wals.clone();
    if let Some(Mark { number, bytes }) = recorded {
        required.entry(number).and_modify(|closed| *closed = bytes.max(*closed)).or_insert(bytes);
    }
    required.split_off(&manifest.catalog.min_wal)
}

fn check_lengths(required: &Lengths, found: &Lengths) -> Result<(), Damage> {
    required.iter().rev().try_for_each(|(&number, synced)| {
        let reason = match found.get(&number) {
            None => format!("it is missing, or the MANIFEST is truncated, {LOST}"),
            Some(bytes) if bytes < synced => format!("it is truncated to {bytes} of at least {synced} bytes, {LOST}"),
            Some(_) => return Ok(()),
        };
        Err(Damage { number, reason })
    })
}

/// Whether the file at which the replay must begin exists. RocksDB deletes it only after a synced edit of the MANIFEST
/// has made it obsolete, so this also detects the loss of that edit.
fn has_oldest_file(manifest: &Manifest, recorded: Option<Mark>, found: &Lengths) -> bool {
    if !manifest.is_initialized() {
        return true;
    }
    let min_wal = manifest.catalog.min_wal;
    let is_set_by_flush = min_wal > manifest.number;
    match found.range(min_wal..).next() {
        Some((&oldest, _)) if is_set_by_flush => oldest == min_wal,
        // An opening stores only a lower bound, and creates its file before its MANIFEST.
        Some((&oldest, _)) => oldest < manifest.number,
        // A power cut can undo the creation of a file that was never synced, and the deletion of the one before it.
        None => is_set_by_flush && recorded.is_some_and(|recorded| found.contains_key(&recorded.number)),
    }
}

/// Records the newest file, all of which must be on disk.
///
/// # Errors
/// [`Error::Disk`]; [`Error::Damaged`] when there is no file.
pub fn record(dir: &Path, database: &Path) -> Result<(), Error> {
    let missing = || Error::damaged(database, "the write-ahead log is missing");
    let (number, bytes) = listing::list(database, WAL)?.pop_last().ok_or_else(missing)?;
    Mark { number, bytes }.advance(dir, WAL_MARK)
}
