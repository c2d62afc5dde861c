//! The service account of a new pod: it must exist, and adds its token volume and its image pull secrets. Other kinds
//! pass.

use std::time::Duration;

use objects::{Key, Status, defaulting};
use serde_json::Value;
use state::State;
use store::Store;
use tokio::time::{Instant, timeout_at};

use crate::{Target, errors};

/// How long to wait for the account `default`, which the leader creates soon after the namespace; upstream polls ten
/// times within two seconds.
const DEFAULT_WAIT: Duration = Duration::from_secs(2);
/// Length of the random end of the volume's name; upstream's.
const SUFFIX_LENGTH: usize = 5;

fn is_pod(target: &Target) -> bool {
    target.kind.group.is_empty() && target.kind.kind == "Pod"
}

/// Adds the volume and the pull secrets of its account, as it is in `state`, to a new pod.
///
/// # Errors
/// 403 when there is no such account.
pub fn add(state: &State, target: &Target, value: &mut Value) -> Result<(), Status> {
    if !is_pod(target) {
        return Ok(());
    }
    let key = Key::new("serviceaccounts", &target.namespace, defaulting::service_account_of(value));
    let account = state.get(&key).ok_or_else(|| defaulting::missing_service_account(value, &key))?;
    let account = account.typed::<Value>().map_err(Status::internal)?;
    defaulting::add_service_account(value, &account, &base::random::suffix(SUFFIX_LENGTH));
    Ok(())
}

/// As [`add`], by the store, and with patience: the account may be new.
///
/// # Errors
/// 403 when there is no such account, 503 when the state cannot be read.
pub async fn apply(store: &Store, deadline: Instant, target: &Target, value: &mut Value) -> Result<(), Status> {
    if !is_pod(target) {
        return Ok(());
    }
    let name = defaulting::service_account_of(value).to_owned();
    let key = Key::new("serviceaccounts", &target.namespace, &name);
    let wait = if name == defaulting::DEFAULT_SERVICE_ACCOUNT { DEFAULT_WAIT } else { Duration::ZERO };
    let until = deadline.min(Instant::now() + wait);
    let mut changes = store.changes();
    let mut state = store.current();
    if state.get(&key).is_none() {
        // This copy may be old.
        state = store.fresh(deadline).await.map_err(|error| errors::status(error, &key))?;
    }
    loop {
        if let Some(account) = state.get(&key).and_then(|stored| stored.typed::<Value>().ok()) {
            defaulting::add_service_account(value, &account, &base::random::suffix(SUFFIX_LENGTH));
            return Ok(());
        }
        let namespace = state.get(&Key::new("namespaces", "", &target.namespace));
        if namespace.is_none_or(|namespace| namespace.meta().deleting) {
            // The transaction of the pod gives the better error.
            return Ok(());
        }
        if !matches!(timeout_at(until, changes.changed()).await, Ok(Ok(()))) {
            return Err(defaulting::missing_service_account(value, &key));
        }
        state = store.current();
    }
}
