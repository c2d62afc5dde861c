//! The numbered files in RocksDB's folder.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::error::Error;

/// Name ending of the files of the write-ahead log.
pub const WAL: &str = ".log";
/// Name ending of table files.
pub const TABLE: &str = ".sst";

/// Lengths of files, by their number.
pub type Lengths = BTreeMap<u64, u64>;

pub fn name(number: u64, ending: &str) -> String {
    format!("{number:06}{ending}")
}

/// The files with this ending; none if the folder is missing.
///
/// # Errors
/// [`Error::Disk`].
pub fn list(database: &Path, ending: &str) -> Result<Lengths, Error> {
    let failed = |error| Error::from_io(database, "reading the directory", &error);
    let mut lengths = Lengths::new();
    let entries = match fs::read_dir(database) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(lengths),
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let Some(number) = name.to_str().and_then(|name| name.strip_suffix(ending)?.parse().ok()) else { continue };
        match fs::metadata(entry.path()) {
            // An open database deletes obsolete files at any time.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            metadata => _ = lengths.insert(number, metadata.map_err(failed)?.len()),
        }
    }
    Ok(lengths)
}
