//! Tells an agent which of its cached ConfigMaps and Secrets are unchanged, so that it need not read each of them again.
//!
//! An object that the node may not get counts as changed, so the answer reveals nothing about it.

use objects::{Key, Status};
use serde::Deserialize;
use serde_json::json;
use state::State;

use crate::access::attributes::{Attributes, Decision};
use crate::context::RequestContext;
use crate::errors;
use crate::http::body;
use crate::http::reply::{self, Response};

/// The path of the check.
pub const PATH: &str = "/barque/v1/config-check";
/// Largest request: an agent caches 512 objects, and names each with at most 500 bytes.
const REQUEST_BYTES_MAX: usize = 256 * 1024;

#[derive(Deserialize)]
struct Request {
    objects: Vec<CachedObject>,
}

/// The version of an object that an agent has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CachedObject {
    resource: ConfigResource,
    namespace: String,
    name: String,
    uid: String,
    resource_version: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ConfigResource {
    ConfigMaps,
    Secrets,
}

impl CachedObject {
    fn resource(&self) -> &'static str {
        match self.resource {
            ConfigResource::ConfigMaps => "configmaps",
            ConfigResource::Secrets => "secrets",
        }
    }

    fn is_readable(&self, context: &RequestContext) -> bool {
        let target = rbac::Target::Resource {
            group: "",
            resource: self.resource(),
            subresource: "",
            namespace: &self.namespace,
            name: &self.name,
        };
        let decision = context.api.authorizer.decide_now(&context.caller, &Attributes::new("get", target));
        matches!(decision, Decision::Allow(_))
    }

    fn is_unchanged(&self, state: &State) -> bool {
        let Some(stored) = state.get(&Key::new(self.resource(), &self.namespace, &self.name)) else { return false };
        *stored.meta().uid == *self.uid && self.resource_version.parse() == Ok(stored.revision.0)
    }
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
    let is_confirmed = |object: &CachedObject| object.is_unchanged(&state) && object.is_readable(context);
    let unchanged: Vec<bool> = request.objects.iter().map(is_confirmed).collect();
    Ok(reply::value(200, &json!({"unchanged": unchanged})))
}
