//! Removal of torn tails. The dropped bytes are kept in the data folder, in files named `TORN-<file number>-<offset>`.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::folder::replace;

const PREFIX: &str = "TORN-";
/// Files with dropped bytes, before the oldest is deleted.
const KEPT_FILES_MAX: usize = 8;

/// The end of a MANIFEST or of a file of the write-ahead log that a crash has left incomplete.
pub struct TornTail {
    pub path: PathBuf,
    /// The number in the name of the file.
    pub number: u64,
    /// The end of the last record that stays.
    pub offset: u64,
}

/// Truncates each file. The caller holds the lock of the data folder `dir`.
///
/// # Errors
/// [`Error::Disk`].
pub fn drop_tails(dir: &Path, tails: &[TornTail]) -> Result<(), Error> {
    // Newest first: if this is interrupted, the hole that condemns the later files is still there.
    tails.iter().rev().try_for_each(|tail| drop_tail(dir, tail))
}

fn drop_tail(dir: &Path, TornTail { path, number, offset }: &TornTail) -> Result<(), Error> {
    let failed = |doing| move |error| Error::from_io(path, doing, &error);
    let mut file = File::options().read(true).write(true).open(path).map_err(failed("opening"))?;
    let mut dropped = Vec::new();
    file.seek(SeekFrom::Start(*offset)).and_then(|_| file.read_to_end(&mut dropped)).map_err(failed("reading"))?;
    let kept = if dropped.iter().all(|byte| *byte == 0) {
        "nowhere, all bytes are zero".to_owned()
    } else {
        let name = format!("{PREFIX}{number:06}-{offset}");
        delete_oldest(dir)?;
        replace(dir, &name, &dropped)?;
        dir.join(name).display().to_string()
    };
    file.set_len(*offset).and_then(|()| file.sync_all()).map_err(failed("truncating"))?;
    tracing::warn!(file = %path.display(), offset, bytes = dropped.len(), %kept, "dropped a torn write after a crash");
    Ok(())
}

/// Makes space for one more file with dropped bytes. RocksDB's file numbers only grow.
fn delete_oldest(dir: &Path) -> Result<(), Error> {
    let failed = |error| Error::from_io(dir, "reading the directory", &error);
    let mut kept = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-')?.0.parse::<u64>().ok());
        kept.extend(number.map(|number| (number, entry.path())));
    }
    kept.sort();
    let mut oldest = kept.iter().rev().skip(KEPT_FILES_MAX - 1);
    oldest.try_for_each(|(_, path)| fs::remove_file(path).map_err(|error| Error::from_io(path, "deleting", &error)))
}
