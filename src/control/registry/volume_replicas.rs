//! The changes that nodes and administrators make to the records of replicated volumes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use objects::{Key, Object, Status};
use placement::claims::{self, replicas};
use replica_model::Replication;
use replica_model::api::{Message, Promotion};
use state::{Change, Origin, Precondition, Stored};
use store::Store;
use tokio::time::Instant;

use crate::draft::{kind_of, value_of};
use crate::errors;

const VOLUMES: &str = "persistentvolumes";
/// The longest value of a label.
const NAME_BYTES_MAX: usize = 63;

/// Applies a node's message in the masters' `epoch`, and returns the volume as it is afterwards.
///
/// # Errors
/// 400 for a record with invalid nodes, 503 without a quorum.
pub async fn exchange(
    store: &Store,
    epoch: u64,
    node: &str,
    message: &Message,
    deadline: Instant,
) -> Result<Option<Arc<Stored>>, Status> {
    let is_name = |name: &str| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it))
    };
    if message.saved.as_ref().is_some_and(|saved| !is_name(&saved.primary.node) || !is_name(&saved.secondary.node)) {
        return Err(Status::bad_request("the saved record names an invalid node"));
    }
    let decide = |volume: &PersistentVolume| {
        let is_current = message.epoch == epoch && volume.metadata.uid.as_ref() == Some(&message.uid);
        let (holder, now) = (claims::local_node(volume).filter(|_| is_current), base::clock::now().as_second());
        Ok(holder.and_then(|holder| Replication::after(replicas::stored(volume).as_ref(), holder, node, message, now)))
    };
    change(store, Origin::Node(node.into()), &message.volume, deadline, &decide).await
}

/// Makes a copy the primary, whatever it lacks.
///
/// # Errors
/// 409 if the record has changed or the node has no copy that was ever complete, 503 without a quorum.
pub async fn promote(
    store: &Store,
    epoch: u64,
    origin: Origin,
    promotion: &Promotion,
    deadline: Instant,
) -> Result<(), Status> {
    let Promotion { volume: name, node, based_on } = promotion;
    let conflict = || {
        let message = format!("volume {name} has changed, or has no copy on {node}: see `barque volume list`");
        Status::new(409, "Conflict", message)
    };
    let decide = |volume: &PersistentVolume| {
        let mut next = replicas::active(volume).filter(|it| it.record.version == *based_on).ok_or_else(conflict)?;
        if next.record.replica(node).is_some() && !next.was_complete(node) {
            let message = format!("the copy of volume {name} on {node} was never complete: use `barque restore`");
            return Err(Status::new(409, "Conflict", message));
        }
        next.set_record(
            next.record.with_accepted_loss(epoch, node).ok_or_else(conflict)?,
            base::clock::now().as_second(),
        );
        Ok(Some(next))
    };
    change(store, origin, name, deadline, &decide).await?.map(drop).ok_or_else(conflict)
}

type Decide<'a> = dyn Fn(&PersistentVolume) -> Result<Option<Replication>, Status> + Sync + 'a;

/// Commits what `decide` returns, and decides again after a conflict.
async fn change(
    store: &Store,
    origin: Origin,
    name: &str,
    deadline: Instant,
    decide: &Decide<'_>,
) -> Result<Option<Arc<Stored>>, Status> {
    let (key, mut is_committed) = (Key::new(VOLUMES, "", name), false);
    while Instant::now() < deadline {
        let state = store.fresh(deadline).await.map_err(|error| errors::status(error, &key))?;
        let may_change = !is_committed && state.level() >= state::level::REPLICATED_VOLUMES;
        let Some(stored) = state.get(&key).filter(|_| may_change) else { return Ok(state.get(&key).cloned()) };
        let Some(next) = decide(&*stored.typed().map_err(Status::internal)?)? else { return Ok(Some(stored.clone())) };
        let mut value = value_of(stored).map_err(Status::internal)?;
        replicas::store(&mut value, &next);
        let object = Object::new(&*kind_of(stored).map_err(Status::internal)?, &value).map_err(Status::internal)?;
        let unchanged = Precondition::Unchanged { key: key.clone(), revision: stored.revision };
        let put = Change::Put { key: key.clone(), object: Arc::new(object) };
        match store.transact(origin.clone(), vec![unchanged], vec![put], deadline).await {
            Ok(_) => is_committed = true,
            Err(store::Error::Refused(_)) => {}
            Err(error) => return Err(errors::status(error, &key)),
        }
    }
    Err(Status::unavailable(format!("timed out updating the replicas of volume {name}")))
}
