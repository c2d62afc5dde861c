//! All checks of a closed database. They only read, whereas RocksDB changes the folder even when it fails to open it.

use std::path::Path;

use super::listing::{self, Lengths, TABLE, WAL};
use super::manifest::{self, Manifest};
use super::repair::TornTail;
use super::wal;
use crate::error::Error;
use crate::folder::{CURRENT_FILE, was_opened};

/// Checks the database of the data folder `dir`, and returns the torn tails that must be dropped before it is opened.
///
/// # Errors
/// [`Error::Damaged`] with the file; [`Error::Disk`].
pub fn verify(dir: &Path, database: &Path) -> Result<Vec<TornTail>, Error> {
    let tables = listing::list(database, TABLE)?;
    let was_used = was_opened(dir) || !tables.is_empty();
    // In both cases RocksDB would start an empty database and delete the files of the old one.
    let Some(manifest) = manifest::check(dir, database)? else {
        if was_used || !listing::list(database, WAL)?.is_empty() {
            return Err(Error::damaged(&database.join(CURRENT_FILE), "it is missing, but the database was in use"));
        }
        return Ok(Vec::new());
    };
    if was_used && !manifest.is_initialized() {
        return Err(Error::damaged(&manifest.path, "it lists no column families, but the database was in use"));
    }
    let mut torn = wal::check(dir, database, &manifest)?;
    check_tables(database, &manifest, &tables)?;
    torn.extend(manifest.torn);
    Ok(torn)
}

/// Checks only the sizes. RocksDB verifies the checksum of each block when it reads it.
fn check_tables(database: &Path, manifest: &Manifest, found: &Lengths) -> Result<(), Error> {
    manifest.catalog.tables.iter().try_for_each(|(number, expected)| {
        let reason = match found.get(number) {
            None => format!("it is missing, or {} is truncated", manifest.path.display()),
            Some(bytes) if bytes != expected => format!("it has {bytes} bytes instead of {expected}"),
            Some(_) => return Ok(()),
        };
        Err(Error::damaged(&database.join(listing::name(*number, TABLE)), reason))
    })
}
