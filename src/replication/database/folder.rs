//! The data folder: its entries, its permissions and its format version.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use versions::DATA_FORMAT;

use crate::error::Error;

pub(crate) const FORMAT_FILE: &str = "FORMAT";
pub(crate) const DATABASE_FOLDER: &str = "db";
pub(crate) const SNAPSHOT_FOLDER: &str = "snapshots";
/// In the folder of the database; names its MANIFEST.
pub(crate) const CURRENT_FILE: &str = "CURRENT";
/// Records the synced length of the MANIFEST.
pub(crate) const MANIFEST_MARK: &str = "SEEN";
/// Records the synced length of the newest file of the write-ahead log.
pub(crate) const WAL_MARK: &str = "WAL";

/// Creates a folder, and those above it, that only its owner may enter: it holds the whole state of the cluster, and
/// RocksDB's files are readable for everyone who reaches them.
pub(crate) fn make_private(folder: &Path) -> Result<(), Error> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|error| Error::from_io(folder, "creating the directory", &error))
}

/// Whether the folder has an entry that is created only after its database was opened.
pub(crate) fn was_opened(dir: &Path) -> bool {
    [MANIFEST_MARK, WAL_MARK, SNAPSHOT_FOLDER].iter().any(|name| dir.join(name).exists())
}

/// Fails unless the folder has a known format; a new one gets the present format.
pub(crate) fn check_format(dir: &Path) -> Result<(), Error> {
    let file = dir.join(FORMAT_FILE);
    let bytes = read_if_present(&file)?.unwrap_or_default();
    if bytes.is_empty() {
        let has_database = fs::read_dir(dir.join(DATABASE_FOLDER)).is_ok_and(|mut entries| entries.next().is_some());
        if has_database || was_opened(dir) {
            return Err(Error::damaged(&file, "it is missing or empty, but the database was in use"));
        }
        return replace(dir, FORMAT_FILE, format!("{DATA_FORMAT}\n").as_bytes());
    }
    match String::from_utf8_lossy(&bytes).trim().parse::<u32>() {
        Ok(DATA_FORMAT) => Ok(()),
        Ok(found) if found > DATA_FORMAT => Err(Error::Format { file, found: found.to_string(), known: DATA_FORMAT }),
        _ => Err(Error::damaged(&file, "it contains no format version")),
    }
}

/// The content of a file; `None` if it does not exist.
pub(crate) fn read_if_present(file: &Path) -> Result<Option<Vec<u8>>, Error> {
    match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| Error::from_read(file, &error)),
    }
}

/// Replaces a file durably: after a crash it is the old or the new one.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let (file, temporary) = (dir.join(name), dir.join(format!("{name}.tmp")));
    fs::File::create(&temporary)
        .and_then(|mut out| out.write_all(bytes).and_then(|()| out.sync_all()))
        .and_then(|()| fs::rename(&temporary, &file))
        .and_then(|()| fs::File::open(dir)?.sync_all())
        .map_err(|error| Error::from_io(&file, "writing", &error))
}
