//! Records of removed masters: the others refuse a master whose id is among them, although its certificate is valid.
//!
//! They are ordinary objects of a resource that the API does not serve, so that masters of every release can store them.
//! They stay: no id is ever used again.

use std::sync::LazyLock;

use jiff::Timestamp;
use serde_json::json;

use crate::{Error, Key, Kind, Object, Resource, allocation};

/// Resource of the records. A group without a dot cannot be a custom resource's.
const REMOVED: &str = "removedmasters.barque";

static KIND: LazyLock<Kind> =
    LazyLock::new(|| Kind::undeclared("barque", "v1", "RemovedMaster", "removedmasters", false));

/// The resource of the records.
pub fn resource() -> Resource {
    Resource::from(REMOVED)
}

/// The key of the record of the master with this Raft id.
pub fn record_key(id: u64) -> Key {
    Key::new(REMOVED, "", &id.to_string())
}

/// The Raft id of the master whose record has this key.
pub fn id_of(key: &Key) -> Option<u64> {
    if key.resource.as_str() == REMOVED { key.name.parse().ok() } else { None }
}

/// A record of the master with this Raft id and name.
///
/// # Errors
/// [`Error`] when it is no valid object, which it always is.
pub fn record(id: u64, name: &str, uid: &str, now: Timestamp) -> Result<Object, Error> {
    allocation::hidden_record(&KIND, &id.to_string(), json!({"name": name}), uid, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_master_id_round_trips_through_its_record_key() {
        record(7, "m", "u", Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(id_of(&record_key(7)), Some(7));
        assert_eq!(id_of(&Key::new("configmaps", "", "7")), None);
    }
}
