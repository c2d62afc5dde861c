//! The switch for encryption of pod traffic, for `barque net encryption`. The leader then takes the nodes through the
//! phases.

use std::sync::Arc;

use network_model::pod_encryption;
use network_model::pod_encryption::Member;
use objects::Status;
use registry::Writer;
use registry::encryption_switch::{self, record_key};
use serde::Deserialize;
use serde_json::json;
use state::{Change, Precondition, State};

use crate::context::RequestContext;
use crate::errors;
use crate::http::body::Incoming;
use crate::http::reply::{self, Response};

/// Largest body of a request to turn the switch.
const BYTES_MAX: usize = 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    enabled: bool,
}

/// Answers with the switch and the state of all nodes.
///
/// # Errors
/// 503 without a quorum.
pub async fn show(context: &RequestContext) -> Result<Response, Status> {
    let state = fresh(context).await?;
    let members = members(&state);
    let members: Vec<(&str, &Member)> = members.iter().map(|(name, member)| (name.as_str(), &**member)).collect();
    let status = pod_encryption::Status::new(encryption_switch::switch(&state).unwrap_or_default(), &members);
    Ok(reply::value(200, &json!(status)))
}

/// Turns the switch. It is no error if it is in that position already.
///
/// # Errors
/// 400 for a malformed body, 409 before cluster level 2 or if the leader has just moved the switch, 503 without a quorum.
pub async fn turn(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let bytes = context.read_body(body, BYTES_MAX).await?;
    let Wanted { enabled } = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("invalid request body: {error}")))?;
    let (state, key) = (fresh(context).await?, record_key());
    let (members, present) = (members(&state), encryption_switch::switch(&state).unwrap_or_default());
    let members: Vec<&Member> = members.iter().map(|(_, member)| &**member).collect();
    let turned = present.turned(enabled, &members, u64::try_from(base::clock::millis()).unwrap_or(0));
    if turned != present {
        if state.level() < state::level::POD_ENCRYPTION {
            let message = "encryption needs a finished upgrade: upgrade all masters, and run `barque upgrade finish`";
            return Err(Status::new(409, "UpgradeNotFinished", message.to_owned()));
        }
        let unchanged = match state.get(&key) {
            Some(record) => Precondition::Unchanged { key: key.clone(), revision: record.revision },
            None => Precondition::Absent(key.clone()),
        };
        let object = Arc::new(encryption_switch::record(&state, turned).map_err(Status::internal)?);
        let changes = vec![Change::Put { key: key.clone(), object }];
        let writing = context.api.store.transact(context.origin(), vec![unchanged], changes, context.store_deadline());
        writing.await.map_err(|error| errors::status(error, &key))?;
        tracing::info!(enabled, user = %context.caller.user, "changed the setting for encryption of pod traffic");
    }
    show(context).await
}

async fn fresh(context: &RequestContext) -> Result<State, Status> {
    context.api.store.fresh(context.store_deadline()).await.map_err(|error| errors::status(error, &record_key()))
}

fn members(state: &State) -> Vec<(String, Arc<Member>)> {
    state.list(&"nodes".into()).map(|node| (node.key.name.to_string(), encryption_switch::member(node))).collect()
}
