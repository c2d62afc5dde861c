//! Rows of the state: the form in which it is written to disk and into snapshots, and read back.

use objects::{Key, Object};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::{Error, Revision, Stored, command, digest};

/// Which part of the state a row belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Table {
    /// Objects by key.
    Objects,
    /// What each revision replaced, by revision; and the entries of the journal.
    History,
    /// Answers of recent transactions, by sequence.
    Requests,
    /// Revision, tenure and hash chain; one row.
    Machine,
}

impl Table {
    /// All tables.
    pub const ALL: [Table; 4] = [Table::Objects, Table::History, Table::Requests, Table::Machine];
}

/// One row with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Table of the row.
    pub table: Table,
    /// Key, ordered as the table is.
    #[serde(with = "as_bytes")]
    pub key: Vec<u8>,
    /// Value; the first byte is a format version.
    #[serde(with = "as_bytes")]
    pub value: Vec<u8>,
}

/// bincode writes bytes like a sequence of `u8`, but with one copy instead of a call for each.
mod as_bytes {
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        bytes::Bytes::deserialize(deserializer).map(Vec::from)
    }
}

/// One change of the rows. The writes of one log entry go to disk in one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Inserts or replaces a row.
    Put(Row),
    /// Removes a row.
    Delete {
        /// Table of the row.
        table: Table,
        /// Key of the row.
        key: Vec<u8>,
    },
}

/// An object's row. Its key in the table is [`object_key`].
#[derive(Serialize, Deserialize)]
pub(crate) struct ObjectRow {
    pub key: Key,
    pub created: Revision,
    pub revision: Revision,
    pub object: Arc<Object>,
}

impl ObjectRow {
    pub fn of(stored: &Stored) -> Self {
        Self {
            key: stored.key.clone(),
            created: stored.created,
            revision: stored.revision,
            object: Arc::clone(&stored.object),
        }
    }

    /// The row's value.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        command::encode(command::format_of_object(&self.key, &self.object), "an object row", self)
    }

    /// The same fields, for the digest.
    pub fn content(stored: &Stored) -> (&Key, Revision, Revision, u64) {
        (&stored.key, stored.created, stored.revision, digest::of_object(&stored.object))
    }

    pub fn into_stored(self) -> Stored {
        Stored::new(self.key, self.object, self.created, self.revision)
    }
}

/// The row key of an object: its parts, each ended by a zero byte. Only a name can hold one, as in RBAC.
pub(crate) fn object_key(key: &Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(key.resource.as_str().len() + key.namespace.len() + key.name.len() + 3);
    for part in [key.resource.as_str(), &key.namespace, &key.name] {
        bytes.extend_from_slice(part.as_bytes());
        bytes.push(0);
    }
    bytes
}

/// The object that a row key names.
pub(crate) fn key_of_object(row_key: &[u8]) -> Option<Key> {
    let mut parts = std::str::from_utf8(row_key).ok()?.strip_suffix('\0')?.splitn(3, '\0');
    Some(Key::new(parts.next()?, parts.next()?, parts.next()?))
}

/// The numbers whose row keys, eight bytes in big-endian order, follow `after`. That is such a key, or empty.
pub(crate) fn numbers_after(after: &[u8]) -> std::ops::RangeFrom<u64> {
    after.try_into().map_or(0, |bytes| u64::from_be_bytes(bytes).saturating_add(1))..
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectable_fields_are_encoded_as_a_list_of_pairs() {
        let long = "é".repeat(300);
        let pairs = [("spec.nodeName", "n1"), ("spec.größe", long.as_str()), ("type", ""), ("", "\0"), ("reason", "r")];
        for count in 0..=pairs.len() {
            let listed = &pairs[..count];
            let released = command::encode(command::FORMAT, "fields", &listed).unwrap();
            let fields: objects::FieldValues = command::decode("fields", &released).unwrap();
            assert_eq!(command::encode(command::FORMAT, "fields", &fields).unwrap(), released);
            let meta = objects::IndexedMeta { fields, ..objects::IndexedMeta::default() };
            assert!(listed.iter().all(|(path, value)| meta.field(path) == *value));
            assert_eq!(meta.field("status.phase"), "");
        }
    }

    #[test]
    fn row_encoding_is_compatible_with_snapshots_of_released_versions() {
        let row = Row { table: Table::History, key: vec![0, 255], value: vec![254; 300] };
        let released = command::encode(command::FORMAT, "a row", &(row.table, &row.key, &row.value)).unwrap();
        assert_eq!(command::encode(command::FORMAT, "a row", &row).unwrap(), released);
        assert_eq!(command::decode::<Row>("a row", &released).unwrap(), row);
    }
}
