//! Stored objects: canonical JSON bytes with indexed metadata.
//!
//! The bytes do not contain `metadata.resourceVersion`, which only the replicated state machine knows. It is inserted
//! when an object is sent, so that GET and LIST copy bytes and parse nothing. In memory, an object may share most of
//! its bytes with a similar one (`object/body.rs`).

mod body;
mod cached_hash;
mod delta;
mod field_values;
mod list_item;
mod parts;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

pub use field_values::FieldValues;
pub use parts::Parts;

use self::body::Body;
use self::cached_hash::CachedHash;
use crate::{Error, Kind};

/// Initial size of the buffer in which an object is serialized: enough for most pods.
const BUFFER_BYTES: usize = 8192;
/// Enough space for the member `resourceVersion`.
const REVISION_BYTES: usize = 48;

/// The metadata and selectable fields by which objects are selected, without parsing them. Computed once, when an
/// object is written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexedMeta {
    /// `metadata.uid`.
    pub uid: Box<str>,
    /// `metadata.labels`, sorted by key.
    pub labels: Vec<(Box<str>, Box<str>)>,
    /// Values of the kind's selectable fields, by dotted path; absent ones, which upstream reads as the empty string,
    /// are left out.
    pub fields: FieldValues,
    /// `metadata.ownerReferences`.
    pub owners: Vec<Owner>,
    /// `metadata.generation`; 0 for kinds without one.
    pub generation: i64,
    /// Whether `metadata.deletionTimestamp` is set.
    pub deleting: bool,
    /// `metadata.finalizers`.
    pub finalizers: Vec<Box<str>>,
}

/// One owner reference, as garbage collection and controllers read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// API version of the owner, as `apps/v1`.
    pub api_version: Box<str>,
    /// Kind of the owner.
    pub kind: Box<str>,
    /// Name of the owner, in the object's own namespace or cluster-scoped.
    pub name: Box<str>,
    /// Uid of the owner: the reference is to this incarnation only.
    pub uid: Box<str>,
    /// Whether the owner manages the object.
    pub controller: bool,
    /// Whether foreground deletion of the owner waits for the object.
    pub block_owner_deletion: bool,
}

impl IndexedMeta {
    /// The value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|(name, _)| &**name == key).map(|(_, value)| &**value)
    }

    /// The value of a selectable field by its dotted path; the empty string when the object lacks it.
    pub fn field(&self, path: &str) -> &str {
        self.fields.get(path).unwrap_or("")
    }

    /// The owner that manages the object.
    pub fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.controller)
    }

    /// The indexed metadata of a canonical value of `kind`.
    pub fn of(kind: &Kind, value: &Value) -> Self {
        let metadata = &value["metadata"];
        let text = |value: &Value| value.as_str().unwrap_or("").into();
        let mut labels: Vec<(Box<str>, Box<str>)> = metadata["labels"]
            .as_object()
            .map(|map| map.iter().map(|(key, value)| (key.as_str().into(), text(value))).collect())
            .unwrap_or_default();
        labels.sort();
        let fields: Vec<_> = kind
            .field_selectors
            .iter()
            .filter_map(|path| selectable(kind, value, path).map(|text| (path.as_str(), text)))
            .collect();
        let owners = metadata["ownerReferences"]
            .as_array()
            .map(|list| {
                list.iter()
                    .map(|owner| Owner {
                        api_version: text(&owner["apiVersion"]),
                        kind: text(&owner["kind"]),
                        name: text(&owner["name"]),
                        uid: text(&owner["uid"]),
                        controller: owner["controller"].as_bool().unwrap_or(false),
                        block_owner_deletion: owner["blockOwnerDeletion"].as_bool().unwrap_or(false),
                    })
                    .collect()
            })
            .unwrap_or_default();
        Self {
            uid: text(&metadata["uid"]),
            labels,
            fields: FieldValues::new(&fields),
            owners,
            generation: metadata["generation"].as_i64().unwrap_or(0),
            deleting: metadata["deletionTimestamp"].is_string(),
            finalizers: metadata["finalizers"]
                .as_array()
                .map(|list| list.iter().map(text).collect())
                .unwrap_or_default(),
        }
    }
}

/// An object as it is stored: canonical bytes and indexed metadata. Equal objects have equal bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Metadata that can be read without parsing the bytes.
    pub meta: IndexedMeta,
    /// Canonical JSON; of a sealed object the number of its data key and the encrypted content.
    body: Body,
    /// Offset after `"metadata":{`, where the resource version is inserted; 0 of a sealed object.
    splice: u32,
    #[serde(skip)]
    hash: CachedHash,
}

impl Object {
    /// The hash for the digest of the state. Only the first call computes it, so all must pass the same function.
    pub fn cached_hash(&self, hash: impl FnOnce(&Self) -> u64) -> u64 {
        self.hash.get_or(|| hash(self))
    }

    /// Makes an object of a canonical value (sorted keys, no nulls, `metadata` present).
    ///
    /// `metadata.resourceVersion` is not stored. A custom resource gets the storage version of its definition.
    ///
    /// # Errors
    /// [`Error::Missing`] when the value has no `metadata.name`, `metadata.uid`, `apiVersion` or `kind`.
    pub fn new(kind: &Kind, value: &Value) -> Result<Self, Error> {
        Self::make(kind, value, kind.custom.as_ref().map(|custom| custom.storage_version()))
    }

    /// As [`Self::new`], for an object that is not stored: a custom resource keeps its API version.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn keeping_version(kind: &Kind, value: &Value) -> Result<Self, Error> {
        Self::make(kind, value, None)
    }

    fn make(kind: &Kind, value: &Value, version: Option<&str>) -> Result<Self, Error> {
        for (path, name) in [("name", "metadata.name"), ("uid", "metadata.uid")] {
            if !value["metadata"][path].is_string() {
                return Err(Error::Missing(name));
            }
        }
        let map = value.as_object().ok_or_else(|| Error::Malformed("not a JSON object".into()))?;
        let members = map.iter().map(|(key, value)| (key.as_str(), value));
        Self::assemble(IndexedMeta::of(kind, value), members, |out, key, field| match (key, field, version) {
            ("metadata", Value::Object(metadata), _) => {
                let stored = metadata.iter().filter(|(key, _)| *key != "resourceVersion");
                serde_json::Serializer::new(out).collect_map(stored)
            }
            ("apiVersion", _, Some(version)) => serde_json::to_writer(out, version),
            _ => serde_json::to_writer(out, field),
        })
    }

    /// Makes an object of its top-level members, sorted by key, whose values `write` serializes. The caller ensures
    /// that the values are canonical, include `metadata`, and agree with `meta`.
    ///
    /// # Errors
    /// [`Error::Malformed`] when `write` fails.
    pub fn assemble<'a, T>(
        meta: IndexedMeta,
        members: impl Iterator<Item = (&'a str, T)>,
        write: impl Fn(&mut Vec<u8>, &str, T) -> serde_json::Result<()>,
    ) -> Result<Self, Error> {
        let mut out: Vec<u8> = Vec::with_capacity(BUFFER_BYTES);
        let mut splice = 0;
        for (key, field) in members {
            out.push(if out.is_empty() { b'{' } else { b',' });
            serde_json::to_writer(&mut out, key).map_err(malformed)?;
            out.push(b':');
            if key == "metadata" {
                splice = out.len() + 1;
            }
            write(&mut out, key, field).map_err(malformed)?;
        }
        out.push(b'}');
        let splice = u32::try_from(splice).map_err(|_| Error::Malformed("over 4 GiB".into()))?;
        // A copy, because the spare capacity of the buffer would stay in memory as long as the object.
        Ok(Self { meta, body: Body::Whole(Bytes::copy_from_slice(&out)), splice, hash: CachedHash::default() })
    }

    /// A copy with another name and uid, which need no escapes. Cheaper than serializing it again. `None` unless the object
    /// has a namespace, and both keep their lengths.
    pub fn renamed(&self, name: &str, uid: &str) -> Option<Self> {
        let mut bytes = self.bytes().into_owned();
        let text = std::str::from_utf8(&bytes).ok()?;
        // Keys are sorted: the uid ends the metadata, and the namespace follows the name.
        let uid_at = text.find(&*self.meta.uid)?;
        let name_end = text[..uid_at].rfind(r#"","namespace":""#)?;
        let name_at = name_end.checked_sub(name.len())?;
        let follows = |at: usize, key: &str| bytes[..at].ends_with(key.as_bytes());
        if !follows(name_at, r#""name":""#) || !follows(uid_at, r#""uid":""#) || uid.len() != self.meta.uid.len() {
            return None;
        }
        bytes[name_at..name_end].copy_from_slice(name.as_bytes());
        bytes[uid_at..uid_at + uid.len()].copy_from_slice(uid.as_bytes());
        let mut meta = self.meta.clone();
        meta.uid = uid.into();
        Some(Self { meta, body: Body::Whole(bytes.into()), splice: self.splice, hash: CachedHash::default() })
    }

    /// The same object without its managed fields; `None` if it has none, or is sealed.
    pub fn without_managed_fields(&self) -> Option<Self> {
        let mut value = crate::json::parse(&self.bytes()).ok()?;
        crate::managed_fields::remove(&mut value)?;
        let members = value.as_object()?.iter().map(|(key, value)| (key.as_str(), value));
        Self::assemble(self.meta.clone(), members, |out, _, member| serde_json::to_writer(out, member)).ok()
    }

    /// The stored bytes: canonical JSON without a resource version, unless the object [is sealed](Self::is_sealed).
    /// Shared bytes are assembled by each call.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        self.body.bytes()
    }

    /// The number of [stored bytes](Self::bytes).
    pub fn size(&self) -> usize {
        self.body.size()
    }

    /// The bytes that the object keeps in memory, without those that it takes from a base.
    pub fn unshared_size(&self) -> usize {
        self.body.unshared_size()
    }

    /// An equal object that keeps only its difference from `base`, and keeps `base` in memory. `None` if that saves less
    /// than half of its bytes, if it is sealed, or if either of the two has a base already.
    pub fn sharing_bytes_with(&self, base: &Arc<Self>) -> Option<Self> {
        if self.is_sealed() {
            return None;
        }
        let body = self.body.as_delta(base)?;
        Some(Self { meta: self.meta.clone(), body, splice: self.splice, hash: self.hash.for_equal_object() })
    }

    /// Whether the content is sealed. Only the indexed metadata can be read then.
    pub fn is_sealed(&self) -> bool {
        self.splice == 0
    }

    /// The number of the data key and the sealed content; `None` for an object that is not sealed.
    pub fn sealed(&self) -> Option<(u32, &[u8])> {
        if !self.is_sealed() {
            return None;
        }
        let Body::Whole(bytes) = &self.body else { return None };
        // No key opens content that is too short.
        let (number, text) = bytes.split_first_chunk().unwrap_or((&[0; 4], &[]));
        Some((u32::from_be_bytes(*number), text))
    }

    /// The same object with its content sealed.
    pub fn under_seal(&self, number: u32, text: &[u8]) -> Self {
        let body = Body::Whole([&number.to_be_bytes()[..], text].concat().into());
        Self { meta: self.meta.clone(), body, splice: 0, hash: CachedHash::default() }
    }

    /// The content to be sealed, of an object that is not sealed.
    pub fn content(&self) -> Vec<u8> {
        [&self.splice.to_be_bytes()[..], &self.bytes()[..]].concat()
    }

    /// The same object with its opened content.
    ///
    /// # Errors
    /// [`Error::Malformed`] when that is not what [`content`](Self::content) made.
    pub fn opened(&self, content: Vec<u8>) -> Result<Self, Error> {
        let splice = content.first_chunk().map_or(0, |chunk| u32::from_be_bytes(*chunk));
        let length = content.len().saturating_sub(size_of::<u32>());
        if splice == 0 || usize::try_from(splice).is_ok_and(|splice| splice >= length) {
            return Err(Error::Malformed("the decrypted content is not an object".into()));
        }
        Ok(Self {
            meta: self.meta.clone(),
            body: Body::Whole(Bytes::from(content).slice(size_of::<u32>()..)),
            splice,
            hash: CachedHash::default(),
        })
    }

    /// Appends the object as JSON with `metadata.resourceVersion`.
    pub fn write_json(&self, revision: u64, out: &mut BytesMut) {
        let bytes = self.bytes();
        let (head, tail) = bytes.split_at(self.splice as usize);
        out.reserve(bytes.len() + REVISION_BYTES);
        out.put_slice(head);
        write_revision(revision, out);
        out.put_slice(tail);
    }

    /// The object as JSON with `metadata.resourceVersion`.
    pub fn to_json(&self, revision: u64) -> Bytes {
        let mut out = BytesMut::new();
        self.write_json(revision, &mut out);
        out.freeze()
    }

    /// The object as a value, with `metadata.resourceVersion`.
    ///
    /// # Errors
    /// [`Error::Malformed`] when the stored bytes are damaged.
    pub fn to_value(&self, revision: u64) -> Result<Value, Error> {
        let mut value = crate::json::parse(&self.bytes()).map_err(malformed)?;
        value["metadata"]["resourceVersion"] = Value::String(revision.to_string());
        Ok(value)
    }
}

/// Appends the member `resourceVersion`, with a comma.
fn write_revision(revision: u64, out: &mut BytesMut) {
    // Writing to memory cannot fail.
    let _ = write!(out, "\"resourceVersion\":\"{revision}\",");
}

fn malformed(error: serde_json::Error) -> Error {
    Error::Malformed(error.to_string())
}

/// The value that a field selector compares.
fn selectable<'a>(kind: &Kind, value: &'a Value, path: &str) -> Option<Cow<'a, str>> {
    if path == "source" && kind.custom.is_none() {
        // The component that reported an event, which newer events have in another field.
        let old = value["source"]["component"].as_str().filter(|component| !component.is_empty());
        return old.or_else(|| value["reportingComponent"].as_str()).map(Into::into);
    }
    match path.split('.').try_fold(value, |value, step| value.get(step))? {
        Value::String(text) => Some(text.as_str().into()),
        Value::Bool(flag) => Some(flag.to_string().into()),
        Value::Number(number) => Some(number.to_string().into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kind;

    #[test]
    fn resource_version_is_spliced_in_and_never_stored() {
        let pod = kind::by_kind("v1", "Pod").expect("served");
        let value = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "a", "uid": "u", "resourceVersion": "7", "labels": {"b": "2", "a": "1"}},
            "spec": {"nodeName": "n1"},
        });
        let object = Object::new(pod, &value).expect("object");
        assert!(!object.bytes().windows(15).any(|window| window == b"resourceVersion"));
        let shown: Value = serde_json::from_slice(&object.to_json(12)).expect("JSON");
        assert_eq!(shown["metadata"]["resourceVersion"], "12");
        assert_eq!(shown, object.to_value(12).expect("value"));
        assert_eq!(object.meta.field("spec.nodeName"), "n1");
        assert_eq!(object.meta.field("status.phase"), "");
        assert_eq!(object.meta.label("a"), Some("1"));
    }

    #[test]
    fn renamed_copy_equals_the_object_serialized_with_that_name_and_uid() {
        let pod = |name: &str, uid: &str| {
            let value = json!({"metadata": {"name": name, "namespace": "d", "uid": uid,
                "labels": {"name": "web-a", "namespace": "d"}, "ownerReferences": [{"name": "web-a", "uid": "0"}]}});
            Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap()
        };
        let first = pod("web-a", "111");
        assert_eq!(first.renamed("web-b", "222"), Some(pod("web-b", "222")));
        assert_eq!(first.renamed("web-bb", "222"), None);
        assert_eq!(first.renamed("web-b", "22"), None);
    }

    #[test]
    fn only_whole_and_similar_objects_share_their_bytes() {
        let pod = |name: &str, spec: &str| {
            let value = json!({"metadata": {"name": name, "uid": "u"}, "spec": spec.repeat(100)});
            Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap())
        };
        let base = pod("a", "same");
        let shared = Arc::new(pod("b", "same").sharing_bytes_with(&base).unwrap());
        assert_eq!(shared, pod("b", "same"));
        assert_ne!(shared, pod("c", "same"));
        assert_eq!(pod("c", "else").sharing_bytes_with(&base), None);
        assert_eq!(pod("c", "same").sharing_bytes_with(&shared), None);
        assert_eq!(base.under_seal(1, &base.bytes()).sharing_bytes_with(&base), None);
    }

    #[test]
    fn a_nameless_object_is_refused() {
        let pod = kind::by_kind("v1", "Pod").expect("served");
        assert_eq!(Object::new(pod, &json!({"metadata": {"uid": "u"}})), Err(Error::Missing("metadata.name")));
    }
}
