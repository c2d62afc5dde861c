//! Large files stay out of the page cache: reading them after they were written reaches the disk.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nix::fcntl::posix_fallocate;
use nix::sys::stat::{major, minor};
use nix::sys::statvfs::statvfs;
use testkit::precondition::has_loop_devices;
use testkit::{LoopDisk, require};

use super::template::open_with_engine;
use crate::engine::Family;
use crate::{Batch, Durability, Storage, Table};

const RECORDS: u8 = 12;
/// Not a multiple of the block size.
const RECORD_BYTES: usize = 1_000_003;

fn rows() -> impl Iterator<Item = (Table, Vec<u8>, Vec<u8>)> {
    (0..RECORDS).map(|key| (Table::Objects, vec![key], vec![key; RECORD_BYTES]))
}

fn write_rows(storage: &Storage) {
    let mut batch = Batch::new();
    rows().for_each(|(table, key, value)| batch.put(table, key, value));
    storage.write(&batch, Durability::Synced).unwrap();
}

/// Asserts that `read` takes at least half of the records from the device.
fn assert_uncached(disk: &LoopDisk, read: impl FnOnce()) {
    let device = fs::metadata(disk.point()).unwrap().dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let sectors = || fs::read_to_string(&path).unwrap().split_whitespace().nth(2).unwrap().parse::<usize>().unwrap();
    let before = sectors();
    read();
    let bytes = (sectors() - before) * super::SECTOR;
    assert!(bytes >= usize::from(RECORDS) * RECORD_BYTES / 2, "only {bytes} bytes came from the disk");
}

#[test]
fn table_files_on_ext4_bypass_the_page_cache_and_open_again() {
    require!(has_loop_devices(), "root and loop devices");
    let disk = LoopDisk::mount(512).unwrap();
    let dir = disk.point().join("data");
    let (storage, rocks) = open_with_engine(&dir);
    write_rows(&storage);
    rocks.flush(Family::Rows(Table::Objects));
    assert_uncached(&disk, || assert_eq!(storage.rows().count(), usize::from(RECORDS)));
    drop((storage, rocks));
    assert!(Storage::open(&dir).unwrap().rows().map(Result::unwrap).eq(rows()));
}

#[test]
fn direct_flush_that_fills_the_disk_fails_and_loses_no_row() {
    require!(has_loop_devices(), "root and loop devices");
    let disk = LoopDisk::mount(512).unwrap();
    let (dir, filler) = (disk.point().join("data"), disk.point().join("filler"));
    let (storage, rocks) = open_with_engine(&dir);
    // The rows fit once, into the write-ahead log.
    let space = statvfs(&dir).unwrap();
    let length = space.blocks_available() * space.fragment_size() - u64::from(RECORDS + 3) * RECORD_BYTES as u64;
    posix_fallocate(fs::File::create(&filler).unwrap(), 0, length.try_into().unwrap()).unwrap();
    write_rows(&storage);
    let error = rocks.db.flush_cf(rocks.family(Family::Rows(Table::Objects)).unwrap()).unwrap_err();
    assert!(error.to_string().contains(".sst: No space left"), "{error}");
    drop((storage, rocks));
    fs::remove_file(filler).unwrap();
    assert!(Storage::open(&dir).unwrap().rows().map(Result::unwrap).eq(rows()));
}

#[test]
fn snapshot_is_checked_from_the_disk_and_stays_out_of_the_page_cache() {
    require!(has_loop_devices(), "root and loop devices");
    let disk = LoopDisk::mount(512).unwrap();
    let storage = Storage::open(&disk.point().join("data")).unwrap();
    let mut writer = storage.snapshots().create().unwrap();
    (0..RECORDS).for_each(|byte| writer.write(&vec![byte; RECORD_BYTES]).unwrap());
    let mut path = writer.finish().unwrap();
    assert_uncached(&disk, || path = storage.snapshots().commit(&path).unwrap());
    assert_uncached(&disk, || drop(fs::read(&path).unwrap()));
}

#[test]
fn checks_of_an_open_database_read_cached_files_from_the_disk() {
    require!(has_loop_devices(), "root and loop devices");
    let disk = LoopDisk::mount(512).unwrap();
    let (storage, rocks) = open_with_engine(&disk.point().join("data"));
    write_rows(&storage);
    assert_uncached(&disk, || (0..100).for_each(|_| storage.check_files().unwrap()));
    rocks.flush(Family::Rows(Table::Objects));
    for _pass in 0..2 {
        storage.drop_cache();
        assert_uncached(&disk, || assert_eq!(storage.rows().count(), usize::from(RECORDS)));
    }
}
