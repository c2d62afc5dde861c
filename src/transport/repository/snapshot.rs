//! A snapshot that is open for reading, and the check that precedes its restore.
//!
//! Index files only repeat what each pack says in its header. If they are damaged or lack a chunk of the snapshot, the index
//! is rebuilt from those headers, in memory.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup_model::JobError;
use backup_model::job::Output;
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use rustic_core::repofile::{BlobType, IndexFile, IndexId, Node, NodeType, SnapshotFile, Tree};
use rustic_core::{FileType, Id, ReadBackend, RepairIndexOptions, TreeId};

use crate::damage::Losses;
use crate::overlay::Overlay;
use crate::session::{Indexed, OrDamage, Session, message_of};

/// A shorter file cannot have a pack's header, and the library would panic on some.
const PACK_BYTES_MIN: u32 = 36;

/// Why a chunk or a directory cannot be read.
pub(crate) struct Unreadable(pub String);

impl Unreadable {
    pub fn not_indexed(id: &Id) -> Self {
        Self(format!("the pack of chunk {id} is missing"))
    }
}

impl From<Unreadable> for JobError {
    fn from(Unreadable(cause): Unreadable) -> Self {
        Self::damage(cause)
    }
}

pub(crate) struct Snapshot {
    pub repository: Indexed,
    /// The volume's directory, its image, or a dump.
    pub top: Node,
    /// The length of all files.
    pub length: u64,
    has_rebuilt_index: bool,
}

impl Snapshot {
    /// Fails if no file of the snapshot can be found.
    pub fn open(session: &Session, id: &str) -> Result<Self, JobError> {
        session.backend.survive_damage();
        let repository = session.open()?;
        let file: SnapshotFile = repository.get_file(&id.parse().or_damage()?).or_damage()?;
        if let Ok(indexed) = repository.to_indexed()
            && let Ok(snapshot) = Self::new(indexed, &file, false)
            && snapshot.is_indexed(session)?
        {
            return Ok(snapshot);
        }
        session.monitor.check()?;
        Self::new(rebuild_index(session)?, &file, true)
    }

    fn new(repository: Indexed, file: &SnapshotFile, has_rebuilt_index: bool) -> Result<Self, JobError> {
        let top = tree(&repository, file.tree)?.nodes.pop().ok_or_else(|| JobError::damage("a snapshot is empty"))?;
        // Without this listing, the rest of the backup would be an empty volume.
        if let Some(root) = top.subtree {
            tree(&repository, root)?;
        }
        let length = file.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed);
        Ok(Self { repository, top, length, has_rebuilt_index })
    }

    pub fn tree(&self, id: TreeId) -> Result<Tree, Unreadable> {
        tree(&self.repository, id)
    }

    /// Reads a chunk, and verifies its hash.
    pub fn blob(&self, kind: BlobType, id: Id) -> Result<Bytes, Unreadable> {
        blob(&self.repository, kind, id)
    }

    /// The result of a job that could not read `losses`.
    pub fn output(&self, losses: &Losses) -> Output {
        Output { damage: losses.damage(), has_rebuilt_index: self.has_rebuilt_index, ..Output::default() }
    }

    /// Whether the index has all chunks and directories.
    fn is_indexed(&self, session: &Session) -> Result<bool, JobError> {
        let mut is_indexed = true;
        self.walk(session, &mut Losses::default(), |node, _, _| {
            is_indexed &= node.subtree.iter().all(|id| self.repository.get_index_entry(id).is_ok());
            is_indexed &= node.content.iter().flatten().all(|id| self.repository.get_index_entry(id).is_ok());
            Ok(())
        })?;
        Ok(is_indexed)
    }

    /// Visits all files and directories with their paths. Directories that cannot be read are added to `losses`.
    fn walk(
        &self,
        session: &Session,
        losses: &mut Losses,
        mut visit: impl FnMut(&Node, &Path, &mut Losses) -> Result<(), JobError>,
    ) -> Result<(), JobError> {
        visit(&self.top, Path::new(""), losses)?;
        let mut directories: Vec<(TreeId, PathBuf)> =
            self.top.subtree.map(|id| (id, PathBuf::new())).into_iter().collect();
        while let Some((id, directory)) = directories.pop() {
            match self.tree(id) {
                Ok(tree) => {
                    for node in tree.nodes {
                        let path = directory.join(node.name());
                        visit(&node, &path, losses)?;
                        directories.extend(node.subtree.map(|id| (id, path)));
                    }
                }
                Err(Unreadable(cause)) => losses.add_directory(&directory, cause),
            }
            session.monitor.advance(0);
            session.monitor.check()?;
        }
        Ok(())
    }
}

/// Counts the files of a snapshot, and names those whose packs are missing or truncated.
pub(crate) fn check(session: &Session, id: &str) -> Result<Output, JobError> {
    let snapshot = Snapshot::open(session, id)?;
    let mut packs: HashMap<Id, u32> = session.backend.list_with_size(FileType::Pack).or_damage()?.into_iter().collect();
    let mut losses = Losses::default();
    let mut inodes = 0;
    let mut directories = 0;
    snapshot.walk(session, &mut losses, |node, path, losses| {
        inodes += u64::from(snapshot.top.is_dir() && node.node_type != NodeType::Socket);
        directories += u64::from(node.is_dir());
        let mut offset = 0;
        for id in node.content.iter().flatten() {
            let Ok(entry) = snapshot.repository.get_index_entry(id) else {
                losses.add_bytes(path, offset..node.meta.size, Unreadable::not_indexed(id).0);
                break;
            };
            let end = offset + u64::from(entry.data_length());
            let needed = entry.location.offset.saturating_add(entry.location.length);
            if !session.backend.has_pack(&mut packs, &entry.pack, needed).or_damage()? {
                let pack = session.backend.path(FileType::Pack, &entry.pack);
                losses.add_bytes(path, offset..end, format!("{pack} is missing or truncated"));
            }
            offset = end;
        }
        Ok(())
    })?;
    Ok(Output { inodes, directories, ..snapshot.output(&losses) })
}

/// An index of all packs whose headers can be read. Intact index files save reading the headers of their packs.
fn rebuild_index(session: &Session) -> Result<Indexed, JobError> {
    let repository = session.open()?;
    let mut index_files = session.backend.list_with_size(FileType::Index).or_damage()?;
    // The library ignores packs that a prune has marked. They still exist, and may have been marked by mistake.
    index_files.retain(|(id, _)| {
        repository.get_file::<IndexFile>(&IndexId::from(*id)).is_ok_and(|file| file.packs_to_delete.is_empty())
    });
    let mut packs = session.backend.list_with_size(FileType::Pack).or_damage()?;
    packs.retain(|(_, size)| *size >= PACK_BYTES_MIN);
    let listings = vec![(FileType::Index, index_files), (FileType::Pack, packs)];
    let repository = session.open_through(Arc::new(Overlay::new(Arc::clone(&session.backend), listings)))?;
    repository.repair_index(&RepairIndexOptions::default(), false).or_damage()?;
    repository.to_indexed().or_damage()
}

fn tree(repository: &Indexed, id: TreeId) -> Result<Tree, Unreadable> {
    if repository.get_index_entry(&id).is_err() {
        return Err(Unreadable::not_indexed(&id));
    }
    let bytes = blob(repository, BlobType::Tree, *id)?;
    serde_json::from_slice(&bytes).map_err(|error| Unreadable(format!("directory {id} is invalid: {error}")))
}

fn blob(repository: &Indexed, kind: BlobType, id: Id) -> Result<Bytes, Unreadable> {
    let bytes = repository.cat_blob(kind, id.to_hex().as_str()).map_err(|error| Unreadable(message_of(&error)))?;
    if digest(&SHA256, &bytes).as_ref().try_into().map(Id::new).ok() != Some(id) {
        return Err(Unreadable(format!("chunk {id} has the wrong hash")));
    }
    Ok(bytes)
}
