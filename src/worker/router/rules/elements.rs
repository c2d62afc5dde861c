//! The elements of a set or map, in parts. Copies share the parts, so that two contents are compared by what is in the
//! few parts that differ.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use network_model::view::Protocol;

/// The key of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Key {
    Port(IpAddr, Protocol, u16),
    /// The address as source and as destination.
    Pair(IpAddr),
    Address(IpAddr),
}

/// What a map says for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    /// Nothing: the element of a set.
    Member,
    /// The packet is dropped.
    Drop,
    /// The packet goes on in a chain.
    Goto(Arc<str>),
    /// The packet gets this destination.
    To(IpAddr, u16),
}

/// Elements in parts. No key is in two of them.
#[derive(Debug, Clone, Default)]
pub(super) struct Elements(Vec<Arc<BTreeMap<Key, Value>>>);

/// What becomes of a key: its value before and after.
pub(super) type Changes<'a> = BTreeMap<Key, (Option<&'a Value>, Option<&'a Value>)>;

/// Elements of one set or map that are added, or deleted.
#[derive(Debug)]
pub(crate) struct ElementGroup<'a, K = Key> {
    pub set: &'a str,
    pub adds: bool,
    pub elements: Vec<(K, &'a Value)>,
}

impl Elements {
    /// No elements.
    pub const NONE: Self = Self(Vec::new());

    /// Adds the parts of `other`, whose keys are others.
    pub fn append(&mut self, other: &Self) {
        self.0.extend(other.0.iter().filter(|part| !part.is_empty()).cloned());
    }

    /// Adds elements of which some may be there already, with the same value.
    pub fn unite(&mut self, other: &Self) {
        let missing = other.iter().filter(|(key, _)| self.get(key).is_none());
        let missing: BTreeMap<Key, Value> = missing.map(|(key, value)| (*key, value.clone())).collect();
        self.append(&missing.into());
    }

    /// The value of a key.
    pub fn get(&self, key: &Key) -> Option<&Value> {
        self.0.iter().find_map(|part| part.get(key))
    }

    /// All elements, part by part.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.0.iter().flat_map(|part| part.iter())
    }

    /// All elements in the order of their keys, however they are parted.
    pub fn sorted(&self) -> BTreeMap<&Key, &Value> {
        self.iter().collect()
    }

    /// The keys that `to` lacks, has besides, or gives another value.
    pub fn changes<'a>(&'a self, to: &'a Self) -> Changes<'a> {
        let mut changes = Changes::new();
        let is_in = |part: &Arc<_>, parts: &[Arc<_>]| parts.iter().any(|other| Arc::ptr_eq(part, other));
        for (key, value) in self.0.iter().filter(|part| !is_in(part, &to.0)).flat_map(|part| part.iter()) {
            changes.insert(*key, (Some(value), None));
        }
        for (key, value) in to.0.iter().filter(|part| !is_in(part, &self.0)).flat_map(|part| part.iter()) {
            changes.entry(*key).or_default().1 = Some(value);
        }
        changes.retain(|_, (old, new)| old != new);
        changes
    }
}

impl From<BTreeMap<Key, Value>> for Elements {
    fn from(elements: BTreeMap<Key, Value>) -> Self {
        Self(vec![Arc::new(elements)])
    }
}

impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(address, protocol, port) => write!(out, "{address} . {protocol} . {port}"),
            Self::Pair(address) => write!(out, "{address} . {address}"),
            Self::Address(address) => write!(out, "{address}"),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member => Ok(()),
            Self::Drop => out.write_str(" : drop"),
            Self::Goto(chain) => write!(out, " : goto {chain}"),
            Self::To(address, port) => write!(out, " : {address} . {port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_ignores_elements_that_only_moved_between_parts() {
        let element = |last: u8| (Key::Address([10, 0, 0, last].into()), Value::Member);
        let elements = |parts: &[&[u8]]| {
            let mut all = Elements::default();
            parts.iter().for_each(|part| all.append(&BTreeMap::from_iter(part.iter().copied().map(element)).into()));
            all
        };
        let (old, new) = (elements(&[&[1, 2], &[3]]), elements(&[&[1], &[2, 4]]));
        let shown: Vec<_> =
            old.changes(&new).into_iter().map(|(key, (old, new))| (key, old.is_some(), new.is_some())).collect();
        assert_eq!(shown, [(element(3).0, true, false), (element(4).0, false, true)]);
        assert!(old.changes(&old.clone()).is_empty());
        let mut united = old.clone();
        united.unite(&new);
        assert_eq!((united.sorted().len(), united.get(&element(4).0)), (4, Some(&Value::Member)));
    }
}
