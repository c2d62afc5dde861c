//! The two records in the replicated state, which the API does not serve: the last operation, and the schedule.
//!
//! Each record names its cluster with the epoch. One that came from a backup counts as absent, so a restored cluster or
//! a copy never continues to reboot machines.

use std::sync::Arc;

use maintenance_model::record::Operation;
pub use maintenance_model::record::{RESOURCE, operation_key};
use maintenance_model::schedule::ScheduleRecord;
use objects::{Key, Kind, Object, Status};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use state::{Change, Precondition, State, Stored};

/// The key of the schedule of reboots.
pub fn schedule_key() -> Key {
    Key::new(RESOURCE, "", "schedule")
}

/// The present operation, or else the last one. `cluster` is the cluster's id with its epoch.
pub fn operation(state: &State, cluster: &str) -> Option<Arc<Operation>> {
    operation_of_any_cluster(state).filter(|operation| operation.cluster == cluster)
}

/// The operation that has not ended, if there is one.
pub fn running_operation(state: &State, cluster: &str) -> Option<Arc<Operation>> {
    operation(state, cluster).filter(|operation| !operation.has_ended())
}

/// The schedule of reboots. `cluster` is the cluster's id with its epoch.
pub fn schedule(state: &State, cluster: &str) -> Option<Arc<ScheduleRecord>> {
    read::<ScheduleRecord>(state, &schedule_key()).filter(|record| record.cluster == cluster)
}

/// Whether there is a schedule from before the cluster was restored or rebuilt.
pub(crate) fn has_foreign_schedule(state: &State, cluster: &str) -> bool {
    read::<ScheduleRecord>(state, &schedule_key()).is_some_and(|record| record.cluster != cluster)
}

pub(crate) fn operation_of_any_cluster(state: &State) -> Option<Arc<Operation>> {
    read(state, &operation_key())
}

/// Whether this cluster has an operation that has not ended, and that this release cannot decode.
pub(crate) fn has_unreadable_operation(state: &State, cluster: &str) -> bool {
    if operation_of_any_cluster(state).is_some() {
        return false;
    }
    let Some(Ok(record)) = state.get(&operation_key()).map(|stored| stored.to_value()) else { return false };
    record["spec"]["cluster"] == cluster && record["spec"]["endedAt"].is_null()
}

/// The condition that an object is still as it is in `state`, or still absent.
pub(crate) fn unchanged(state: &State, key: Key) -> Precondition {
    match state.get(&key) {
        Some(stored) => Precondition::Unchanged { revision: stored.revision, key },
        None => Precondition::Absent(key),
    }
}

/// The change that stores a record.
///
/// # Errors
/// 500 if the record cannot be encoded.
pub fn put(key: Key, spec: &impl Serialize) -> Result<Change, Status> {
    let kind = Kind::undeclared("barque", "v1", "Maintenance", key.resource.plural(), false);
    let metadata = json!({"name": &*key.name, "uid": format!("maintenance-{}", &*key.name)});
    let value = json!({"apiVersion": "barque/v1", "kind": "Maintenance", "metadata": metadata, "spec": spec});
    let object = Object::new(&kind, &value).map_err(Status::internal)?;
    Ok(Change::Put { key, object: Arc::new(object) })
}

/// The summary of a record; `None` if it cannot be decoded.
struct Decoded<T>(Option<Arc<T>>);

/// Decodes a record once for each of its revisions.
fn read<T: DeserializeOwned + Send + Sync + 'static>(state: &State, key: &Key) -> Option<Arc<T>> {
    let decode = |stored: &Stored| -> Option<Arc<T>> {
        let mut record = stored.to_value().ok()?;
        serde_json::from_value(record["spec"].take()).ok().map(Arc::new)
    };
    state.get(key)?.summary(|stored| Decoded(decode(stored))).0.clone()
}
