//! The steps that the handlers of this module share.

use objects::{Key, Status};
use serde::de::DeserializeOwned;
use state::{Change, Origin, Precondition, State};
use tokio::time::Instant;

use crate::access::attributes::Attributes;
use crate::api::Api;
use crate::context::RequestContext;
use crate::errors;
use crate::http::body::Incoming;

const BODY_BYTES_MAX: usize = 512 << 10;

pub async fn decode<T: DeserializeOwned>(context: &RequestContext, body: Incoming) -> Result<T, Status> {
    let bytes = context.read_body(body, BODY_BYTES_MAX).await?;
    serde_json::from_slice(&bytes).map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

/// Requires the right to the request's method and path.
pub async fn authorize_path(context: &RequestContext) -> Result<(), Status> {
    context.authorize(&Attributes::path(&context.method.as_str().to_ascii_lowercase(), context.uri.path())).await
}

/// For settings that decide who can log in as whom: also requires the right to impersonate anyone.
pub async fn authorize_settings(context: &RequestContext) -> Result<(), Status> {
    authorize_path(context).await?;
    for resource in ["users", "groups"] {
        let target = rbac::Target::Resource { group: "", resource, subresource: "", namespace: "", name: "" };
        context.authorize(&Attributes::new("impersonate", target)).await?;
    }
    Ok(())
}

/// 424: the identity provider has failed. Unlike with 503, clients do not try every master.
pub fn provider_failed(message: String) -> Status {
    Status::new(424, "FailedDependency", message)
}

/// The newest state, if all masters enforce its records of access.
pub async fn latest(api: &Api) -> Result<State, Status> {
    let state = api.store.fresh(Instant::now() + store::DEADLINE).await.map_err(failed)?;
    if state.level() < state::level::ACCESS_RECORDS {
        let message = "this needs a finished upgrade, because masters of an earlier release would ignore it: upgrade \
                       all masters, and run `barque upgrade finish`";
        return Err(Status::new(409, "UpgradeNotFinished", message));
    }
    Ok(state)
}

pub async fn commit(
    api: &Api,
    user: &str,
    preconditions: Vec<Precondition>,
    changes: Vec<Change>,
) -> Result<(), Status> {
    let deadline = Instant::now() + store::DEADLINE;
    api.store.transact(Origin::Client(user.into()), preconditions, changes, deadline).await.map(drop).map_err(failed)
}

fn failed(error: store::Error) -> Status {
    match error {
        store::Error::Refused(_) => conflict("another request has changed the same credentials; try again"),
        error => errors::status(error, &Key::new("credentials", "", "")),
    }
}

pub fn conflict(message: impl Into<String>) -> Status {
    Status::new(409, "Conflict", message.into())
}
