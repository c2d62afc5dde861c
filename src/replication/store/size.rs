//! Size limits of one object and of one transaction. They are checked where a write is proposed, never in `apply`.
//!
//! An object that a client stores at the limit must still work: its template is copied into other objects, it gets a
//! status and finalizers, and it is deleted. Each of these stages has a reserve beyond that of the stage before.

use objects::Object;
use state::{Change, Origin, State, Transaction};

use crate::Error;

/// Largest object that a client may store, in bytes of JSON.
pub const OBJECT_BYTES_MAX: usize = 3 << 19;

/// The reserve of one stage.
const RESERVE_BYTES: usize = 32 << 10;

/// Largest transaction as [`Transaction::encoded_size`] counts. Masters up to release 0.3.0 accept no message above 4 MiB.
const ENCODED_BYTES_MAX: usize = 7 << 19;

/// The encoded size at which a batch is full. Below it, a transaction has space for two more objects of the largest size.
pub const BATCH_BYTES: usize = 256 << 10;

const _: () = assert!(BATCH_BYTES + 2 * (OBJECT_BYTES_MAX + 3 * RESERVE_BYTES) < ENCODED_BYTES_MAX);

/// Whether a transaction fits into an entry of the log.
///
/// # Errors
/// [`Error::TooLarge`].
pub fn check_size(transaction: &Transaction) -> Result<(), Error> {
    let is_deleting = |change: &Change| matches!(change, Change::Put { object, .. } if object.meta.deleting);
    let reserve = if transaction.changes.iter().any(is_deleting) { RESERVE_BYTES } else { 0 };
    within(transaction.encoded_size(), ENCODED_BYTES_MAX + reserve)
}

/// Whether a controller, the scheduler or an agent may store an object, in place of `old` if there is one.
///
/// # Errors
/// [`Error::TooLarge`].
pub fn check_system_object(object: &Object, old: Option<&Object>) -> Result<(), Error> {
    check_object(object, old, if old.is_some() { 2 } else { 1 })
}

/// Checks the size of each object of a transaction. `state` is only called for an object above [`OBJECT_BYTES_MAX`].
pub(crate) fn check_objects(transaction: &Transaction, state: impl Fn() -> State) -> Result<(), Error> {
    let is_oversize = |object: &Object| object.size() > OBJECT_BYTES_MAX;
    for change in &transaction.changes {
        if let Change::Put { key, object } | Change::Rewrite { key, object } = change
            && is_oversize(object)
        {
            let state = state();
            let old = state.get(key).map(|stored| &*stored.object);
            match transaction.origin {
                Origin::Leader(_) | Origin::Node(_) => check_system_object(object, old)?,
                // A workload that its status has pushed over the limit can still be scaled.
                Origin::Client(_) | Origin::Editor { .. } => {
                    check_object(object, old, usize::from(old.is_some_and(is_oversize)))?;
                }
            }
        }
    }
    Ok(())
}

/// Checks an object that may use this many reserves. A terminating one may use all, and any one may keep its size.
fn check_object(object: &Object, old: Option<&Object>, reserves: usize) -> Result<(), Error> {
    let max = OBJECT_BYTES_MAX + RESERVE_BYTES * if object.meta.deleting { 3 } else { reserves };
    within(object.size(), max.max(old.map_or(0, |old| old.size())))
}

fn within(size: usize, max: usize) -> Result<(), Error> {
    if size > max { Err(Error::TooLarge { size, max }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use objects::{Key, kind};
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;
    use crate::testing::DirectProposer;

    fn put(name: &str, bytes: usize, is_deleting: bool) -> Change {
        let kind = kind::by_kind("v1", "ConfigMap").unwrap();
        let mut value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": ""},
            "metadata": {"name": name, "namespace": "d", "uid": "u"}});
        if is_deleting {
            value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        value["data"]["a"] = json!("x".repeat(bytes - Object::new(kind, &value).unwrap().size()));
        Change::Put { key: Key::new("configmaps", "d", name), object: Arc::new(Object::new(kind, &value).unwrap()) }
    }

    #[tokio::test]
    async fn each_stage_of_an_object_has_its_own_limit() {
        let (store, direct) = DirectProposer::start();
        let (client, node, leader) =
            (Origin::Client("c".into()), Origin::Node("n".into()), Origin::Leader(direct.lead(1)));
        for (origin, name, is_deleting, reserves) in [
            (&client, "a", false, 0),
            (&client, "a", false, 0),
            (&node, "a", false, 2),
            (&client, "a", false, 2),
            (&client, "a", true, 3),
            (&leader, "b", false, 1),
            (&client, "b", false, 1),
            (&leader, "b", false, 2),
        ] {
            let (max, deadline) = (OBJECT_BYTES_MAX + reserves * RESERVE_BYTES, Instant::now() + crate::DEADLINE);
            let write = |bytes| store.transact(origin.clone(), vec![], vec![put(name, bytes, is_deleting)], deadline);
            assert_eq!(write(max + 1).await, Err(Error::TooLarge { size: max + 1, max }), "{origin:?}");
            write(max).await.unwrap();
        }
    }
}
