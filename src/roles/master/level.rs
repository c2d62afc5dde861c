//! The level of the cluster: set when it is founded, and raised when an administrator finishes an upgrade. Masters that
//! do not know it can no longer join.

use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use consensus::{Consensus, Leadership};
use objects::allocation::Network;
use objects::records::level;
use objects::{Key, Status};
use serde_json::{Value, json};
use state::{Change, Precondition, State};
use store::{FencedStore, Store};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::exclusions::{self, Exclusive};

/// Starts a new cluster at the newest level; does nothing in any other. The leader calls it before its controllers start,
/// so no master is ready and no join token exists until the level is recorded. Retries until it is cancelled.
pub async fn initialize(consensus: &Consensus, store: &Store) {
    let mut backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(5));
    while is_new(&store.current()) {
        match raise_from(consensus, store, state::level::known(), |_| Ok(())).await {
            Ok(_) => return,
            Err(status) => warn!(error = %status.message, "failed to record the level of the new cluster, retrying"),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Whether no controller of any release has run yet. Release 0.1.0 did not record the cluster's address ranges.
fn is_new(state: &State) -> bool {
    [Network::key(), Key::new("namespaces", "", "kube-system")].iter().all(|key| state.get(key).is_none())
}

/// Raises the cluster to a level, if this master leads, all others know the level, and no upgrade is under way. A cluster
/// that has the level already is no error. `cluster` is the id with the epoch.
pub async fn raise(consensus: &Consensus, store: &Store, cluster: &str, wanted: u32) -> Result<Value, Status> {
    raise_from(consensus, store, wanted, |state| exclusions::check(state, cluster, Exclusive::RaiseLevel)).await
}

/// Raises the level from a state that passes `check`.
async fn raise_from(
    consensus: &Consensus,
    store: &Store,
    wanted: u32,
    check: impl FnOnce(&State) -> Result<(), Status>,
) -> Result<Value, Status> {
    let Leadership::Leader { token } = *consensus.leadership().borrow() else {
        return Err(Status::unavailable("this master is not the leader: send the request to the leader"));
    };
    let unavailable = |error: store::Error| Status::unavailable(format!("failed to raise the cluster level: {error}"));
    let deadline = Instant::now() + store::DEADLINE;
    let state = store.fresh(deadline).await.map_err(unavailable)?;
    let before = state.level();
    if before < wanted {
        check(&state)?;
        let record = level::record(wanted, &base::random::uid(), base::clock::now()).map_err(Status::internal)?;
        let key = level::record_key();
        // An upgrade that starts meanwhile has checked its release against the former level.
        let preconditions =
            vec![unchanged(&state, key.clone()), unchanged(&state, maintenance::records::operation_key())];
        let fenced = FencedStore::new(store.clone(), token);
        let raise = fenced.transact(preconditions, vec![Change::Put { key, object: Arc::new(record) }]);
        let raised = consensus.if_all_know(wanted, raise).await.map_err(|error| match error {
            consensus::Error::Refused(reason) => Status::new(409, "Conflict", reason),
            error => Status::unavailable(error.to_string()),
        })?;
        raised.map_err(unavailable)?;
        info!(from = before, to = wanted, "raised cluster level");
    }
    Ok(json!({"level": before.max(wanted), "before": before}))
}

fn unchanged(state: &State, key: Key) -> Precondition {
    match state.get(&key) {
        Some(record) => Precondition::Unchanged { key, revision: record.revision },
        None => Precondition::Absent(key),
    }
}

/// Checks whether a master may join by the newest level that it knows; 0 from a release that does not name it.
pub fn check_joining(state: &State, known: u32) -> Result<(), Status> {
    check_known(state.level(), known.max(1))
}

fn check_known(level: u32, known: u32) -> Result<(), Status> {
    if known >= level {
        return Ok(());
    }
    Err(Status::bad_request(format!(
        "the cluster is at level {level}, but the joining master's release only supports up to {known}: install the \
         same release as on the other masters"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_that_does_not_support_the_cluster_level_cannot_join() {
        check_joining(&State::default(), 0).expect("at the first level every release may");
        check_known(2, 3).expect("it knows more");
        let refused = check_known(2, 1).unwrap_err().message;
        assert!(refused.contains("is at level 2") && refused.contains("supports up to 1"), "{refused}");
    }
}
