//! Storage after restarts, crashes and damage.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::*;
use crate::engine::Family;
use crate::rocks::Rocks;

fn synced(storage: &Storage, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::new();
    fill(&mut batch);
    storage.write(&batch, Durability::Synced).unwrap();
}

/// Opens the folder; the second handle does not keep it open.
fn open_with_engine(dir: &Path) -> (Storage, Weak<Rocks>) {
    let rocks = storage::open_rocks(dir).unwrap();
    let engine = Arc::downgrade(&rocks);
    (Storage::open_on(dir, rocks, Arc::new(files::LocalFiles)).unwrap(), engine)
}

fn rows(storage: &Storage) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
    storage.rows().map(Result::unwrap).collect()
}

/// Closes and opens: what every test asks after each step.
fn reopen(storage: Storage) -> Storage {
    let (dir, closed) = (storage.dir().to_owned(), storage.closed());
    assert!(!closed.wait(std::time::Duration::ZERO));
    drop(storage);
    assert!(closed.wait(std::time::Duration::ZERO));
    Storage::open(&dir).unwrap()
}

#[test]
fn every_write_is_there_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = Storage::open(folder.path()).unwrap();
    assert_eq!(
        (storage.vote().unwrap(), storage.log_bounds().unwrap(), storage.applied().unwrap()),
        (None, None, None)
    );

    synced(&storage, |batch| batch.vote(b"vote-1".to_vec()));
    storage = reopen(storage);
    assert_eq!(storage.vote().unwrap().as_deref(), Some(&b"vote-1"[..]));

    synced(&storage, |batch| (1..=20).for_each(|index| batch.append(index, vec![u8::try_from(index).unwrap(); 10])));
    storage = reopen(storage);
    assert_eq!(storage.log_bounds().unwrap(), Some((1, 20)));
    assert_eq!(storage.read_log(3..5, usize::MAX).unwrap(), [(3, vec![3; 10]), (4, vec![4; 10])]);
    assert_eq!(storage.read_log(3..20, 25).unwrap().len(), 2, "the byte limit holds");
    assert_eq!(storage.read_log(3..20, 1).unwrap().len(), 1, "and gives at least one");

    synced(&storage, |batch| batch.truncate(18));
    storage = reopen(storage);
    assert_eq!(storage.log_bounds().unwrap(), Some((1, 17)));

    synced(&storage, |batch| batch.purge(5, b"id-5".to_vec()));
    storage = reopen(storage);
    assert_eq!(storage.log_bounds().unwrap(), Some((6, 17)));
    assert_eq!(storage.last_purged().unwrap().as_deref(), Some(&b"id-5"[..]));

    synced(&storage, |batch| batch.append(18, b"again".to_vec()));
    storage = reopen(storage);
    assert_eq!(storage.read_log(18..19, usize::MAX).unwrap(), [(18, b"again".to_vec())]);

    let mut batch = Batch::new();
    batch.put(Table::Objects, b"a".to_vec(), b"1".to_vec());
    batch.put(Table::History, b"h".to_vec(), b"2".to_vec());
    batch.put(Table::Objects, b"b".to_vec(), b"3".to_vec());
    batch.delete(Table::Objects, b"b".to_vec());
    batch.applied(b"id-7".to_vec());
    storage.write(&batch, Durability::Ordered).unwrap();
    storage = reopen(storage);
    assert_eq!(storage.applied().unwrap().as_deref(), Some(&b"id-7"[..]));
    assert_eq!(
        rows(&storage),
        [(Table::Objects, b"a".to_vec(), b"1".to_vec()), (Table::History, b"h".to_vec(), b"2".to_vec())]
    );
}

#[test]
fn snapshot_install_is_atomic() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = Storage::open(folder.path()).unwrap();
    synced(&storage, |batch| {
        batch.put(Table::Objects, b"old".to_vec(), b"1".to_vec());
        batch.applied(b"one".to_vec());
    });
    let half = [
        Ok((Table::Objects, b"new".to_vec(), vec![0; 5 << 20])),
        Err(Error::Damaged { place: "peer".into(), reason: "cut".into() }),
    ];
    storage.install(half.into_iter(), b"two").unwrap_err();
    storage = reopen(storage);
    assert_eq!(rows(&storage), [(Table::Objects, b"old".to_vec(), b"1".to_vec())]);
    assert_eq!(storage.applied().unwrap().as_deref(), Some(&b"one"[..]));

    for round in 0..3_u8 {
        let whole = [Ok::<_, Error>((Table::Machine, vec![round], b"2".to_vec()))];
        storage.install(whole.into_iter(), b"two").unwrap();
        synced(&storage, |batch| batch.put(Table::Machine, vec![round + 100], b"3".to_vec()));
        storage = reopen(storage);
        let expected =
            [(Table::Machine, vec![round], b"2".to_vec()), (Table::Machine, vec![round + 100], b"3".to_vec())];
        assert_eq!(rows(&storage), expected);
        assert_eq!(storage.applied().unwrap().as_deref(), Some(&b"two"[..]));
    }
}

fn owner(cluster: &str, id: u64) -> Owner {
    Owner { cluster: cluster.into(), id }
}

/// Opens the folder as this master.
fn open_as(dir: &Path, owner: &Owner) -> Result<Storage, Error> {
    let storage = Storage::open(dir).unwrap();
    storage.claim(owner).map(|()| storage)
}

#[test]
fn data_directory_of_another_master_or_cluster_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let own = owner("c-1", 7);
    drop(open_as(folder.path(), &own).unwrap());
    for stranger in [owner("c-2", 7), owner("c-1", 8)] {
        let error = open_as(folder.path(), &stranger).err().expect("refused");
        let text = error.to_string();
        assert!(matches!(error, Error::OtherOwner { .. }), "{text}");
        let dir = folder.path().display().to_string();
        for part in [&*dir, "master 7 of cluster c-1", &stranger.to_string(), "join it again"] {
            assert!(text.contains(part), "{part} is missing in: {text}");
        }
    }
    let storage = open_as(folder.path(), &own).expect("a refusal changes nothing");
    // It is there after a crash, and stays when all rows are replaced.
    let copy = folder.path().join("copy");
    crashed(&storage, &copy);
    assert!(matches!(open_as(&copy, &owner("c-2", 7)), Err(Error::OtherOwner { .. })));
    storage.install(std::iter::empty::<Result<rows::Row, Error>>(), b"one").unwrap();
    drop(storage);
    assert!(matches!(open_as(folder.path(), &owner("c-2", 7)), Err(Error::OtherOwner { .. })));
}

#[test]
fn data_directory_without_an_owner_record_is_claimed_on_open() {
    let folder = tempfile::tempdir().unwrap();
    let old = Storage::open(folder.path()).unwrap();
    synced(&old, |batch| batch.vote(b"vote".to_vec()));
    drop(old);
    let storage = open_as(folder.path(), &owner("c-1", 7)).unwrap();
    assert_eq!(storage.vote().unwrap().as_deref(), Some(&b"vote"[..]));
    drop(storage);
    assert!(matches!(open_as(folder.path(), &owner("c-1", 8)), Err(Error::OtherOwner { .. })));
}

#[test]
fn open_database_cannot_be_opened_a_second_time() {
    let folder = tempfile::tempdir().unwrap();
    let _held = Storage::open(folder.path()).unwrap();
    let error = Storage::open(folder.path()).err().expect("refused");
    assert!(matches!(&error, Error::InUse { .. }), "{error}");
    assert!(error.to_string().contains("stop that process first"), "{error}");
}

#[test]
fn data_directory_with_a_newer_or_missing_format_file_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    drop(Storage::open(folder.path()).unwrap());
    fs::write(folder.path().join("FORMAT"), "2\n").unwrap();
    let error = Storage::open(folder.path()).err().expect("refused").to_string();
    assert!(error.contains("FORMAT") && error.contains("newer release"), "{error}");
    fs::remove_file(folder.path().join("FORMAT")).unwrap();
    assert!(matches!(Storage::open(folder.path()), Err(Error::Damaged { .. })));
}

/// The folder as a crash leaves it: a copy taken while the database is open.
fn crashed(storage: &Storage, to: &Path) {
    fs::create_dir_all(to.join("db")).unwrap();
    fs::create_dir_all(to.join("snapshots")).unwrap();
    // The records first: the database may be ahead of them, never behind.
    for file in ["FORMAT", "SEEN", "WAL"] {
        if storage.dir().join(file).exists() {
            fs::copy(storage.dir().join(file), to.join(file)).unwrap();
        }
    }
    for entry in fs::read_dir(storage.dir().join("db")).unwrap() {
        let entry = entry.unwrap();
        let copied = fs::copy(entry.path(), to.join("db").join(entry.file_name()));
        // A table that is written out meanwhile takes its file of the log along.
        assert!(copied.is_ok() || !entry.path().exists(), "{copied:?}");
    }
}

/// The files of the write-ahead log, the newest last.
fn wals(dir: &Path) -> Vec<std::path::PathBuf> {
    let mut wals: Vec<_> = fs::read_dir(dir.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    wals.sort();
    wals
}

fn newest_wal(dir: &Path) -> std::path::PathBuf {
    wals(dir).pop().expect("a write-ahead log")
}

#[test]
fn torn_write_at_the_end_of_the_wal_loses_only_the_last_entry() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(&folder.path().join("live")).unwrap();
    for index in 1..=10 {
        synced(&storage, |batch| batch.append(index, vec![7; 1000]));
    }
    let torn = folder.path().join("torn");
    crashed(&storage, &torn);
    let wal = newest_wal(&torn);
    let bytes = fs::read(&wal).unwrap();
    fs::write(&wal, &bytes[..bytes.len() - 500]).unwrap();
    let recovered = Storage::open(&torn).unwrap();
    assert_eq!(recovered.log_bounds().unwrap(), Some((1, 9)));
}

#[test]
fn corruption_inside_the_wal_fails_the_open_and_names_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(&folder.path().join("live")).unwrap();
    for index in 1..=10 {
        synced(&storage, |batch| batch.append(index, vec![7; 1000]));
    }
    let broken = folder.path().join("broken");
    crashed(&storage, &broken);
    let wal = newest_wal(&broken);
    let mut bytes = fs::read(&wal).unwrap();
    bytes[3000] ^= 0xff;
    fs::write(&wal, &bytes).unwrap();
    let error = Storage::open(&broken).err().expect("refused");
    assert!(matches!(&error, Error::Damaged { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains(&*wal.to_string_lossy()) && text.contains("join it again"), "{text}");
}

#[test]
fn a_compaction_needs_as_much_space_as_the_largest_column_family() {
    let folder = tempfile::tempdir().unwrap();
    let (storage, rocks) = open_with_engine(folder.path());
    let space = storage.compaction_space();
    assert_eq!(space.bytes(), 0);
    synced(&storage, |batch| (1..=3).for_each(|index| batch.append(index, vec![7; 1 << 20])));
    synced(&storage, |batch| batch.put(Table::Objects, vec![1], vec![7; 2 << 20]));
    for family in [Family::Log, Family::Rows(Table::Objects)] {
        rocks.upgrade().unwrap().flush(family);
    }
    assert_eq!(space.bytes() >> 20, 3);
    let _reopened = reopen(storage);
    assert_eq!(space.bytes(), 0, "it did not keep the database open");
}

#[test]
fn reading_a_corrupted_sst_file_fails_and_names_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let (storage, rocks) = open_with_engine(folder.path());
    for index in 1..=10 {
        synced(&storage, |batch| batch.append(index, vec![7; 1000]));
        synced(&storage, |batch| batch.put(Table::Objects, vec![u8::try_from(index).unwrap()], vec![7; 1000]));
    }
    for family in [Family::Log, Family::Rows(Table::Objects)] {
        rocks.upgrade().unwrap().flush(family);
    }
    let storage = reopen(storage);
    assert_eq!((storage.log_bounds().unwrap(), rows(&storage).len()), (Some((1, 10)), 10));
    drop(storage);
    let entries = fs::read_dir(folder.path().join("db")).unwrap().map(|entry| entry.unwrap().path());
    let tables: Vec<_> = entries.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
    assert!(tables.len() >= 2, "{tables:?}");
    for table in &tables {
        let mut bytes = fs::read(table).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xff;
        fs::write(table, bytes).unwrap();
    }
    let storage = Storage::open(folder.path()).unwrap();
    let log = storage.read_log(1..11, usize::MAX).expect_err("refused");
    let row = storage.rows().find_map(Result::err).expect("refused");
    for error in [log, row] {
        assert!(matches!(&error, Error::Damaged { .. }), "{error}");
        let text = error.to_string();
        assert!(
            tables.iter().any(|table| text.contains(&*table.to_string_lossy())) && text.contains("join it again"),
            "{text}"
        );
    }
}

#[test]
fn truncated_manifest_is_reported_as_corruption() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = Storage::open(folder.path()).unwrap();
    for index in 1..=3 {
        synced(&storage, |batch| batch.append(index, vec![7; 1000]));
        storage = reopen(storage);
    }
    drop(storage);
    let current = folder.path().join("db/CURRENT");
    let named = fs::read_to_string(&current).unwrap();
    let manifest = folder.path().join("db").join(named.trim());
    let good = fs::read(&manifest).unwrap();
    let refused = |place: &Path| {
        let error = Storage::open(folder.path()).err().expect("refused");
        assert!(matches!(&error, Error::Damaged { .. }), "{error}");
        assert!(error.to_string().contains(&*place.to_string_lossy()), "{error}");
    };
    for length in [0, 1, good.len() / 2, good.len() - 1] {
        fs::write(&manifest, &good[..length]).unwrap();
        refused(&manifest);
    }
    fs::remove_file(&manifest).unwrap();
    refused(&manifest);
    fs::write(&manifest, &good).unwrap();
    for text in ["", "MANIFEST-", "MANIFEST-000001\n"] {
        fs::write(&current, text).unwrap();
        assert!(matches!(Storage::open(folder.path()), Err(Error::Damaged { .. })), "{text:?}");
    }
    fs::remove_file(&current).unwrap();
    refused(&current);
    fs::write(&current, named).unwrap();
    fs::write(folder.path().join("SEEN"), "much").unwrap();
    refused(&folder.path().join("SEEN"));
    fs::remove_file(folder.path().join("SEEN")).unwrap();
    // A folder of a release that kept no record.
    assert_eq!(Storage::open(folder.path()).unwrap().log_bounds().unwrap(), Some((1, 3)));
}

#[test]
fn missing_wal_file_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let (storage, rocks) = open_with_engine(&folder.path().join("live"));
    // A flush closes the file of the write-ahead log, which the row of the other column family still needs.
    synced(&storage, |batch| batch.put(Table::Machine, vec![1], vec![2]));
    synced(&storage, |batch| batch.append(1, vec![7; 1000]));
    rocks.upgrade().unwrap().flush(Family::Log);
    synced(&storage, |batch| batch.append(2, vec![7; 1000]));
    let holed = folder.path().join("holed");
    crashed(&storage, &holed);
    let wals = wals(&holed);
    assert!(wals.len() > 1, "the test needs several files");
    fs::remove_file(&wals[0]).unwrap();
    let error = Storage::open(&holed).err().expect("refused");
    assert!(matches!(&error, Error::Damaged { .. }), "{error}");
}

/// Clean-ups of `*.log` and log rotation remove or empty the file: also after several files, and after an orderly end.
#[test]
fn missing_or_emptied_newest_wal_file_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let live = folder.path().join("live");
    let mut storage = Storage::open(&live).unwrap();
    let mut copies = 0;
    let mut try_without = |storage: &Storage| {
        for harm in ["removed", "emptied", "all removed"] {
            copies += 1;
            let copy = folder.path().join(copies.to_string());
            crashed(storage, &copy);
            let newest = newest_wal(&copy);
            match harm {
                "removed" => fs::remove_file(&newest).unwrap(),
                "emptied" => drop(fs::File::create(&newest).unwrap()),
                _ => wals(&copy).iter().for_each(|wal| fs::remove_file(wal).unwrap()),
            }
            for _ in 0..2 {
                let error = Storage::open(&copy).err().unwrap_or_else(|| panic!("{harm}: it opened"));
                assert!(matches!(&error, Error::Damaged { .. }), "{error}");
                let text = error.to_string();
                assert!(text.contains(&*newest.to_string_lossy()) && text.contains("join it again"), "{harm}: {text}");
            }
        }
    };
    synced(&storage, |batch| batch.vote(b"vote".to_vec()));
    try_without(&storage);
    let first = newest_wal(&live);
    for index in 1.. {
        synced(&storage, |batch| batch.append(index, vec![7; 1 << 20]));
        if newest_wal(&live) != first {
            break;
        }
        assert!(index < 100, "the test needs a second file");
    }
    try_without(&storage);
    storage = reopen(storage);
    synced(&storage, |batch| batch.vote(b"another".to_vec()));
    storage = reopen(storage);
    // Nothing was written since, but the file that is there is the one that was recorded.
    assert_eq!(storage.vote().unwrap().as_deref(), Some(&b"another"[..]));
}

#[test]
fn directory_without_a_wal_record_opens_unless_the_wal_is_missing() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Storage::open(folder.path()).unwrap();
    synced(&storage, |batch| batch.vote(b"vote".to_vec()));
    drop(storage);
    fs::remove_file(folder.path().join("WAL")).unwrap();
    let storage = Storage::open(folder.path()).unwrap();
    assert_eq!(storage.vote().unwrap().as_deref(), Some(&b"vote"[..]));
    drop(storage);
    fs::remove_file(folder.path().join("WAL")).unwrap();
    wals(folder.path()).iter().for_each(|wal| fs::remove_file(wal).unwrap());
    let error = Storage::open(folder.path()).err().expect("refused").to_string();
    assert!(error.contains("*.log") && error.contains("join it again"), "{error}");
}

#[test]
fn disk_errors_are_propagated() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    fs::write(&file, "").unwrap();
    let error = Storage::open(&file.join("below")).err().expect("refused");
    assert!(matches!(&error, Error::Disk { .. }), "{error}");
    let storage = Storage::open(&folder.path().join("data")).unwrap();
    fs::remove_dir_all(folder.path().join("data/snapshots")).unwrap();
    assert!(matches!(storage.snapshots().create(), Err(Error::Disk { .. })));
}

#[test]
fn snapshots_survive_reopening_and_truncated_or_corrupted_ones_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = Storage::open(folder.path()).unwrap();
    assert_eq!(storage.snapshots().latest().unwrap(), None);
    let write = |storage: &Storage, tag: u8| {
        let mut writer = storage.snapshots().create().unwrap();
        writer.write(&[tag; 3]).unwrap();
        writer.write(&[]).unwrap();
        writer.write(&[tag; 100_000]).unwrap();
        writer.finish().unwrap()
    };
    for tag in 1..=4 {
        let temporary = write(&storage, tag);
        let path = storage.snapshots().commit(&temporary).unwrap();
        storage = reopen(storage);
        assert_eq!(storage.snapshots().latest().unwrap(), Some(path.clone()));
        let file = storage.snapshots().open_file(&path).unwrap();
        let records: Vec<_> = snapshot::Reader::open(&file, &path).unwrap().map(Result::unwrap).collect();
        assert_eq!(records, [vec![tag; 3], vec![], vec![tag; 100_000]]);
    }
    assert_eq!(fs::read_dir(folder.path().join("snapshots")).unwrap().count(), 1, "old ones are removed");

    let good = fs::read(write(&storage, 9)).unwrap();
    let mut flipped = good.clone();
    flipped[5000] ^= 1;
    for bad in [&good[..good.len() - 1], &good[..good.len() - 16], &good[..50], &flipped, b"text that is long"] {
        let (temporary, _) = storage.snapshots().create_temporary().unwrap();
        fs::write(&temporary, bad).unwrap();
        let error = storage.snapshots().commit(&temporary).expect_err("refused");
        assert!(matches!(&error, Error::Damaged { .. }), "{error}");
    }
    storage = reopen(storage);
    assert_eq!(fs::read_dir(folder.path().join("snapshots")).unwrap().count(), 1, "temporary files are gone");
    drop(storage);
}

#[test]
fn data_directory_is_accessible_only_to_its_owner() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("disk/data");
    let storage = Storage::open(&dir).unwrap();
    for path in [dir.as_path(), storage.dir().parent().unwrap()] {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700, "{}", path.display());
    }
}
