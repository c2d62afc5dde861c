//! Data keys, which encrypt Secrets at rest. Each lies in the state as an object of its own, sealed with a key that
//! only masters can derive; so a master that joins needs only the authorities that it gets, and a copy of the state
//! alone is worth nothing.
//!
//! [`is_due`] decides when a key is replaced; the controllers replace it.

use crate::{Error, Seal};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use objects::sealing::{self, Sealed, Sealer};
use objects::{Key, Object};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// What the seal of the records is derived for.
pub(crate) const PURPOSE: &str = "data keys";
/// Bytes of a data key.
const KEY_BYTES: usize = 32;
/// After so long another key is made.
const REPLACED_AFTER: Duration = Duration::from_hours(24 * 90);
/// After so many changes of the state another key is made, as each may have been a Secret. Nonces are drawn, which is
/// safe for 2^32 texts of one key (NIST SP 800-38D, 8.3); this leaves room for writes that were sealed and then
/// refused.
const REPLACED_AFTER_CHANGES: u64 = 1 << 28;

/// The data keys that this master has loaded from the state. `Debug` shows their numbers only.
pub struct DataKeys {
    seal: Seal,
    keys: RwLock<BTreeMap<u32, Arc<DataKey>>>,
}

struct DataKey {
    /// `None` when its record does not open.
    seal: Option<Seal>,
    /// Whether it only opens, and seals nothing more.
    given_up: bool,
}

impl DataKeys {
    pub(crate) fn new(seal: Seal) -> Self {
        Self { seal, keys: RwLock::default() }
    }

    /// The record of a new key.
    ///
    /// # Errors
    /// [`Error::Seal`] when it cannot be made.
    pub fn make(&self, number: u32, now: Timestamp) -> Result<Object, Error> {
        let sealed = self.seal.seal(&record_context(number), &base::random::bytes::<KEY_BYTES>())?;
        sealing::record(number, &STANDARD.encode(sealed), &base::random::uid(), now)
            .map_err(|_| Error::Seal("failed to encode the data key record"))
    }

    /// Seals and opens the records of data keys with the keys of another seal from now on.
    pub fn replace_seal(&self, seal: &Seal) {
        self.seal.replace(seal);
    }

    /// The same record, sealed as `others` seal.
    ///
    /// # Errors
    /// [`Error::Seal`] when it does not open.
    pub fn resealed(&self, number: u32, record: &Object, others: &Self) -> Result<Object, Error> {
        let text = others.seal.seal(&record_context(number), &self.open_bytes(number, record)?)?;
        sealing::resealed(record, &STANDARD.encode(text)).map_err(|_| Error::Seal("the data key record is corrupted"))
    }

    fn open_bytes(&self, number: u32, record: &Object) -> Result<Vec<u8>, Error> {
        let (text, _) = sealing::read_record(record).map_err(|_| Error::Seal("the data key record is corrupted"))?;
        let sealed = STANDARD.decode(text).map_err(|_| Error::Seal("the data key record is not valid base64"))?;
        self.seal.open(&record_context(number), &sealed)
    }

    fn open_record(&self, number: u32, record: &Object) -> Result<Seal, Error> {
        Seal::of_key(&self.open_bytes(number, record)?)
    }

    fn key(&self, number: u32) -> Option<Arc<DataKey>> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    /// The newest key that still seals.
    fn newest(&self) -> Option<(u32, Arc<DataKey>)> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.iter().rev().find(|(_, key)| !key.given_up).map(|(number, key)| (*number, Arc::clone(key)))
    }
}

impl Sealer for DataKeys {
    /// A key that was loaded stays: reads of an older state need it.
    fn learn(&self, number: u32, record: &Object) {
        let key = DataKey { seal: self.open_record(number, record).ok(), given_up: record.meta.deleting };
        self.keys.write().unwrap_or_else(PoisonError::into_inner).insert(number, Arc::new(key));
    }

    fn seal(&self, key: &Key, object: &Object) -> Result<Option<Sealed>, objects::Error> {
        let Some((number, data_key)) = self.newest() else { return Ok(None) };
        let refused = |reason: String| objects::Error::Sealed { key: key.to_string(), reason };
        let seal = data_key.seal.as_ref().ok_or_else(|| refused(unusable(number)))?;
        let text = seal.seal(&context(key), &object.content()).map_err(|error| refused(error.to_string()))?;
        Ok(Some(Sealed { object: object.under_seal(number, &text), number }))
    }

    fn open(&self, key: &Key, object: &Object) -> Result<Object, objects::Error> {
        let refused = |reason: String| objects::Error::Sealed { key: key.to_string(), reason };
        let (number, text) = object.sealed().ok_or_else(|| refused("it is not encrypted".into()))?;
        let data_key = self.key(number).ok_or_else(|| refused(format!("data key {number} not found")))?;
        let seal = data_key.seal.as_ref().ok_or_else(|| refused(unusable(number)))?;
        let content = seal.open(&context(key), text).map_err(|error| refused(error.to_string()))?;
        object.opened(content).map_err(|error| refused(error.to_string()))
    }
}

impl fmt::Debug for DataKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.keys.read().unwrap_or_else(PoisonError::into_inner).keys()).finish()
    }
}

/// Whether a key made at `made`, `changes` changes of the state ago, is to be replaced now.
pub fn is_due(made: Timestamp, changes: u64, now: Timestamp) -> bool {
    let age = Duration::try_from(now.duration_since(made)).unwrap_or(Duration::ZERO);
    age >= REPLACED_AFTER || changes >= REPLACED_AFTER_CHANGES
}

fn unusable(number: u32) -> String {
    format!("failed to decrypt data key {number}: the key or this master's `pki` directory belongs to another cluster")
}

/// Where a sealed object lies, so that it opens nowhere else. Never to be changed: what is sealed would not open any
/// more.
fn context(key: &Key) -> String {
    format!("{}/{}/{}", key.resource, key.namespace, key.name)
}

fn record_context(number: u32) -> String {
    format!("data key {number}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Authority;
    use objects::kind;
    use serde_json::json;

    fn at(day: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + day * 24 * 3600).unwrap()
    }

    fn secret(name: &str) -> (Key, Object) {
        let value = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "uid": name},
            "data": {"a": "aHVudGVyMg=="}});
        (Key::new("secrets", "d", name), Object::new(kind::by_kind("v1", "Secret").unwrap(), &value).unwrap())
    }

    #[test]
    fn ciphertext_decrypts_on_every_master_and_only_at_its_own_storage_key() {
        let authority = Authority::generate("c1").unwrap();
        let (one, other) = (authority.data_keys().unwrap(), authority.data_keys().unwrap());
        let (key, object) = secret("s");
        assert_eq!(one.seal(&key, &object).unwrap(), None, "without a key");
        let record = one.make(1, at(0)).unwrap();
        one.learn(1, &record);
        other.learn(1, &record);
        let sealed = one.seal(&key, &object).unwrap().expect("a key");
        assert_eq!(sealed.number, 1);
        assert!(!sealed.object.bytes().windows(4).any(|part| part == b"aHVu"));
        assert_ne!(one.seal(&key, &object).unwrap().unwrap(), sealed, "no nonce comes twice");
        assert_eq!(other.open(&key, &sealed.object).unwrap(), object);
        let refused = |keys: &DataKeys, key: &Key, object: &Object| keys.open(key, object).unwrap_err().to_string();
        let swapped = refused(&one, &secret("t").0, &sealed.object);
        assert!(swapped.starts_with("unable to transform key \"/registry/secrets/d/t\": "), "{swapped}");
        let keyless = refused(&authority.data_keys().unwrap(), &key, &sealed.object);
        assert!(keyless.ends_with("data key 1 not found"), "{keyless}");
        let stranger = Authority::generate("c1").unwrap().data_keys().unwrap();
        stranger.learn(1, &record);
        assert!(refused(&stranger, &key, &sealed.object).contains("another cluster"));
        assert!(stranger.seal(&key, &object).is_err(), "it must not go on in the clear");
        let (number, text) = sealed.object.sealed().unwrap();
        for position in 0..text.len() {
            let mut altered = text.to_vec();
            altered[position] ^= 1;
            assert!(one.open(&key, &object.under_seal(number, &altered)).is_err(), "byte {position}");
        }
        assert_eq!(format!("{one:?}"), "{1}");
    }

    #[test]
    fn retired_key_decrypts_but_does_not_encrypt() {
        let keys = Authority::generate("c1").unwrap().data_keys().unwrap();
        let (key, object) = secret("s");
        let first = keys.make(1, at(0)).unwrap();
        keys.learn(1, &first);
        let old = keys.seal(&key, &object).unwrap().unwrap();
        keys.learn(1, &sealing::given_up(&first, at(1)).unwrap());
        assert_eq!(keys.seal(&key, &object).unwrap(), None);
        keys.learn(10, &keys.make(10, at(1)).unwrap());
        keys.learn(9, &keys.make(9, at(1)).unwrap());
        assert_eq!(keys.seal(&key, &object).unwrap().unwrap().number, 10);
        assert_eq!(keys.open(&key, &old.object).unwrap(), object);
    }

    #[test]
    fn key_rotation_is_due_after_90_days_or_at_the_write_limit() {
        let rows = [(0, 0, false), (89, 0, false), (90, 0, true), (0, 1 << 28, true), (0, (1 << 28) - 1, false)];
        for (day, changes, due) in rows {
            assert_eq!(is_due(at(0), changes, at(day)), due, "{changes} changes, day {day}");
        }
        assert!(!is_due(at(9), 0, at(0)), "a clock that was set back makes no keys");
    }
}
