//! The record of the replacement of the cluster's authorities: which generation has taken over, and whether the former one is
//! still trusted. Without a record the cluster has the authorities that it was founded with.
//!
//! It is an ordinary object of a resource that the API does not serve, so that masters of every release can store it.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Error, Key, Kind, Object, allocation};

/// Resource of the record. A group without a dot cannot be a custom resource's.
const AUTHORITIES: &str = "authorities.barque";
const NAME: &str = "cluster";

static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "Authorities", "authorities", false));

/// What the record says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Authorities {
    /// What tells the generation from others.
    pub fingerprint: String,
    /// Whether the former generation is still trusted.
    pub replacing: bool,
    /// Id of the first key for tokens that was made with this generation.
    pub signing_key: String,
}

impl Authorities {
    /// What agents compare with what they know.
    pub fn version(&self) -> String {
        format!("{}{}", self.fingerprint, if self.replacing { "+" } else { "" })
    }

    /// The record.
    ///
    /// # Errors
    /// [`Error`] when it is no valid object, which it always is.
    pub fn record(&self, uid: &str, now: Timestamp) -> Result<Object, Error> {
        allocation::hidden_record(&KIND, NAME, json!(self), uid, now)
    }

    /// Reads a record.
    ///
    /// # Errors
    /// [`Error::Malformed`] when it is damaged.
    pub fn read(record: &Object) -> Result<Self, Error> {
        let malformed = |error: serde_json::Error| Error::Malformed(error.to_string());
        let mut value: Value = serde_json::from_slice(&record.bytes()).map_err(malformed)?;
        serde_json::from_value(value["spec"].take()).map_err(malformed)
    }
}

/// The key of the record.
pub fn record_key() -> Key {
    Key::new(AUTHORITIES, "", NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips_and_each_replacement_step_has_its_own_version() {
        let first = Authorities { fingerprint: "ab".into(), replacing: true, signing_key: "k".into() };
        let record = first.record("u", Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(Authorities::read(&record), Ok(first.clone()));
        let last = Authorities { replacing: false, ..first.clone() };
        assert_ne!(last.version(), first.version());
        let damaged = Object::new(&KIND, &json!({"metadata": {"name": NAME, "uid": "u"}, "spec": {}})).unwrap();
        assert!(matches!(Authorities::read(&damaged), Err(Error::Malformed(_))));
    }
}
