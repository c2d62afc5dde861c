//! The content of a simulated disk: the keys of the database, and the snapshot files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use database::engine::{Change, Family, GENERATION_KEY, PURGED_KEY, VOTE_KEY};

use crate::plan::Moment;
use crate::shared::Shared;

/// One change of the database.
#[derive(Debug, Clone)]
pub enum Mutation {
    Put(Bytes, Bytes),
    Delete(Bytes),
    DeleteRange(Bytes, Bytes),
}

/// Changes that are made together.
pub type Mutations = Vec<(Family, Mutation)>;

impl From<&Change<'_>> for Mutation {
    fn from(change: &Change<'_>) -> Self {
        let copy = Bytes::copy_from_slice;
        match change {
            Change::Put(key, value) => Self::Put(copy(key), copy(value)),
            Change::Delete(key) => Self::Delete(copy(key)),
            Change::DeleteRange(from, to) => Self::DeleteRange(copy(from), copy(to)),
        }
    }
}

impl Mutation {
    /// Bytes of its keys and its value.
    pub fn size(&self) -> usize {
        match self {
            Self::Put(one, other) | Self::DeleteRange(one, other) => one.len() + other.len(),
            Self::Delete(key) => key.len(),
        }
    }
}

/// The moments before and after the step of the protocol that a change belongs to.
pub fn moments(family: Family, mutation: &Mutation) -> Option<[Moment; 2]> {
    match (family, mutation) {
        (Family::Log, Mutation::Put(..)) => Some([Moment::BeforeAppend, Moment::AfterAppend]),
        (Family::Log, Mutation::DeleteRange(_, to)) if **to == u64::MAX.to_be_bytes() => {
            Some([Moment::BeforeTruncate, Moment::AfterTruncate])
        }
        (Family::Raft, Mutation::Put(key, _)) if key == VOTE_KEY => Some([Moment::BeforeVote, Moment::AfterVote]),
        (Family::Raft, Mutation::Put(key, _)) if key == PURGED_KEY => Some([Moment::BeforePurge, Moment::AfterPurge]),
        (Family::Meta, Mutation::Put(key, _)) if key == GENERATION_KEY => {
            Some([Moment::BeforeInstall, Moment::AfterInstall])
        }
        _ => None,
    }
}

/// The content of a file.
#[derive(Debug, Clone, Default)]
pub struct Content {
    pub bytes: Vec<u8>,
    /// How many of the bytes survive a power cut.
    pub synced: usize,
}

/// Keys and files. A clone shares the content of the files.
#[derive(Clone, Default)]
pub struct Image {
    pub keys: BTreeMap<Family, BTreeMap<Bytes, Bytes>>,
    pub files: BTreeMap<PathBuf, Shared<Content>>,
    /// A column family whose checksums are wrong, so that every scan of it fails.
    pub corrupted: Option<Family>,
}

impl Image {
    pub fn apply(&mut self, mutations: &Mutations) {
        for (family, mutation) in mutations {
            let keys = self.keys.entry(*family).or_default();
            match mutation {
                Mutation::Put(key, value) => drop(keys.insert(key.clone(), value.clone())),
                Mutation::Delete(key) => drop(keys.remove(key)),
                Mutation::DeleteRange(from, to) => keys.retain(|key, _| key < from || key >= to),
            }
        }
    }

    /// The changes that make its keys from nothing.
    pub fn as_mutations(&self) -> Mutations {
        let puts = |(family, keys): (&Family, &BTreeMap<Bytes, Bytes>)| {
            keys.iter().map(|(key, value)| (*family, Mutation::Put(key.clone(), value.clone()))).collect::<Vec<_>>()
        };
        self.keys.iter().flat_map(puts).collect()
    }

    /// A copy that has only the synced part of each file, and shares nothing.
    pub fn without_cache(&self) -> Self {
        let synced = |content: &Content| Content { bytes: content.bytes[..content.synced].to_vec(), ..*content };
        let files = self.files.iter().map(|(path, content)| (path.clone(), Shared::new(synced(&content.lock()))));
        Self { keys: self.keys.clone(), files: files.collect(), corrupted: self.corrupted }
    }

    /// Bytes of the values in one column family.
    pub fn bytes_of(&self, family: Family) -> usize {
        self.keys.get(&family).map_or(0, |keys| keys.values().map(Bytes::len).sum())
    }

    /// The path of the newest snapshot.
    pub fn newest_snapshot(&self) -> Option<PathBuf> {
        self.files.keys().rfind(|path| path.extension().is_none()).cloned()
    }
}
