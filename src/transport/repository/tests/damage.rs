//! What a damaged repository still restores.

use super::*;

fn salvage(fixture: &Fixture, backup: &Output, target: fn(PathBuf) -> Data, create: &str) -> Output {
    fixture.shell(&format!("rm -rf target; {create} target"));
    let target = Some(target(fixture.path("target")));
    fixture.run(Operation::Salvage { snapshot: backup.snapshot.clone(), target }, 0, &[]).unwrap()
}

fn check(fixture: &Fixture, backup: &Output) -> Output {
    fixture.run(Operation::Check { snapshot: backup.snapshot.clone() }, 0, &[]).unwrap()
}

/// Changes a byte in the middle of a file of the store.
fn corrupt(path: &Path) {
    let mut content = fs::read(path).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(path, content).unwrap();
}

fn files_in(fixture: &Fixture, folder: &str) -> Vec<PathBuf> {
    let listed = fixture.shell(&format!("find store/state/1/{folder} -type f -printf '%p '"));
    listed.split_whitespace().map(|path| fixture.path(path)).collect()
}

#[test]
fn damaged_pack_costs_only_its_files_and_their_hard_links() {
    let fixture = Fixture::new("mkdir old; head -c 300K /dev/urandom > old/video; ln old/video same");
    let first = fixture.back_up(None, ANY).unwrap();
    fixture.shell("echo orders > source/rows");
    let second = fixture.back_up(Some(&first), ANY).unwrap();
    let counted = check(&fixture, &second);
    assert_eq!([second.inodes, counted.inodes, second.directories, counted.directories], [5, 5, 2, 2]);
    let pack = fixture.path(&fixture.shell("find store -size +100k -printf %p"));
    for is_missing in [false, true] {
        if is_missing {
            fs::remove_file(&pack).unwrap();
        } else {
            corrupt(&pack);
        }
        let error = fixture.restore(&second).unwrap_err();
        assert!(error.is_damage && error.message.contains("old/video, same"), "{error}");
        assert_eq!(salvage(&fixture, &second, Data::Directory, "mkdir").damage.unwrap().names, ["old/video", "same"]);
        assert_eq!(fixture.shell("cd target; find . -type f -printf '%p '; cat rows"), "./rows orders\\n");
        assert_eq!(check(&fixture, &second).damage.map(|damage| damage.count), is_missing.then_some(2));
    }
}

#[test]
fn lost_directory_listing_costs_only_that_directory() {
    let fixture = Fixture::new("mkdir old; echo x > old/file");
    let time = base::clock::now() + jiff::SignedDuration::from_hours(1);
    let back_up = |parent| {
        let source = Data::Directory(fixture.path("source"));
        fixture.run(Operation::Backup { source, parent, time }, ANY, &[]).unwrap()
    };
    let first = back_up(None);
    let packs = files_in(&fixture, "data");
    fixture.shell("echo orders > source/rows");
    let second = back_up(Some(first.snapshot.clone()));
    packs.iter().for_each(|pack| fs::remove_file(pack).unwrap());
    assert_eq!(salvage(&fixture, &second, Data::Directory, "mkdir").damage.unwrap().names, ["old/*"]);
    assert_eq!(fixture.shell("cat target/rows"), "orders\\n");
    // An empty volume is not the rest of a backup.
    assert!(fixture.run(Operation::Salvage { snapshot: first.snapshot, target: None }, 0, &[]).unwrap_err().is_damage);
}

#[test]
fn damaged_chunk_of_an_image_costs_only_the_bytes_that_are_named() {
    let fixture = Fixture::new("head -c 6M /dev/urandom > image");
    let source = Data::Image(fixture.path("source/image"));
    let backup = fixture.run(Operation::Backup { source, parent: None, time: base::clock::now() }, ANY, &[]).unwrap();
    corrupt(&fixture.path(&fixture.shell("find store -size +1000k -printf %p")));
    let names = salvage(&fixture, &backup, Data::Image, "truncate -s 6M").damage.unwrap().names;
    let bounds: Vec<usize> = names.concat().split(' ').filter_map(|word| word.parse().ok()).collect();
    let mut expected = fs::read(fixture.path("source/image")).unwrap();
    assert!(bounds.len() == 2 && bounds[1] - bounds[0] < 4 << 20, "{names:?}");
    expected[bounds[0]..=bounds[1]].fill(0);
    assert!(fs::read(fixture.path("target")).unwrap() == expected);
}

#[test]
fn damaged_missing_or_unlisted_index_costs_no_file() {
    let mut fixture = Fixture::new("echo first > rows; head -c 300K /dev/urandom > file");
    let first = fixture.back_up(None, ANY).unwrap();
    fixture.shell("echo second > source/rows");
    let second = fixture.back_up(Some(&first), ANY).unwrap();
    let assert_restored = |fixture: &Fixture, has_rebuilt_index: bool| {
        for (backup, rows) in [(&first, "first\\n"), (&second, "second\\n")] {
            assert_eq!(fixture.restore(backup).unwrap().has_rebuilt_index, has_rebuilt_index);
            assert_eq!(fixture.shell("cmp source/file target/file; cat target/rows"), rows);
            assert_eq!(check(fixture, backup).damage, None);
        }
    };
    fixture.unlisted = Some("/data/");
    assert_restored(&fixture, false);
    fixture.unlisted = Some("/index/");
    assert_restored(&fixture, true);
    fixture.unlisted = None;
    for index in files_in(&fixture, "index") {
        corrupt(&index);
        assert_restored(&fixture, true);
    }
    fixture.shell("rm store/state/1/index/*");
    assert_restored(&fixture, true);
}
