//! Adds a snapshot, and checks that the store has all that it refers to.

use std::collections::HashMap;
use std::io::Read;

use backup_model::JobError;
use backup_model::job::{Data, Output};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::{Chunker, SnapshotFile};
use rustic_core::{BackupOptions, FileType, KeyOptions, ParentOptions, ReadBackend, TreeId};

use crate::session::{OrDamage, Session};
use crate::source::Source;

pub(crate) fn run(
    session: &Session,
    data: Data,
    dump: Box<dyn Read + Send>,
    parent: Option<String>,
    time: Timestamp,
) -> Result<Output, JobError> {
    if parent.is_none() {
        session.create()?;
    }
    let mut repository = session.open()?;
    // Deriving a key takes as long as measuring 100,000 files.
    let source = std::thread::scope(|scope| {
        if parent.is_none() {
            scope.spawn(|| session.create_key().unwrap_or_else(|error| session.monitor.fail(error)));
        }
        Source::open(&data, dump, time, &session.monitor)
    })?;
    session.monitor.set_total(source.sizes.length);
    // The library computes the tables of its rolling hash for each file, which takes longer than storing a small one.
    // Small files have the same chunks without it. The stored configuration stays, because no file is overwritten.
    if source.sizes.large < source.sizes.length / 10 {
        let mut config = repository.config().clone();
        config.chunker = Some(Chunker::FixedSize);
        // It also clears zstd's tables for each chunk, 768 KiB at the default level, and searches a pack linearly.
        (config.compression, config.datapack_size) = (Some(1), Some(4 << 20));
        repository =
            session.closed()?.init_with_config(&session.credentials(), &KeyOptions::default(), config).or_damage()?;
    }
    // The times of an image or a dump do not show whether it has changed.
    let parents: Vec<String> = parent.filter(|_| matches!(data, Data::Directory(_))).into_iter().collect();
    // Despite its name, `ignore_inode` makes this version of the library compare inodes.
    let parents = ParentOptions::default().force(parents.is_empty()).parents(parents).ignore_inode(true);
    let options = BackupOptions::default().parent_opts(parents);
    let snapshot =
        SnapshotFile { time: time.to_zoned(TimeZone::UTC), hostname: "barque".into(), ..SnapshotFile::default() };
    let paths = std::slice::from_ref(&source.path);
    let snapshot =
        repository.to_indexed_ids().and_then(|it| it.archive(&options, &source, snapshot, paths)).or_damage()?;
    check_complete(session, snapshot.tree)?;
    Ok(Output {
        snapshot: snapshot.id.to_hex().as_str().to_owned(),
        bytes: source.sizes.space,
        inodes: source.sizes.inodes,
        directories: source.sizes.directories,
        uploaded: session.backend.uploaded(),
        ..Output::default()
    })
}

/// An incremental backup trusts the index, and would not notice a pack that was deleted or truncated.
fn check_complete(session: &Session, root: TreeId) -> Result<(), JobError> {
    let repository = session.open()?.to_indexed().or_damage()?;
    let mut sizes: HashMap<_, _> = session.backend.list_with_size(FileType::Pack).or_damage()?.into_iter().collect();
    let mut trees = vec![root];
    while let Some(tree) = trees.pop() {
        for node in repository.get_tree(&tree).or_damage()?.nodes {
            trees.extend(node.subtree);
            for blob in node.content.iter().flatten() {
                let entry = repository.get_index_entry(blob).or_damage()?;
                let end = entry.location.offset.saturating_add(entry.location.length);
                if !session.backend.has_pack(&mut sizes, &entry.pack, end).or_damage()? {
                    let path = session.backend.path(FileType::Pack, &entry.pack);
                    return Err(JobError::damage(format!("{path} is missing or truncated")));
                }
            }
        }
        session.monitor.advance(0);
    }
    Ok(())
}
