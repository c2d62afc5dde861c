//! Changes to the files of an open database, and files that cannot be read.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::template::{open_with_engine, scratch};
use crate::engine::Family;
use crate::{Batch, Durability, Error, Storage};

fn append(storage: &Storage, index: u64) {
    let mut batch = Batch::new();
    batch.append(index, vec![7; 20_000]);
    storage.write(&batch, Durability::Synced).unwrap();
}

/// The last file of the data folder or its database whose name contains `part`.
fn find(dir: &Path, part: &str) -> PathBuf {
    let entries = fs::read_dir(dir).unwrap().chain(fs::read_dir(dir.join("db")).unwrap()).map(Result::unwrap);
    entries.filter(|entry| entry.file_name().to_string_lossy().contains(part)).map(|entry| entry.path()).max().unwrap()
}

fn assert_noticed(parts: &[&str], change: impl Fn(&Path)) {
    for part in parts {
        let folder = scratch();
        let (storage, rocks) = open_with_engine(folder.path());
        append(&storage, 1);
        rocks.flush(Family::Log);
        append(&storage, 2);
        storage.check_files().unwrap();
        let file = find(folder.path(), part);
        change(&file);
        // This gives a truncated write-ahead log its length back.
        append(&storage, 3);
        let found = storage.check_files();
        assert!(matches!(&found, Err(Error::Damaged { place, .. }) if *place == file), "{file:?}: {found:?}");
    }
}

fn open_for_writing(file: &Path) -> fs::File {
    fs::File::options().write(true).open(file).unwrap()
}

const NEEDED: [&str; 5] = [".log", ".sst", "MANIFEST", "CURRENT", "FORMAT"];

#[test]
fn deleted_and_renamed_files_are_noticed() {
    assert_noticed(&NEEDED, |file| fs::remove_file(file).unwrap());
    assert_noticed(&[".log", "db", "snapshots"], |file| fs::rename(file, file.with_extension("old")).unwrap());
}

#[test]
fn truncated_files_are_noticed_even_after_the_next_write() {
    assert_noticed(&NEEDED, |file| open_for_writing(file).set_len(0).unwrap());
    assert_noticed(&[".log", "MANIFEST", "SEEN"], |file| open_for_writing(file).set_len(1).unwrap());
}

#[test]
fn growing_file_that_is_overwritten_or_replaced_by_its_copy_is_noticed() {
    assert_noticed(&[".log", "MANIFEST"], |file| open_for_writing(file).write_all_at(b"other", 20).unwrap());
    assert_noticed(&[".log", "MANIFEST"], |file| {
        let copy = file.with_extension("copy");
        fs::copy(file, &copy).unwrap();
        fs::rename(copy, file).unwrap();
    });
}

#[test]
fn flushes_and_compactions_are_not_taken_for_damage() {
    let folder = scratch();
    let (storage, rocks) = open_with_engine(folder.path());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 0..200 {
                append(&storage, index % 3);
                rocks.flush(Family::Log);
            }
        });
        while !writer.is_finished() {
            storage.check_files().unwrap();
        }
    });
}

#[test]
fn read_error_at_the_start_counts_as_damage() {
    for part in ["MANIFEST", "CURRENT", "FORMAT", "SEEN"] {
        let folder = scratch();
        append(&Storage::open(folder.path()).unwrap(), 1);
        let file = find(folder.path(), part);
        fs::remove_file(&file).unwrap();
        // Nothing is mapped at address 0, so a read from the beginning fails with EIO.
        std::os::unix::fs::symlink("/proc/self/mem", &file).unwrap();
        let damage = Storage::open(folder.path()).err().and_then(|error| error.damage());
        assert!(damage.as_ref().is_some_and(|text| text.contains("Input/output error")), "{part}: {damage:?}");
    }
}
