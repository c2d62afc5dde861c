//! Damage to real files of RocksDB, case by case: the folder is refused and unchanged, or it holds the expected writes.

mod checksums;
mod open_files;
mod page_cache;
mod template;

use std::fs;
use std::ops::Range;

use testkit::rocksdb_log::{HEADER, fragments};

use self::template::{
    Image, Kind, TEMPLATE, Template, Write, load, open_with_engine, scratch, store, write_all, writes_held,
};
use super::listing;
use crate::engine::Family;
use crate::{Batch, Durability, Error, Storage};

const SECTOR: usize = 512;

#[derive(Debug, Clone, Copy)]
enum Expected<'a> {
    /// Refused without a change on disk, by an error that contains this text.
    Refused(&'a str),
    /// Opens with exactly this many of the first writes.
    Holds(usize),
    /// Refused without a change on disk, or opens with all writes.
    NoLoss,
}
use Expected::{Holds, NoLoss, Refused};

/// Runs cases, and reports all that failed when it is dropped.
#[derive(Default)]
struct Cases {
    count: usize,
    failures: Vec<String>,
}

impl Cases {
    fn run(&mut self, name: &str, image: &Image, expected: Expected<'_>, damage: impl FnOnce(&mut Image)) {
        let mut image = image.clone();
        damage(&mut image);
        let folder = store(&image);
        let outcome = Storage::open(folder.path()).and_then(|storage| writes_held(&storage, &TEMPLATE.writes));
        let is_refusal = matches!(outcome, Err(Error::Damaged { .. } | Error::Format { .. }));
        let is_changed = is_refusal && load(folder.path()) != image;
        let is_expected = match (&outcome, expected) {
            (Ok(held), Holds(count)) => *held == Some(count),
            (Ok(held), NoLoss) => *held == Some(TEMPLATE.writes.len()),
            (Err(error), Refused(text)) => is_refusal && error.to_string().contains(text),
            (Err(_), NoLoss) => is_refusal,
            _ => false,
        };
        self.count += 1;
        if !is_expected {
            self.failures.push(format!("{name}: expected {expected:?}, found {outcome:?}"));
        } else if is_changed {
            self.failures.push(format!("{name}: the refusal changed the folder"));
        }
    }

    fn edit(&mut self, name: &str, image: &Image, file: &str, expected: Expected<'_>, edit: impl FnOnce(&mut Vec<u8>)) {
        self.run(&format!("{file}, {name}"), image, expected, |image| edit(image.get_mut(file).unwrap()));
    }
}

impl Drop for Cases {
    fn drop(&mut self) {
        let (failed, count) = (self.failures.len(), self.count);
        assert!(failed == 0 || std::thread::panicking(), "{failed} of {count} failed:\n{}", self.failures.join("\n"));
    }
}

fn images() -> [(&'static str, &'static Image); 2] {
    [("stopped", &TEMPLATE.stopped), ("crashed", &TEMPLATE.crashed)]
}

fn manifest(image: &Image) -> String {
    format!("db/{}", String::from_utf8_lossy(&image["db/CURRENT"]).trim())
}

/// The files of the write-ahead log, oldest first.
fn wals(image: &Image) -> Vec<String> {
    image.keys().filter(|name| name.ends_with(".log")).cloned().collect()
}

fn record_files(image: &Image) -> Vec<String> {
    [wals(image), vec![manifest(image)]].concat()
}

/// The length in `SEEN` or `WAL`.
fn recorded(image: &Image, file: &str) -> usize {
    String::from_utf8_lossy(&image[file]).split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// How many writes end at or before this position of the write-ahead log.
fn writes_before(file: &str, at: usize) -> usize {
    TEMPLATE.writes.iter().filter(|write| (write.file.as_str(), write.bytes.end) <= (file, at)).count()
}

/// Whether only the contents of this position can tell that it was synced.
fn is_unrecorded(image: &Image, file: &str, at: usize) -> bool {
    wals(image).last().unwrap() == file && at >= recorded(image, "WAL")
}

#[test]
fn undamaged_folder_holds_all_writes() {
    let mut cases = Cases::default();
    for (state, image) in images() {
        assert_eq!(wals(image).len(), 2);
        cases.run(state, image, Holds(TEMPLATE.writes.len()), |_| ());
    }
    let Template { crashed, stopped, writes } = &*TEMPLATE;
    assert_eq!(recorded(stopped, "SEEN"), stopped[&manifest(stopped)].len());
    assert_eq!(recorded(stopped, "WAL"), writes.last().unwrap().bytes.end);
    assert!(recorded(crashed, "SEEN") < crashed[&manifest(crashed)].len());
    assert_eq!(recorded(crashed, "WAL"), writes[writes_before(&wals(crashed)[1], 0)].bytes.end);
}

#[test]
fn flipped_bit_in_any_record_is_refused() {
    let mut cases = Cases::default();
    for (state, image) in images() {
        for file in record_files(image) {
            for Range { start, end } in fragments(&image[&file]) {
                let checksum = [(start + 1, 0x10)];
                let length = [(start + 4, 0x01), (start + 5, 0x40), (start + 5, 0x80)];
                let kind = [(start + 6, 0x01), (start + 6, 0x02), (start + 6, 0x80)];
                for (at, bit) in [&checksum[..], &length, &kind, &[(end - 1, 0x08)]].concat() {
                    let name = format!("{state}, byte {at} ^ {bit:#x}");
                    cases.edit(&name, image, &file, Refused(&file), |bytes| bytes[at] ^= bit);
                }
            }
        }
    }
}

#[test]
fn truncation_loses_writes_only_beyond_the_recorded_length_of_the_newest_wal() {
    let mut cases = Cases::default();
    for (state, image) in images() {
        for file in record_files(image) {
            for at in fragments(&image[&file]).into_iter().flat_map(|it| [it.start, it.start + 3, it.end - 1]) {
                let expected = if is_unrecorded(image, &file, at) {
                    Holds(writes_before(&file, at))
                } else if file == manifest(image) && at >= recorded(image, "SEEN") {
                    NoLoss
                } else {
                    Refused(&file)
                };
                cases.edit(&format!("{state}, cut at {at}"), image, &file, expected, |bytes| bytes.truncate(at));
            }
        }
    }
}

#[test]
fn zeroed_sector_loses_writes_only_when_nothing_proves_that_it_was_synced() {
    /// Record header, batch header, and the tag and column family of the first change.
    const HEAD: usize = HEADER + 12 + 2;
    let mut cases = Cases::default();
    let (_, followed) = TEMPLATE.writes.split_last().unwrap();
    for (state, image) in images() {
        for file in record_files(image) {
            let length = image[&file].len();
            for sector in (0..length).step_by(SECTOR).map(|at| at..length.min(at + SECTOR)) {
                if image[&file][sector.clone()].iter().all(|byte| *byte == 0) {
                    continue;
                }
                let before = writes_before(&file, sector.start);
                let proves_sync = |write: &Write| {
                    let start = write.bytes.start;
                    write.kind != Kind::Rows && (start + HEAD <= sector.start || start >= sector.end)
                };
                let is_proven = followed.iter().skip(before).any(proves_sync);
                let expected = if is_unrecorded(image, &file, sector.start) && !is_proven {
                    Holds(before)
                } else if file == manifest(image) && sector.start >= recorded(image, "SEEN") {
                    NoLoss
                } else {
                    Refused(&file)
                };
                let name = format!("{state}, zeros in {sector:?}");
                cases.edit(&name, image, &file, expected, |bytes| bytes[sector].fill(0));
            }
        }
    }
}

#[test]
fn missing_emptied_or_changed_file_is_refused_or_harmless() {
    let mut cases = Cases::default();
    for (state, image) in images() {
        for file in image.keys().filter(|name| !name.ends_with('/')) {
            let is_log_or_table = file.ends_with(".log") || file.ends_with(".sst") || file.contains("MANIFEST");
            let is_needed = is_log_or_table || ["FORMAT", "db/CURRENT"].contains(&file.as_str());
            let expected = if is_needed { Refused(file) } else { Holds(TEMPLATE.writes.len()) };
            cases.run(&format!("{file}, {state}, removed"), image, expected, |image| drop(image.remove(file)));
            let length = image[file].len();
            if length == 0 {
                continue;
            }
            let is_record = ["SEEN", "WAL"].contains(&file.as_str());
            let emptied = if is_record { Refused(file) } else { expected };
            cases.edit(&format!("{state}, emptied"), image, file, emptied, Vec::clear);
            if file.ends_with(".sst") {
                cases.edit(&format!("{state}, cut"), image, file, expected, |bytes| bytes.truncate(length - 1));
            } else if !is_log_or_table {
                let places = if is_record || is_needed { 0..length } else { length / 2..length / 2 + 1 };
                for (at, bit) in places.flat_map(|at| [(at, 0x01), (at, 0x80)]) {
                    cases.edit(&format!("{state}, byte {at} ^ {bit:#x}"), image, file, NoLoss, |it| it[at] ^= bit);
                }
            }
        }
    }
}

#[test]
fn missing_database_is_refused_also_without_its_records() {
    let mut cases = Cases::default();
    let records = [&[][..], &["SEEN"], &["WAL"], &["SEEN", "WAL"], &["SEEN", "WAL", "FORMAT"]];
    for (state, image) in images() {
        for lost in ["db/", "db/CURRENT", "db/MANIFEST", ".log"] {
            for records in records {
                cases.run(&format!("{state}, without {lost} and {records:?}"), image, Refused(""), |image| {
                    image.retain(|name, _| !name.contains(lost) && !records.contains(&name.as_str()));
                });
            }
        }
    }
}

#[test]
fn folder_without_records_or_with_an_interrupted_first_start_opens() {
    let mut cases = Cases::default();
    for (state, image) in images() {
        cases
            .run(state, image, Holds(TEMPLATE.writes.len()), |it| it.retain(|name, _| name != "SEEN" && name != "WAL"));
    }
    for files in [
        &[("FORMAT", "")][..],
        &[("FORMAT", "1\n")],
        &[("FORMAT", "1\n"), ("db/", ""), ("db/LOCK", ""), ("db/MANIFEST-000001", "")],
    ] {
        let image = files.iter().map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec())).collect();
        cases.run(&format!("{files:?}"), &image, Holds(0), |_| ());
    }
}

#[test]
fn folder_that_was_used_and_has_only_its_format_file_is_not_taken_for_a_new_one() {
    Storage::must_exist(store(&TEMPLATE.stopped).path()).unwrap();
    let mut image = TEMPLATE.stopped.clone();
    image.retain(|name, _| name == "FORMAT");
    assert!(matches!(Storage::must_exist(store(&image).path()), Err(Error::Damaged { .. })));
}

#[test]
fn tables_that_a_compaction_deleted_are_not_required() {
    let folder = scratch();
    let (storage, rocks) = open_with_engine(folder.path());
    let mut writes = Vec::new();
    for _ in 0..4 {
        write_all(&storage, &[(Kind::Vote, 9)], &mut writes);
        // With a second key the tables overlap, so they are rewritten and not only moved.
        let mut batch = Batch::new();
        batch.progress(vec![1]);
        storage.write(&batch, Durability::Ordered).unwrap();
        rocks.flush(Family::Raft);
    }
    let database = folder.path().join("db");
    testkit::until("the compaction", || listing::list(&database, listing::TABLE).unwrap().len() == 1);
    drop((storage, rocks));
    assert_eq!(writes_held(&Storage::open(folder.path()).unwrap(), &writes).unwrap(), Some(4));
}

/// The start of a record of 6000 bytes, of which only the first sector was written.
fn append_torn_record(bytes: &mut Vec<u8>) {
    bytes.extend([0x78, 0x56, 0x34, 0x12, 0x70, 0x17, 1]);
    let end = bytes.len() + 6000;
    bytes.resize(bytes.len().next_multiple_of(SECTOR), b'x');
    bytes.resize(end, 0);
}

fn kept_tails(image: &Image) -> Vec<&[u8]> {
    image.iter().filter(|(name, _)| name.starts_with("TORN-")).map(|(_, bytes)| bytes.as_slice()).collect()
}

#[test]
fn torn_tail_is_dropped_and_kept_unless_it_is_all_zeros() {
    let crashed = &TEMPLATE.crashed;
    for file in [wals(crashed).pop().unwrap(), manifest(crashed)] {
        for is_zeros in [false, true] {
            let mut image = crashed.clone();
            let bytes = image.get_mut(&file).unwrap();
            if is_zeros {
                bytes.extend([0; 3000])
            } else {
                append_torn_record(bytes)
            }
            let original = store(&image);
            let copied = scratch();
            let copied = copied.path().join("data");
            drop(crate::copy(original.path(), &copied).unwrap());
            for dir in [original.path(), &copied, original.path()] {
                let storage = Storage::open(dir).unwrap();
                assert_eq!(writes_held(&storage, &TEMPLATE.writes).unwrap(), Some(TEMPLATE.writes.len()));
                drop(storage);
                let tail = (!is_zeros).then_some(&image[&file][crashed[&file].len()..]);
                assert_eq!(kept_tails(&load(dir)), Vec::from_iter(tail), "{file}");
            }
        }
    }
}

#[test]
fn only_the_newest_torn_tails_are_kept() {
    let mut image = TEMPLATE.crashed.clone();
    image.extend((0..20).map(|offset| (format!("TORN-000001-{offset}"), vec![1])));
    append_torn_record(image.get_mut(&wals(&TEMPLATE.crashed)[1]).unwrap());
    let folder = store(&image);
    drop(Storage::open(folder.path()).unwrap());
    let image = load(folder.path());
    assert_eq!(kept_tails(&image).iter().map(|tail| tail.len()).collect::<Vec<_>>(), [1, 1, 1, 1, 1, 1, 1, 6007]);
}

#[test]
fn unsynced_writes_after_a_hole_in_an_older_wal_are_dropped() {
    let folder = scratch();
    let (storage, rocks) = open_with_engine(folder.path());
    let mut writes = Vec::new();
    write_all(&storage, &[(Kind::Entry, 90), (Kind::Rows, 900)], &mut writes);
    // The records and the MANIFEST as they are while the switch to the next file is not yet durable.
    let before = load(folder.path());
    rocks.flush(Family::Log);
    write_all(&storage, &[(Kind::Rows, 90), (Kind::Entry, 90), (Kind::Rows, 90)], &mut writes);
    let (older, newer) = (&writes[1], &writes[4]);
    let newer_bytes = fs::read(folder.path().join(&newer.file)).unwrap();
    for cut in [older.bytes.start, older.bytes.end - 1] {
        for (length, expected) in [(newer.bytes.start, Some(1)), (newer.bytes.end, None)] {
            let mut image = before.clone();
            image.get_mut(&older.file).unwrap().truncate(cut);
            image.insert(newer.file.clone(), newer_bytes[..length].to_vec());
            let torn = store(&image);
            match Storage::open(torn.path()) {
                Ok(storage) => assert_eq!(writes_held(&storage, &writes).unwrap(), Some(expected.expect("a refusal"))),
                Err(error) => assert!(expected.is_none() && error.to_string().contains(&older.file), "{error}"),
            }
        }
    }
}

#[test]
fn folder_in_use_is_not_repaired() {
    let folder = store(&TEMPLATE.stopped);
    let _storage = Storage::open(folder.path()).unwrap();
    let newest = folder.path().join(wals(&load(folder.path())).pop().unwrap());
    fs::write(&newest, [1, 2, 3]).unwrap();
    assert!(matches!(Storage::open(folder.path()), Err(Error::InUse { .. })));
    // The open database may be compacting, so its other files can change.
    assert_eq!(fs::read(&newest).unwrap(), [1, 2, 3]);
    let mut names = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().starts_with("TORN-")), "a tail was dropped");
}

#[test]
fn folder_with_only_the_rocksdb_lock_held_is_not_repaired() {
    use nix::{fcntl, libc};
    let mut image = TEMPLATE.crashed.clone();
    append_torn_record(image.get_mut(&wals(&TEMPLATE.crashed)[1]).unwrap());
    let folder = store(&image);
    let lock = fs::File::options().write(true).open(folder.path().join("db/LOCK")).unwrap();
    // The lock of an open file conflicts with that of this process, as the lock of an older release would.
    let whole = libc::flock { l_type: libc::F_WRLCK as i16, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl::fcntl(&lock, fcntl::FcntlArg::F_OFD_SETLK(&whole)).unwrap();
    assert!(matches!(Storage::open(folder.path()), Err(Error::InUse { .. })));
    assert!(load(folder.path()) == image, "the folder was changed");
}
