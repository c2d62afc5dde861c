//! Sealed objects: the encrypted form in which the log, the state and disks keep Secrets.
//!
//! The indexed metadata stays readable, so that selectors, owners and finalizers need no key. The content is encrypted
//! with a data key of the cluster. Each data key has a record in the state, so that a write can depend on the key that
//! it used: a retired key seals nothing new, and when a key is removed no object is sealed with it any more.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{Error, Key, Kind, Object, Resource, time};

/// Resource of the records of data keys. The API does not serve it; a group without a dot cannot be a custom
/// resource's.
pub const DATA_KEYS: &str = "datakeys.barque";

/// Whether the objects of a resource are sealed.
pub fn is_sealed(resource: &Resource) -> bool {
    resource.as_str() == "secrets"
}

/// A sealed object and the data key that it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sealed {
    /// The object, its content sealed.
    pub object: Object,
    /// The number of the data key.
    pub number: u32,
}

/// Seals and opens objects with the cluster's data keys. The crate `identity` implements it; `state` and `store` only
/// use it.
pub trait Sealer: Send + Sync + 'static {
    /// Adds a data key, or replaces its record. The state calls it for each record that is applied or loaded, before it
    /// reads any object sealed with the key.
    fn learn(&self, number: u32, record: &Object);

    /// Seals the content of the object at `key`; `None` while there is no data key.
    ///
    /// # Errors
    /// [`Error::Sealed`] when the newest data key cannot be used.
    fn seal(&self, key: &Key, object: &Object) -> Result<Option<Sealed>, Error>;

    /// Opens an object that [`seal`](Self::seal) sealed for the same key.
    ///
    /// # Errors
    /// [`Error::Sealed`] when its data key is missing, or the object was altered or belongs to another key.
    fn open(&self, key: &Key, object: &Object) -> Result<Object, Error>;
}

/// The key of the record of a data key.
pub fn record_key(number: u32) -> Key {
    Key::new(DATA_KEYS, "", &number.to_string())
}

/// The number of the data key whose record has this key; `None` for other objects.
pub fn number_of(key: &Key) -> Option<u32> {
    if key.resource.as_str() == DATA_KEYS { key.name.parse().ok() } else { None }
}

/// The record of a data key, with the data key itself sealed (`text`, base64).
///
/// # Errors
/// [`Error`] when it is no valid object, which it always is.
pub fn record(number: u32, text: &str, uid: &str, now: Timestamp) -> Result<Object, Error> {
    let value = json!({
        "apiVersion": "barque/v1", "kind": "DataKey", "spec": {"sealed": text},
        "metadata": {"name": number.to_string(), "uid": uid, "creationTimestamp": time::format(now)},
    });
    Object::new(&kind(), &value)
}

/// The record of a retired data key: it opens the objects that it has sealed, and seals no new ones.
///
/// # Errors
/// [`Error::Malformed`] when the record is damaged.
pub fn given_up(record: &Object, now: Timestamp) -> Result<Object, Error> {
    let mut value = value_of(record)?;
    value["metadata"]["deletionTimestamp"] = json!(time::format(now));
    Object::new(&kind(), &value)
}

/// The same record with the data key sealed in another way (`text`, base64).
///
/// # Errors
/// [`Error::Malformed`] when the record is damaged.
pub fn resealed(record: &Object, text: &str) -> Result<Object, Error> {
    let mut value = value_of(record)?;
    value["spec"]["sealed"] = json!(text);
    Object::new(&kind(), &value)
}

/// The sealed key in a record, base64, and when it was made.
///
/// # Errors
/// [`Error::Malformed`] when the record is damaged, [`Error::Time`] when its time is.
pub fn read_record(record: &Object) -> Result<(String, Timestamp), Error> {
    let value = value_of(record)?;
    let text = value["spec"]["sealed"].as_str().ok_or(Error::Missing("spec.sealed"))?;
    Ok((text.to_owned(), time::parse(value["metadata"]["creationTimestamp"].as_str().unwrap_or(""))?))
}

fn value_of(record: &Object) -> Result<Value, Error> {
    serde_json::from_slice(&record.bytes()).map_err(|error| Error::Malformed(error.to_string()))
}

fn kind() -> Kind {
    Kind::undeclared("barque", "v1", "DataKey", "datakeys", false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind;

    #[test]
    fn encrypted_object_exposes_only_indexed_metadata() {
        let secret = kind::by_kind("v1", "Secret").unwrap();
        let value = json!({"apiVersion": "v1", "kind": "Secret", "type": "t", "data": {"a": "aHVudGVyMg=="},
            "metadata": {"name": "s", "uid": "u", "labels": {"l": "1"}, "annotations": {"x": "hunter2"}}});
        let object = Object::new(secret, &value).unwrap();
        assert_eq!((object.is_sealed(), object.sealed()), (false, None));
        let sealed = object.under_seal(7, b"text");
        assert_eq!((sealed.is_sealed(), sealed.sealed()), (true, Some((7, &b"text"[..]))));
        assert_eq!(sealed.meta, object.meta);
        assert!(!format!("{sealed:?}").contains("hunter2"));
        assert_eq!(sealed.opened(object.content()).unwrap(), object);
        for damaged in [vec![], vec![0; 3], vec![0; 40], vec![255; 40]] {
            assert!(sealed.opened(damaged).is_err());
        }
    }

    #[test]
    fn key_record_round_trips_with_its_number_and_retired_state() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let first = record(3, "AAAA", "u", now).unwrap();
        assert_eq!(read_record(&first).unwrap(), ("AAAA".to_owned(), now));
        assert!(!first.meta.deleting);
        let old = given_up(&first, now).unwrap();
        assert!(old.meta.deleting);
        assert_eq!(read_record(&old).unwrap().0, "AAAA");
        let new = resealed(&old, "BBBB").unwrap();
        assert_eq!((read_record(&new).unwrap(), new.meta.deleting), (("BBBB".to_owned(), now), true));
        assert_eq!(number_of(&record_key(3)), Some(3));
        assert_eq!(number_of(&Key::new("secrets", "", "3")), None);
    }
}
