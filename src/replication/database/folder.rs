//! The data folder: its entries, its permissions and its format version.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use crate::error::Error;

/// Format of the data folder. Raised when an older release could not read the new one.
pub const FORMAT: u32 = 1;
pub(crate) const FORMAT_FILE: &str = "FORMAT";
pub(crate) const DATABASE_FOLDER: &str = "db";
pub(crate) const SNAPSHOT_FOLDER: &str = "snapshots";

/// Creates a folder, and those above it, that only its owner may enter: it holds the whole state of the cluster, and
/// RocksDB's files are readable for everyone who reaches them.
pub(crate) fn make_private(folder: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|error| Error::from_io(folder, "creating the directory", &error))
}

/// Fails unless the folder has a known format; a new one gets the present format.
pub(crate) fn check_format(dir: &Path) -> Result<(), Error> {
    let file = dir.join(FORMAT_FILE);
    match fs::read_to_string(&file) {
        Ok(text) => match text.trim().parse::<u32>() {
            Ok(found) if found == FORMAT => Ok(()),
            _ => Err(Error::Format { file, found: text.trim().chars().take(32).collect(), known: FORMAT }),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            if dir.join(DATABASE_FOLDER).join("CURRENT").exists() {
                return Err(Error::Damaged { place: file, reason: "it is missing, but the database exists".into() });
            }
            fs::write(&file, format!("{FORMAT}\n"))
                .and_then(|()| fs::File::open(&file)?.sync_all())
                .and_then(|()| fs::File::open(dir)?.sync_all())
                .map_err(|error| Error::from_io(&file, "writing", &error))
        }
        Err(error) => Err(Error::from_io(&file, "reading", &error)),
    }
}
