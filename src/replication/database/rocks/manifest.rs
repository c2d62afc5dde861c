//! Check of RocksDB's list of files (its MANIFEST) against a record beside the database.
//!
//! RocksDB takes a list that ends early for one that a crash has torn, and goes on without the files that the lost part
//! named, or with an empty database when `CURRENT` is gone: a vote or acknowledged writes would be missing without an
//! error. So the name and length of the list are recorded in the file `SEEN` at each opening and at each orderly end; a
//! list that is older or shorter is refused.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use crate::error::Error;

const FILE: &str = "SEEN";
const PREFIX: &str = "MANIFEST-";

/// A MANIFEST: the number in its name, and its length in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Manifest {
    number: u64,
    bytes: u64,
}

/// Fails when the MANIFEST of the database in `database` is older or shorter than recorded in `dir`.
///
/// # Errors
/// [`Error::Damaged`] with the file that is gone or short; [`Error::Disk`].
pub fn check(dir: &Path, database: &Path) -> Result<(), Error> {
    let file = dir.join(FILE);
    let text = match fs::read_to_string(&file) {
        Ok(text) => text,
        // A new folder, or one whose first start was interrupted.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Error::from_io(&file, "reading", &error)),
    };
    let damaged = |place: &Path, reason: String| Err(Error::Damaged { place: place.to_owned(), reason });
    let Some(recorded) = parse(&text) else { return damaged(&file, "it cannot be parsed".into()) };
    let current = database.join("CURRENT");
    let Some(number) = current_number(&current) else {
        return damaged(&current, "it is missing or refers to no MANIFEST".into());
    };
    let manifest = database.join(name(number));
    let bytes = match manifest.metadata() {
        Ok(metadata) => metadata.len(),
        Err(error) => return damaged(&manifest, format!("CURRENT refers to it: {error}")),
    };
    if number < recorded.number {
        return damaged(&current, format!("it refers to {}, but {} was in use", name(number), name(recorded.number)));
    }
    if number == recorded.number && bytes < recorded.bytes {
        return damaged(&manifest, format!("it is truncated to {bytes} of {} bytes", recorded.bytes));
    }
    Ok(())
}

/// Records the MANIFEST of the open database.
///
/// # Errors
/// [`Error::Disk`].
pub fn record(dir: &Path, database: &Path) -> Result<(), Error> {
    let file = dir.join(FILE);
    let failed = |error: io::Error| Error::from_io(&file, "writing", &error);
    let absent = || failed(io::Error::other("CURRENT refers to no MANIFEST"));
    let number = current_number(&database.join("CURRENT")).ok_or_else(absent)?;
    let bytes = database.join(name(number)).metadata().map_err(failed)?.len();
    replace(dir, FILE, &format!("{number} {bytes}\n")).map_err(failed)
}

/// Whether a MANIFEST was ever recorded, so that the database was open before.
pub fn is_recorded(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Replaces a small file durably: after a crash it is the old or the new one.
///
/// # Errors
/// What the system reported.
pub fn replace(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut out = fs::File::create(&temporary)?;
    out.write_all(text.as_bytes())?;
    out.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    fs::File::open(dir)?.sync_all()
}

fn name(number: u64) -> String {
    format!("{PREFIX}{number:06}")
}

/// The number of the MANIFEST that CURRENT names.
fn current_number(current: &Path) -> Option<u64> {
    fs::read_to_string(current).ok()?.trim_end().strip_prefix(PREFIX)?.parse().ok()
}

fn parse(text: &str) -> Option<Manifest> {
    let (number, bytes) = text.trim_end().split_once(' ')?;
    Some(Manifest { number: number.parse().ok()?, bytes: bytes.parse().ok()? })
}
