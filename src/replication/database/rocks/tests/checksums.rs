//! The CRC-32C of the linked RocksDB, which `config/build/rocksdb_crc32c.cc` replaces, against an independent one.

use std::collections::BTreeSet;

use testkit::rocksdb_log::{HEADER, fragments};

use super::template::{load, scratch};
use crate::rocks::format::records::unmask;
use crate::{Batch, Durability, Storage};

#[test]
fn write_ahead_log_checksums_match_the_crc32c_crate_for_many_lengths() {
    let folder = scratch();
    let storage = Storage::open(folder.path()).unwrap();
    // Every remainder of the word size, and records that span blocks.
    for (index, length) in (1..=600_u32).chain(4090..4106).chain(32_760..32_776).chain([100_000]).enumerate() {
        let value: Vec<u8> = (0..length).map(|at| (at + length).wrapping_mul(0x9e37_79b1).to_be_bytes()[0]).collect();
        let mut batch = Batch::new();
        batch.append(index as u64, value);
        storage.write(&batch, Durability::Synced).unwrap();
    }
    let mut lengths = BTreeSet::new();
    for (name, file) in load(folder.path()).into_iter().filter(|(name, _)| name.ends_with(".log")) {
        for range in fragments(&file) {
            let fragment = &file[range.clone()];
            let stored = u32::from_le_bytes(fragment[..4].try_into().unwrap());
            // It covers the payload and the type, which is the last byte of the header.
            assert_eq!(unmask(stored), crc32c::crc32c(&fragment[HEADER - 1..]), "{name} {range:?}");
            lengths.insert(fragment.len());
        }
    }
    assert!(lengths.len() >= 600, "only {} different lengths", lengths.len());
}
