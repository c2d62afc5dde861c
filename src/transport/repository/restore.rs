//! Downloads a snapshot, verifies the hash of each chunk, and writes its files.
//!
//! One thread walks the trees and creates the files. It hands batches of chunks to a few workers, which download each
//! batch in as few requests as its packs allow. Memory is thus bounded by the batches, whatever the snapshot's size.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use backup_model::JobError;
use backup_model::job::Data;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use rustic_core::repofile::{BlobType, Node, SnapshotFile, Tree};
use rustic_core::{FileType, Id, TreeId};

use crate::session::{Indexed, OrDamage, Session};
use crate::target::{Target, write_failed};
use crate::walk::DEPTH_MAX;

const WORKERS: usize = 4;
/// The limits of a batch. Each chunk may hold a file descriptor.
const BATCH_BYTES: u64 = 8 << 20;
const BATCH_CHUNKS: usize = 512;
/// Chunks of a pack that are at most this far apart are downloaded together.
const GAP_MAX: u32 = 256 << 10;

/// A chunk, and where it belongs.
struct Chunk {
    id: Id,
    pack: Id,
    range: Range<u32>,
    length: u64,
    target: Option<Arc<Target>>,
    offset: u64,
}

pub(crate) fn run(session: &Session, snapshot: &str, data: Option<Data>) -> Result<(), JobError> {
    let repository = session.open()?.to_indexed().or_damage()?;
    let snapshot: SnapshotFile = repository.get_file(&snapshot.parse().or_damage()?).or_damage()?;
    session.monitor.set_total(snapshot.summary.map_or(0, |summary| summary.total_bytes_processed));
    let top = tree(&repository, snapshot.tree)?.nodes.pop().ok_or_else(|| JobError::damage("a snapshot is empty"))?;
    let (path, file) = match &data {
        None => return restore(session, &repository, &top, None),
        Some(Data::Dump) => return print(&repository, &top),
        Some(Data::Directory(path)) if top.is_dir() => (path, File::open(path)),
        Some(Data::Image(path)) if top.is_file() => (path, File::options().write(true).open(path)),
        Some(_) => {
            return Err("the backup is of another volumeMode: restore it to a new claim with --as".to_owned().into());
        }
    };
    let failed = |error| write_failed(path, &error);
    let file = file.map_err(failed)?;
    let (metadata, monitor) = (top.is_dir().then(|| top.meta.clone()), Arc::clone(&session.monitor));
    let root = Target { file: file.try_clone().map_err(failed)?, path: PathBuf::new(), metadata, monitor };
    restore(session, &repository, &top, Some(Arc::new(root)))?;
    Ok(if top.is_dir() { rustix::fs::syncfs(&file).map_err(io::Error::from) } else { file.sync_all() }
        .map_err(failed)?)
}

fn restore(session: &Session, repository: &Indexed, top: &Node, root: Option<Arc<Target>>) -> Result<(), JobError> {
    let (sender, receiver) = sync_channel(0);
    let receiver = Mutex::new(receiver);
    let next = || receiver.lock().unwrap_or_else(PoisonError::into_inner).recv();
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                let mut hole = None;
                while let Ok(batch) = next() {
                    write_batch(session, repository, batch, &mut hole).unwrap_or_else(|it| session.monitor.fail(it));
                }
            });
        }
        let (batch, links) = (Vec::new(), HashMap::new());
        let mut planner = Planner { session, repository, root: root.clone(), sender, batch, batch_bytes: 0, links };
        planner.fill(top, root, 0).and_then(|()| planner.flush())
    })
}

struct Planner<'a> {
    session: &'a Session,
    repository: &'a Indexed,
    root: Option<Arc<Target>>,
    sender: SyncSender<Vec<Chunk>>,
    batch: Vec<Chunk>,
    batch_bytes: u64,
    /// The first path of each file with hard links, by device, inode and first chunk: live files reuse inodes.
    links: HashMap<(u64, u64, Option<Id>), PathBuf>,
}

impl Planner<'_> {
    /// Restores the content of a node into its target.
    fn fill(&mut self, node: &Node, target: Option<Arc<Target>>, depth: usize) -> Result<(), JobError> {
        self.session.monitor.advance(0);
        let Some(subtree) = node.subtree.filter(|_| node.is_dir()) else { return self.add_chunks(node, target) };
        if depth >= DEPTH_MAX {
            return Err(JobError::damage("directories are nested too deeply"));
        }
        for entry in tree(self.repository, subtree)?.nodes {
            let Some(directory) = &target else {
                self.fill(&entry, None, depth + 1)?;
                continue;
            };
            let created = self.create(directory, &entry);
            if let Some(created) = created.map_err(|error| write_failed(&directory.path.join(entry.name()), &error))? {
                self.fill(&entry, Some(Arc::new(created)), depth + 1)?;
            }
        }
        Ok(())
    }

    fn create(&mut self, directory: &Target, node: &Node) -> io::Result<Option<Target>> {
        if let Some(root) = self.root.as_ref().filter(|_| node.is_file() && node.meta.links > 1) {
            let key = (node.meta.device_id, node.meta.inode, node.content.iter().flatten().next().map(|id| **id));
            if let Some(first) = self.links.get(&key) {
                self.session.monitor.advance(node.meta.size);
                return directory.link(node, root, first).map(|()| None);
            }
            self.links.insert(key, directory.path.join(node.name()));
        }
        directory.create(node)
    }

    fn add_chunks(&mut self, node: &Node, target: Option<Arc<Target>>) -> Result<(), JobError> {
        let mut offset = 0;
        for id in node.content.iter().flatten() {
            let entry = self.repository.get_index_entry(id).or_damage()?;
            let (location, length) = (entry.location, entry.data_length().into());
            let range = location.offset..location.offset.saturating_add(location.length);
            self.batch.push(Chunk { id: **id, pack: *entry.pack, range, length, target: target.clone(), offset });
            (offset, self.batch_bytes) = (offset + length, self.batch_bytes + u64::from(location.length));
            if self.batch.len() >= BATCH_CHUNKS || self.batch_bytes >= BATCH_BYTES {
                self.flush()?;
            }
        }
        // A file may end with a hole. An image keeps the size of its volume.
        let Some(target) = target.filter(|target| target.metadata.is_some() && offset > 0) else { return Ok(()) };
        Ok(target.file.set_len(offset).map_err(|error| write_failed(&target.path, &error))?)
    }

    fn flush(&mut self) -> Result<(), JobError> {
        self.batch_bytes = 0;
        self.sender.send(std::mem::take(&mut self.batch)).map_err(|error| error.to_string())?;
        self.session.monitor.check()
    }
}

/// `hole` is the last chunk that had only zeros. A sparse file repeats it.
fn write_batch(
    session: &Session,
    repository: &Indexed,
    mut batch: Vec<Chunk>,
    hole: &mut Option<Id>,
) -> Result<(), JobError> {
    batch.sort_unstable_by_key(|chunk| (chunk.pack, chunk.range.start));
    for near in
        batch.chunk_by(|one, next| one.pack == next.pack && next.range.start.saturating_sub(one.range.end) <= GAP_MAX)
    {
        let (first, last) = (&near[0], &near[near.len() - 1]);
        let _piece = session.backend.fetch(&first.pack, Some(first.range.start..last.range.end)).or_damage()?;
        let corrupted =
            || JobError::damage(format!("{} is corrupted", session.backend.path(FileType::Pack, &first.pack)));
        for chunk in near {
            if *hole != Some(chunk.id) {
                let bytes = blob(repository, BlobType::Data, chunk.id).ok();
                let bytes = bytes.filter(|bytes| bytes.len() as u64 == chunk.length).ok_or_else(corrupted)?;
                if let Some(target) = &chunk.target
                    && target.write(chunk.offset, &bytes).map_err(|error| write_failed(&target.path, &error))?
                {
                    *hole = Some(chunk.id);
                }
            }
            session.monitor.advance(chunk.length);
        }
    }
    Ok(())
}

fn print(repository: &Indexed, file: &Node) -> Result<(), JobError> {
    let failed = |error| write_failed(Path::new("standard output"), &error);
    for id in file.content.iter().flatten() {
        io::stdout().write_all(&blob(repository, BlobType::Data, **id)?).map_err(failed)?;
    }
    Ok(io::stdout().flush().map_err(failed)?)
}

fn tree(repository: &Indexed, id: TreeId) -> Result<Tree, JobError> {
    serde_json::from_slice(&blob(repository, BlobType::Tree, *id)?).map_err(JobError::damage)
}

fn blob(repository: &Indexed, kind: BlobType, id: Id) -> Result<Bytes, JobError> {
    let bytes = repository.cat_blob(kind, id.to_hex().as_str()).or_damage()?;
    if digest(&SHA256, &bytes).as_ref().try_into().map(Id::new).ok() != Some(id) {
        return Err(JobError::damage(format!("chunk {id} has the wrong hash")));
    }
    Ok(bytes)
}
