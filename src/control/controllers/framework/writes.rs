//! What controllers write in the same way: deletions of many objects, deletion options, kinds by name.

use std::sync::Arc;

use futures::{StreamExt, stream};
use objects::lifecycle::{DeleteOptions, Propagation};
use objects::{Kind, canonical, kind};
use registry::Draft;
use serde_json::Value;
use state::Stored;
use store::FencedStore;

use crate::Error;

/// Deletions under way at once; they share log entries.
pub(crate) const DELETIONS_MAX: usize = 64;

/// Deletes the objects that are not being deleted yet, each in a transaction of its own, and returns why some could not
/// be deleted. Write conflicts are no failures: the next sync tries again.
///
/// # Errors
/// When the tenure is over.
pub(crate) async fn delete_all(store: &FencedStore, mut objects: Vec<Arc<Stored>>) -> Result<Vec<String>, Error> {
    objects.retain(|object| !object.meta().deleting);
    let deletions = stream::iter(objects).map(|object| async move { delete(store, &object).await });
    let results: Vec<Result<(), Error>> = deletions.buffer_unordered(DELETIONS_MAX).collect().await;
    let failures = results.into_iter().filter_map(|result| match result {
        Err(error) if error.is_fenced() => Some(Err(error)),
        Err(error) if !error.is_conflict() => Some(Ok(error.to_string())),
        _ => None,
    });
    failures.collect()
}

async fn delete(store: &FencedStore, object: &Stored) -> Result<(), Error> {
    let mut draft = Draft::new();
    draft.delete(object, &background(), base::clock::now())?;
    draft.commit(store).await?;
    Ok(())
}

/// Whether [`delete_all`] has anything to delete among these objects.
pub(crate) fn has_undeleted(objects: &[Arc<Stored>]) -> bool {
    objects.iter().any(|object| !object.meta().deleting)
}

/// Whether an object of a built-in `v1` kind has this status already. Much cheaper than a [`Draft::edit`] that changes
/// nothing.
pub(crate) fn has_status(object: &Value, status: &Value) -> bool {
    let group = object["apiVersion"].as_str().and_then(|text| text.split_once('/')).map_or("core", |(group, _)| group);
    let message = format!("k8s.io.api.{group}.v1.{}Status", object["kind"].as_str().unwrap_or(""));
    let mut status = status.clone();
    canonical::canonicalize_message(&message, &mut status).is_ok() && status == object["status"]
}

/// Writes the status of an object, which `value` was decoded from, unless it has that status already.
pub(crate) async fn update_status(
    store: &FencedStore,
    stored: &Stored,
    value: &Value,
    status: Value,
) -> Result<(), Error> {
    if !has_status(value, &status) {
        let mut draft = Draft::new();
        draft.edit(stored, |value| value["status"] = status)?;
        draft.commit(store).await?;
    }
    Ok(())
}

/// A kind by `apiVersion` and `kind`.
pub(crate) fn kind_named(api_version: &str, name: &'static str) -> Result<&'static Arc<Kind>, Error> {
    kind::by_kind(api_version, name).ok_or(Error::Unserved(name))
}

/// Background deletion with the grace period of the object.
pub(crate) fn background() -> DeleteOptions {
    DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() }
}

/// Background deletion without a grace period, for pods whose node is gone.
pub(crate) fn forced() -> DeleteOptions {
    DeleteOptions { grace: Some(0), propagation: Some(Propagation::Background), ..DeleteOptions::default() }
}

/// The map behind a key of an object, made if absent.
pub(crate) fn map_at<'a>(value: &'a mut Value, key: &str) -> &'a mut Value {
    if !value[key].is_object() {
        value[key] = Value::Object(serde_json::Map::new());
    }
    &mut value[key]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_is_compared_in_canonical_form() {
        for (version, kind) in [("apps/v1", "ReplicaSet"), ("apps/v1", "StatefulSet"), ("v1", "ReplicationController")]
        {
            let mut object = json!({"apiVersion": version, "kind": kind, "status": {"replicas": 2}});
            canonical::canonicalize(kind_named(version, kind).unwrap(), &mut object).unwrap();
            assert!(has_status(&object, &json!({"replicas": 2, "readyReplicas": 0, "conditions": []})), "{kind}");
            assert!(!has_status(&object, &json!({"replicas": 2, "readyReplicas": 1})), "{kind}");
        }
    }
}
