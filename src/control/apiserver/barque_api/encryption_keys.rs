//! The data keys that seal Secrets, for `barque keys`: the list of keys with the number of Secrets under each, and the
//! retirement of a key. The leader then makes a new one and seals the Secrets again.

use std::sync::Arc;

use objects::sealing::{self, DATA_KEYS};
use objects::{CompactSort, Status, time};
use registry::Writer;
use serde::Deserialize;
use serde_json::{Value, json};
use state::{Change, Precondition, Refusal, State};
use store::Error;

use crate::context::RequestContext;
use crate::errors;
use crate::http::body::Incoming;
use crate::http::reply::{self, Response};

/// Largest body of a request to retire a key.
const BYTES_MAX: usize = 1024;

/// The key to retire.
#[derive(Deserialize)]
struct Wanted {
    number: u32,
}

/// Answers with the keys and the number of Secrets under each.
///
/// # Errors
/// 503 without a quorum.
pub async fn list(context: &RequestContext) -> Result<Response, Status> {
    let state = context
        .api
        .store
        .fresh(context.store_deadline())
        .await
        .map_err(|error| errors::read(error, &DATA_KEYS.into()))?;
    Ok(reply::value(200, &report(&state)))
}

/// Retires a key. A key that is retired already, or does not exist, is no error, so that a request can be repeated.
///
/// # Errors
/// 400 for a body that names no key, 503 without a quorum.
pub async fn retire(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let bytes = context.read_body(body, BYTES_MAX).await?;
    let Wanted { number } = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("the body must contain a data key number: {error}")))?;
    let key = sealing::record_key(number);
    let state = context.api.store.fresh(context.store_deadline()).await.map_err(|error| errors::status(error, &key))?;
    if let Some(record) = state.get(&key).filter(|record| !record.meta().deleting) {
        let given_up = Arc::new(sealing::given_up(&record.object, base::clock::now()).map_err(Status::internal)?);
        let unchanged = Precondition::Unchanged { key: key.clone(), revision: record.revision };
        let change = Change::Put { key: key.clone(), object: given_up };
        match context
            .api
            .store
            .transact(context.origin(), vec![unchanged], vec![change], context.store_deadline())
            .await
        {
            Ok(_) | Err(Error::Refused(Refusal::Changed { .. } | Refusal::NotFound(_))) => {}
            Err(error) => return Err(errors::status(error, &key)),
        }
    }
    list(context).await
}

fn report(state: &State) -> Value {
    let secrets = || state.list(&"secrets".into()).map(|secret| secret.object.sealed().map(|(number, _)| number));
    let mut keys: Vec<(u32, Value)> = state
        .list(&DATA_KEYS.into())
        .filter_map(|record| {
            let number = sealing::number_of(&record.key)?;
            let made = sealing::read_record(&record.object).map(|(_, made)| time::format(made)).unwrap_or_default();
            let under = secrets().filter(|by| *by == Some(number)).count();
            Some((number, json!({"number": number, "made": made, "seals": !record.meta().deleting, "secrets": under})))
        })
        .collect();
    keys.compact_sort_by_key(|(number, _)| *number);
    let keys: Vec<Value> = keys.into_iter().map(|(_, key)| key).collect();
    json!({"keys": keys, "unsealed": secrets().filter(Option::is_none).count()})
}
