//! A small data folder with known writes, as a crash and as an orderly stop leave it.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use crate::engine::Family;
use crate::files::LocalFiles;
use crate::rocks::Rocks;
use crate::storage::open_rocks;
use crate::{Batch, Durability, Error, Storage, Table};

/// The files of a data folder, by their path in it. The path of a folder ends with a slash.
pub type Image = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Entry,
    Vote,
    Rows,
}

/// Each write with the size of its value, grouped by the file of the write-ahead log that receives it.
const PLAN: [&[(Kind, usize)]; 4] = {
    use Kind::{Entry, Rows, Vote};
    [
        // Moved to tables by a restart.
        &[(Vote, 9), (Entry, 90), (Rows, 90)],
        // Moved to tables by flushes, which only the part of the MANIFEST beyond `SEEN` describes.
        &[(Entry, 90), (Rows, 90)],
        // In a closed file.
        &[(Entry, 600), (Rows, 600)],
        &[(Entry, 600), (Entry, 700), (Rows, 700), (Vote, 9), (Entry, 33_000), (Rows, 700), (Rows, 700), (Entry, 1400)],
    ]
};

/// A write and its position in the write-ahead log.
pub struct Write {
    pub kind: Kind,
    value: Vec<u8>,
    pub file: String,
    pub bytes: Range<usize>,
}

pub struct Template {
    pub writes: Vec<Write>,
    pub crashed: Image,
    pub stopped: Image,
}

pub static TEMPLATE: LazyLock<Template> = LazyLock::new(|| {
    let folder = scratch();
    let dir = folder.path();
    let mut writes = Vec::new();
    write_all(&Storage::open(dir).unwrap(), PLAN[0], &mut writes);
    let (storage, rocks) = open_with_engine(dir);
    write_all(&storage, PLAN[1], &mut writes);
    Family::all().for_each(|family| rocks.flush(family));
    testkit::until("the deletion of the flushed file", || !dir.join(&writes.last().unwrap().file).exists());
    write_all(&storage, PLAN[2], &mut writes);
    rocks.flush(Family::Log);
    write_all(&storage, PLAN[3], &mut writes);
    let crashed = load(dir);
    drop((storage, rocks));
    Template { writes, crashed, stopped: load(dir) }
});

pub fn open_with_engine(dir: &Path) -> (Storage, Arc<Rocks>) {
    let rocks = open_rocks(dir).unwrap();
    (Storage::open_on(dir, rocks.clone(), Arc::new(LocalFiles)).unwrap(), rocks)
}

/// Every write also stores how many writes there are so far, as `applied`.
pub fn write_all(storage: &Storage, plan: &[(Kind, usize)], writes: &mut Vec<Write>) {
    let newest = || {
        let names = fs::read_dir(storage.dir().join("db")).unwrap().map(|entry| entry.unwrap().file_name());
        let name = names.map(|name| name.into_string().unwrap()).filter(|name| name.ends_with(".log")).max();
        let file = format!("db/{}", name.unwrap());
        (fs::read(storage.dir().join(&file)).unwrap().len(), file)
    };
    for &(kind, size) in plan {
        let count = u8::try_from(writes.len() + 1).unwrap();
        let mut value = vec![b'a' + count; size];
        if size > 1200 {
            // A whole sector of zeros that is data, not a hole.
            value[100..1124].fill(0);
        }
        let mut batch = Batch::new();
        match kind {
            Kind::Entry => batch.append(values(writes, kind).len() as u64, value.clone()),
            Kind::Vote => batch.vote(value.clone()),
            Kind::Rows => batch.put(Table::Objects, vec![count], value.clone()),
        }
        batch.applied(vec![count]);
        let (start, _) = newest();
        storage.write(&batch, if kind == Kind::Rows { Durability::Ordered } else { Durability::Synced }).unwrap();
        let (end, file) = newest();
        writes.push(Write { kind, value, file, bytes: start..end });
    }
}

fn values(writes: &[Write], kind: Kind) -> Vec<Vec<u8>> {
    writes.iter().filter(|write| write.kind == kind).map(|write| write.value.clone()).collect()
}

/// Reads everything. Returns how many of the first writes the storage holds, or `None` if it holds anything else.
pub fn writes_held(storage: &Storage, writes: &[Write]) -> Result<Option<usize>, Error> {
    let count = storage.applied()?.map_or(0, |applied| usize::from(applied[0]));
    let entries: Vec<_> = storage.read_log(0..u64::MAX, usize::MAX)?.into_iter().map(|(_, entry)| entry).collect();
    let rows: Vec<_> = storage.rows().map(|row| row.map(|(_, _, value)| value)).collect::<Result<_, _>>()?;
    let expected = |kind| values(&writes[..count], kind);
    let found = (entries, rows, storage.vote()?);
    Ok((found == (expected(Kind::Entry), expected(Kind::Rows), expected(Kind::Vote).pop())).then_some(count))
}

/// A temporary folder; in memory where possible, so that syncs cost nothing.
pub fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub fn load(dir: &Path) -> Image {
    let mut image = Image::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            image.extend(load(&entry.path()).into_iter().map(|(file, bytes)| (format!("{name}/{file}"), bytes)));
            image.insert(format!("{name}/"), Vec::new());
        } else if name == "LOCK" {
            // Closing the file would release the lock of this process.
            image.insert(name, Vec::new());
        } else {
            image.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    image
}

pub fn store(image: &Image) -> tempfile::TempDir {
    let folder = scratch();
    for (name, bytes) in image {
        let path = folder.path().join(name);
        if name.ends_with('/') { fs::create_dir(path) } else { fs::write(path, bytes) }.unwrap();
    }
    folder
}
