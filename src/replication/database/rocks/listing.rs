//! The numbered files in RocksDB's folder.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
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
/// [`Error::Damaged`] if the disk cannot return the folder or the length of a file; [`Error::Disk`].
pub fn list(database: &Path, ending: &str) -> Result<Lengths, Error> {
    read_lengths(database, ending, fs::read_dir(database))
}

fn read_lengths(
    database: &Path,
    ending: &str,
    entries: io::Result<impl Iterator<Item = io::Result<DirEntry>>>,
) -> Result<Lengths, Error> {
    let failed = |error| Error::from_read(database, &error);
    let mut lengths = Lengths::new();
    let entries = match entries {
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

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::*;

    #[test]
    fn bad_sector_in_the_directory_counts_as_damage_and_other_errors_do_not() {
        for (errno, is_damage) in [(Errno::EIO, true), (Errno::EACCES, false)] {
            let at_opening = Err(io::Error::from(errno));
            let at_an_entry = Ok(std::iter::once(Err(io::Error::from(errno))));
            for entries in [at_opening, at_an_entry] {
                let error = read_lengths(Path::new("db"), WAL, entries).unwrap_err();
                assert_eq!(error.damage().is_some(), is_damage, "{error}");
            }
        }
    }
}
