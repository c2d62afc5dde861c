//! Name of the damaged file in an error of RocksDB. Of its write-ahead log RocksDB only reports a wrong checksum; it
//! writes the name of the file to its own log.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::Error;

/// RocksDB's own log, of the last attempt to open the database.
const LOG: &str = "LOG";
/// Follows the name of a damaged file in that log.
const DROPPING: &str = ": dropping ";

/// Replaces the folder in an error by the damaged file, where only RocksDB's log names it. Other errors stay as they
/// are.
pub fn name_file(error: Error, database: &Path) -> Error {
    let Error::Damaged { place, reason } = error else { return error };
    let inside = format!("{}/", database.display());
    let named = || {
        let text = fs::read(database.join(LOG)).ok()?;
        damaged_file(&String::from_utf8_lossy(&text), &inside)
    };
    let place = if reason.contains(&inside) { place } else { named().unwrap_or(place) };
    Error::Damaged { place, reason }
}

/// The file of the last such line in the text of a log.
fn damaged_file(text: &str, inside: &str) -> Option<PathBuf> {
    text.lines().rev().find_map(|line| {
        let (before, _) = line.split_once(DROPPING)?;
        Some(PathBuf::from(&before[before.find(inside)?..]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_corrupted_file_in_the_rocksdb_log_is_reported() {
        let text = "1 [WARN] [/db_impl.cc:1] /d/db/000004.log: dropping 9 bytes; Corruption: checksum mismatch\n\
                    2 [WARN] /d/db/000007.log: dropping 7 bytes; Corruption: checksum mismatch\n\
                    3 [WARN] /elsewhere/1.log: dropping 7 bytes\n4 [WARN] /d/db/000009.log: fine\n";
        assert_eq!(damaged_file(text, "/d/db/"), Some(PathBuf::from("/d/db/000007.log")));
        assert_eq!(damaged_file(text, "/other/"), None);
    }
}
