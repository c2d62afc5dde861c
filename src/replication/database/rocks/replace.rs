//! Replaces damaged data by new data, and keeps the damaged files in a directory `damaged-N`.
//!
//! Everything happens inside the data folder, which may be a mount point. The new data is prepared in
//! `replacement.tmp`. Renaming that to `replacement-N` commits the replacement; [`complete`] then moves its entries one
//! by one, and can be repeated after a crash.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::lock::FolderLock;
use crate::error::Error;
use crate::folder::{DATABASE_FOLDER, FORMAT_FILE, MANIFEST_MARK, SNAPSHOT_FOLDER, WAL_MARK, make_private};
use crate::storage::Storage;

const DRAFT: &str = "replacement.tmp";
const COMMITTED: &str = "replacement-";
const DAMAGED: &str = "damaged-";
/// Directories of damaged data, before the oldest is deleted.
const KEPT_MAX: usize = 3;
/// All that a [`Storage`] consists of.
const ENTRIES: [&str; 5] = [DATABASE_FOLDER, SNAPSHOT_FOLDER, MANIFEST_MARK, WAL_MARK, FORMAT_FILE];

/// Replaces the data in the folder `dir` by what `prepare` writes into an empty storage. Returns the directory that
/// has the former data.
///
/// # Errors
/// [`Error::InUse`] while the folder is open; [`Error::Disk`]; those of `prepare`.
pub fn replace<E: From<Error>>(dir: &Path, prepare: impl FnOnce(&Storage) -> Result<(), E>) -> Result<PathBuf, E> {
    let _lock = FolderLock::acquire(dir)?;
    let draft = dir.join(DRAFT);
    remove(&draft)?;
    prepare(&Storage::open(&draft)?)?;
    // An entry that is missing would pass for one that was moved.
    for path in ENTRIES.map(|name| draft.join(name)) {
        fs::metadata(&path).map_err(|error| Error::from_io(&path, "writing", &error))?;
    }
    let number = numbers(dir, DAMAGED)?.last().map_or(1, |last| last.saturating_add(1));
    rename(&draft, &dir.join(format!("{COMMITTED}{number}")))?;
    Ok(move_in(dir, number)?)
}

/// Completes a [`replace`] that a crash has interrupted, if there is one.
///
/// # Errors
/// [`Error::InUse`] or [`Error::Disk`].
pub fn complete(dir: &Path) -> Result<(), Error> {
    for number in numbers(dir, COMMITTED)? {
        let _lock = FolderLock::acquire(dir)?;
        move_in(dir, number)?;
    }
    Ok(())
}

fn move_in(dir: &Path, number: u64) -> Result<PathBuf, Error> {
    let [new, aside] = [COMMITTED, DAMAGED].map(|prefix| dir.join(format!("{prefix}{number}")));
    make_private(&aside)?;
    for name in ENTRIES.into_iter().filter(|name| new.join(name).exists()) {
        if fs::symlink_metadata(dir.join(name)).is_ok() {
            rename(&dir.join(name), &aside.join(name))?;
        }
        rename(&new.join(name), &dir.join(name))?;
    }
    remove(&new)?;
    let mut oldest = numbers(dir, DAMAGED)?.into_iter().rev().skip(KEPT_MAX);
    oldest.try_for_each(|number| remove(&dir.join(format!("{DAMAGED}{number}"))))?;
    Ok(aside)
}

/// The numbers after `prefix` in the names of the folder's entries, in order.
fn numbers(dir: &Path, prefix: &str) -> Result<Vec<u64>, Error> {
    let names = match fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
        names => names.map_err(|error| Error::from_io(dir, "reading the directory", &error))?,
    };
    let mut numbers: Vec<u64> =
        names.iter().filter_map(|entry| entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    let sync = |path: &Path| path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all());
    let renamed = fs::rename(from, to).and_then(|()| sync(to)).and_then(|()| sync(from));
    renamed.map_err(|error| Error::from_io(from, "moving", &error))
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::from_io(path, "deleting", &error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Batch, Durability};

    fn vote(storage: &Storage, vote: &str) -> Result<(), Error> {
        let mut batch = Batch::new();
        batch.vote(vote.into());
        storage.write(&batch, Durability::Synced)
    }

    fn stored_vote(dir: &Path) -> String {
        String::from_utf8(Storage::open(dir).unwrap().vote().unwrap().expect("a vote")).unwrap()
    }

    #[test]
    fn replacement_keeps_the_last_three_former_data_and_is_refused_while_the_folder_is_open() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        let open = Storage::open(dir).unwrap();
        vote(&open, "0").unwrap();
        assert!(matches!(replace(dir, |new| vote(new, "refused")), Err(Error::InUse { .. })));
        drop(open);
        replace(dir, |_| Err(Error::damaged(dir, "failed"))).unwrap_err();
        for round in 1..=4 {
            let aside = replace(dir, |new| vote(new, &round.to_string())).unwrap();
            assert_eq!([stored_vote(&aside), stored_vote(dir)], [round - 1, round].map(|it| it.to_string()));
        }
        assert_eq!(numbers(dir, DAMAGED).unwrap(), [2, 3, 4]);
    }

    #[test]
    fn replacement_is_completed_after_a_crash_between_any_two_renames() {
        for renamed in 0..=2 * ENTRIES.len() {
            let folder = tempfile::tempdir().unwrap();
            let dir = folder.path();
            let (new, aside) = (dir.join("replacement-1"), dir.join("damaged-1"));
            vote(&Storage::open(dir).unwrap(), "old").unwrap();
            vote(&Storage::open(&new).unwrap(), "new").unwrap();
            fs::create_dir(&aside).unwrap();
            let steps = ENTRIES.map(|name| [(dir.join(name), aside.join(name)), (new.join(name), dir.join(name))]);
            steps.iter().flatten().take(renamed).for_each(|(from, to)| fs::rename(from, to).unwrap());
            complete(dir).unwrap();
            assert_eq!([stored_vote(&aside), stored_vote(dir)], ["old", "new"], "after {renamed} renames");
            assert!(!new.exists());
        }
    }
}
