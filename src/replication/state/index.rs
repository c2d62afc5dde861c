//! Secondary index of the objects: by label, owner, some fields, and pending deletion.
//!
//! The index is derived from [`IndexedMeta`] as objects change. It is neither stored nor replicated. It is part of each
//! immutable state, so a lookup always agrees with the objects. Reverse lookups belong to the controller that needs
//! them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use imbl::OrdSet;
use objects::{IndexedMeta, Key, Resource};

use crate::Stored;

/// The selectable fields that are indexed, by resource.
const FIELDS: [(&str, &str); 4] =
    [("pods", "spec.nodeName"), ("pods", "status.phase"), ("secrets", "type"), ("events", "involvedObject.name")];

/// The resources whose objects controllers adopt, and so look up by [`Term::Orphan`].
const ADOPTED: [&str; 3] = ["pods", "replicasets.apps", "controllerrevisions.apps"];

/// A property by which objects can be looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Term<'a> {
    /// Has the label with this key and value.
    Label(&'a str, &'a str),
    /// Has the field with this path and value; an absent field has the empty value. See [`Term::field`].
    Field(&'static str, &'a str),
    /// Has an owner reference to this uid.
    Owner(&'a str),
    /// Has a deletion timestamp.
    Deleting,
    /// Has no controller. Indexed only for pods, ReplicaSets and ControllerRevisions.
    Orphan,
}

impl<'a> Term<'a> {
    /// Pods that are bound to a node; with the empty name, pods that are not bound.
    pub fn node(name: &'a str) -> Self {
        Self::Field("spec.nodeName", name)
    }

    /// The term for a selectable field of a resource; `None` when that field is not indexed.
    pub fn field(resource: &Resource, path: &str, value: &'a str) -> Option<Self> {
        indexed_fields(resource).find(|indexed| *indexed == path).map(|path| Self::Field(path, value))
    }

    /// All terms of an object.
    pub fn all_of(stored: &'a Stored) -> impl Iterator<Item = Self> {
        let meta = stored.meta();
        let labels = meta.labels.iter().map(|(key, value)| Self::Label(key, value));
        let fields = indexed_fields(&stored.key.resource).map(|path| Self::Field(path, meta.field(path)));
        let owners = meta.owners.iter().map(|owner| Self::Owner(&owner.uid));
        let is_orphan = meta.controller().is_none() && ADOPTED.contains(&stored.key.resource.as_str());
        let flags = [meta.deleting.then_some(Self::Deleting), is_orphan.then_some(Self::Orphan)];
        labels.chain(fields).chain(owners).chain(flags.into_iter().flatten())
    }

    /// Whether an object has this term.
    pub fn matches(&self, meta: &IndexedMeta) -> bool {
        match *self {
            Self::Label(key, value) => meta.label(key) == Some(value),
            Self::Field(path, value) => meta.field(path) == value,
            Self::Owner(uid) => meta.owners.iter().any(|owner| &*owner.uid == uid),
            Self::Deleting => meta.deleting,
            Self::Orphan => meta.controller().is_none(),
        }
    }

    /// A hash that stands for the term in this process. Different terms can collide: verify with [`Term::matches`].
    ///
    /// Field values that differ only after their last hyphen, as the names of replicas do, share the high bits. A batch
    /// of their Events then changes a few adjacent nodes of the index, instead of copying one path for each.
    pub fn digest(&self) -> u64 {
        const LOW_BITS: u64 = (1 << 40) - 1;
        let mut hasher = DefaultHasher::new();
        if let Self::Field(path, value) = *self
            && let Some((stem, suffix)) = value.rsplit_once('-')
        {
            Term::Field(path, stem).hash(&mut hasher);
            let high = hasher.finish() & !LOW_BITS;
            suffix.hash(&mut hasher);
            return high | (hasher.finish() & LOW_BITS);
        }
        self.hash(&mut hasher);
        hasher.finish()
    }
}

fn indexed_fields(resource: &Resource) -> impl Iterator<Item = &'static str> {
    FIELDS.iter().filter(|(of, _)| *of == resource.as_str()).map(|(_, path)| *path)
}

/// Pairs of a term's digest and the key of an object that has the term. Entries hold keys, not objects, so an update
/// that changes no term leaves the index untouched.
#[derive(Clone, Default)]
pub(crate) struct Index {
    entries: OrdSet<(u64, Arc<Key>)>,
}

impl Index {
    /// Records that the object at `key` changed from `old` to `new`.
    pub fn update(&mut self, key: &Arc<Key>, old: Option<&Stored>, new: Option<&Stored>) {
        if let (Some(old), Some(new)) = (old, new)
            && Term::all_of(old).eq(Term::all_of(new))
        {
            return;
        }
        let (old, new) = (digests(old), digests(new));
        for digest in old.iter().filter(|digest| new.binary_search(digest).is_err()) {
            self.entries.remove(&(*digest, Arc::clone(key)));
        }
        for digest in new.iter().filter(|digest| old.binary_search(digest).is_err()) {
            self.entries.insert((*digest, Arc::clone(key)));
        }
    }

    /// The keys under a digest, in order, starting at `from`.
    pub fn keys(&self, digest: u64, from: Arc<Key>) -> impl Iterator<Item = &Arc<Key>> {
        self.entries.range((digest, from)..).take_while(move |(found, _)| *found == digest).map(|(_, key)| key)
    }

    /// The first key at or after `from` that is under at least one digest of every group.
    ///
    /// The groups leapfrog over each other, so the cost follows the smallest of them.
    pub fn first_in_all(&self, groups: &[Vec<u64>], from: &Arc<Key>) -> Option<&Arc<Key>> {
        let (mut candidate, mut agreed) = (None, 0);
        for group in groups.iter().cycle() {
            let at = candidate.unwrap_or(from);
            let next = group.iter().filter_map(|digest| self.keys(*digest, Arc::clone(at)).next()).min()?;
            agreed = if candidate == Some(next) { agreed + 1 } else { 1 };
            candidate = Some(next);
            if agreed == groups.len() {
                break;
            }
            // Keys of later resources are of no interest to the caller.
            if next.resource != from.resource {
                return None;
            }
        }
        candidate
    }
}

fn digests(stored: Option<&Stored>) -> Vec<u64> {
    let mut digests: Vec<u64> = stored.into_iter().flat_map(Term::all_of).map(|term| term.digest()).collect();
    digests.sort_unstable();
    digests
}
