//! A master's database on a disk that loses power: it opens after every cut, with all entries that were synced.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use database::{Batch, Durability, Storage};

use super::Mounted;

/// Of each entry: a file of the write-ahead log is full after some thirty.
const ENTRY_BYTES: usize = 1 << 20;
/// Files of that log begin, are synced and go away in each round.
const ENTRIES: u64 = 60;

fn append(storage: &Storage, index: u64) -> Result<(), database::Error> {
    let mut batch = Batch::new();
    batch.append(index, vec![7; ENTRY_BYTES]);
    storage.write(&batch, Durability::Synced)
}

#[test]
fn database_keeps_acknowledged_entries_after_a_power_cut_during_writes() {
    let mounted = Mounted::new();
    let place = mounted.at("data");
    let mut written = 0;
    for round in 0..8_u64 {
        let storage = Storage::open(&place).unwrap_or_else(|error| panic!("round {round}: {error}"));
        let found = storage.log_bounds().unwrap().map_or(0, |(_, last)| last);
        assert!(found >= written, "round {round}: {found} of {written} acknowledged entries");
        let reached = AtomicU64::new(found);
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| {
                for index in found + 1..=found + ENTRIES {
                    if append(&storage, index).is_err() {
                        return;
                    }
                    reached.store(index, Ordering::SeqCst);
                }
            });
            // In the middle of whatever it is doing by then; in the first round that is the first file.
            let wait = testkit::Wait::new("enough entries").every(Duration::from_micros(100));
            let enough = wait.poll(|| {
                assert!(!writing.is_finished(), "round {round}: a write failed before the cut");
                reached.load(Ordering::SeqCst) >= found + 1 + round * ENTRIES / 8
            });
            mounted.cut();
            enough.unwrap();
        });
        written = reached.load(Ordering::SeqCst);
        let closed = storage.closed();
        drop(storage);
        assert!(closed.wait(Duration::from_secs(30)));
    }
}

#[test]
fn durable_database_write_issues_exactly_one_sync() {
    let mounted = Mounted::new();
    let storage = Storage::open(&mounted.at("data")).unwrap();
    let sync = |vote: u8| {
        let mut batch = Batch::new();
        batch.vote(vec![vote]);
        storage.write(&batch, Durability::Synced).unwrap();
    };
    sync(0);
    let before = mounted.disk.counters().syncs;
    (0..100).for_each(sync);
    assert_eq!(mounted.disk.counters().syncs - before, 100);
}

#[test]
fn files_that_grow_during_their_check_are_not_taken_for_damaged() {
    let mounted = Mounted::new();
    let storage = Storage::open(&mounted.at("data")).unwrap();
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for index in 1..=5_000 {
                let mut batch = Batch::new();
                batch.append(index, vec![7; 300]);
                storage.write(&batch, Durability::Synced).unwrap();
            }
        });
        while !writing.is_finished() {
            storage.check_files().unwrap();
        }
    });
    let closed = storage.closed();
    drop(storage);
    assert!(closed.wait(testkit::PATIENCE));
}
