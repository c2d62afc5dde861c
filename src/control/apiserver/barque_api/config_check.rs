//! Tells an agent which of its cached ConfigMaps and Secrets are unchanged, so that it need not read each of them again.
//!
//! An object that the node may not get counts as changed, so the answer reveals nothing about it.

use objects::config_check::{self, CachedObject, PATH, Request};
use objects::{Key, Status};
use serde_json::json;
use state::State;

use crate::access::attributes::{Attributes, Decision};
use crate::context::RequestContext;
use crate::errors;
use crate::http::body;
use crate::http::reply::{self, Response};

/// Largest request: an agent caches 512 objects, and names each with at most 500 bytes.
const REQUEST_BYTES_MAX: usize = 256 * 1024;

fn is_readable(object: &CachedObject, context: &RequestContext) -> bool {
    let target = rbac::Target::Resource {
        group: "",
        resource: object.resource.plural(),
        subresource: "",
        namespace: &object.namespace,
        name: &object.name,
    };
    let decision = context.api.authorizer.decide_now(&context.caller, &Attributes::new("get", target));
    matches!(decision, Decision::Allow(_))
}

fn is_unchanged(object: &CachedObject, state: &State) -> bool {
    let key = Key::new(object.resource.plural(), &object.namespace, &object.name);
    let Some(stored) = state.get(&key) else { return false };
    *stored.meta().uid == *object.uid && object.resource_version.parse() == Ok(stored.revision.0)
}

/// Answers for each object of the request, in order, whether it is unchanged. The read is linearizable, as a get is.
///
/// # Errors
/// 400 for a malformed request, 403 for callers other than nodes, 413 for a large request, 503 without a quorum.
pub async fn answer(context: &RequestContext, body: body::Incoming) -> Result<Response, Status> {
    if context.caller.node().is_none() {
        let user = &context.caller.user;
        return Err(Status::new(403, "Forbidden", format!("forbidden: User {user:?} cannot post path {PATH:?}")));
    }
    let bytes = body::read(body, REQUEST_BYTES_MAX).await?;
    let request: Request = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("invalid list of cached ConfigMaps and Secrets: {error}")))?;
    let state = context.latest().await.map_err(|error| errors::read(error, &"configmaps".into()))?;
    let is_confirmed = |object: &CachedObject| is_unchanged(object, &state) && is_readable(object, context);
    let unchanged = request.objects.iter().map(is_confirmed).collect();
    Ok(reply::value(200, &json!(config_check::Response { unchanged })))
}
