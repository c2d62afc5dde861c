//! The record of the cluster's level: a number that says which commands, formats and rules of the replicated log all
//! masters know. The crate `state` acts upon it.
//!
//! It is an object of a resource that the API does not serve. From level 2 on it is written in a format that only masters
//! which know the level can read, so that others end at it.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{Error, Key, Kind, Object, allocation};

/// Resource of the record. A group without a dot cannot be a custom resource's.
pub const LEVELS: &str = "levels.barque";
const NAME: &str = "cluster";

static KIND: LazyLock<Kind> = LazyLock::new(|| Kind::undeclared("barque", "v1", "Level", "levels", false));

/// The key of the record.
pub fn record_key() -> Key {
    Key::new(LEVELS, "", NAME)
}

/// Whether this is the key of the record.
pub fn is_record(key: &Key) -> bool {
    key.resource.as_str() == LEVELS && &*key.name == NAME
}

/// A record of this level.
///
/// # Errors
/// [`Error`] when it is no valid object, which it always is.
pub fn record(level: u32, uid: &str, now: Timestamp) -> Result<Object, Error> {
    allocation::hidden_record(&KIND, NAME, json!({"level": level}), uid, now)
}

/// The level in a record.
///
/// # Errors
/// [`Error::Malformed`] and [`Error::Missing`] when the record is damaged.
pub fn read_record(record: &Object) -> Result<u32, Error> {
    let value: Value = serde_json::from_slice(&record.bytes()).map_err(|error| Error::Malformed(error.to_string()))?;
    let level = value["spec"]["level"].as_u64().and_then(|level| u32::try_from(level).ok());
    level.ok_or(Error::Missing("spec.level"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_level_record_round_trips_and_a_malformed_one_is_rejected() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        assert_eq!(read_record(&record(7, "u", now).unwrap()), Ok(7));
        let damaged =
            Object::new(&KIND, &json!({"metadata": {"name": NAME, "uid": "u"}, "spec": {"level": "7"}})).unwrap();
        assert_eq!(read_record(&damaged), Err(Error::Missing("spec.level")));
        assert!(is_record(&record_key()) && !is_record(&Key::new("configmaps", "", NAME)));
    }
}
