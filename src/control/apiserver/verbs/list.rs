//! LIST: selected objects at one revision, in pages.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use objects::{Key, Status};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use state::Revision;

use super::page::Page;
use super::revision::{self, Consistency};
use super::selection::{Rest, Selection, Start};
use super::snapshot::{Purpose, Scope, Snapshot};
use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::describe::table::Include;
use crate::http::reply::{self, Response};
use registry::Target;

/// The `continue` token: where the next page starts. Opaque to clients, valid on every master.
#[derive(Debug, Serialize, Deserialize, PartialEq, Eq)]
struct Token {
    v: String,
    /// Revision of the list; -1 continues at the current one.
    rv: i64,
    namespace: String,
    name: String,
    /// How many objects remain, so that only the first page counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remaining: Option<usize>,
}

const TOKEN_VERSION: &str = "meta.k8s.io/v1";

impl Token {
    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(json!(self).to_string())
    }

    fn decode(text: &str) -> Result<Self, Status> {
        let bad = || Status::bad_request("continue key is not valid: start a new list without it");
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| bad())?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|_| bad())?;
        if token.v == TOKEN_VERSION && token.rv != 0 { Ok(token) } else { Err(bad()) }
    }
}

/// Checks a `continue` token.
///
/// # Errors
/// 400 for one that no list has returned.
pub fn check_token(text: &str) -> Result<(), Status> {
    Token::decode(text).map(drop)
}

/// Answers with a page of the collection.
///
/// # Errors
/// 400 for invalid selectors, limits and tokens; and as [`revision::state`] and [`Snapshot::take`].
pub async fn list(context: &RequestContext, target: &Target, permit: Permit) -> Result<Response, Status> {
    let selection = Selection::parse(target, &context.query)?;
    let limit = context.query.number("limit")?.unwrap_or(0);
    let limit = usize::try_from(limit).map_err(|_| Status::bad_request("limit must not be negative"))?;
    let include = Include::parse(&context.query)?;
    let mut wanted = revision::of_list(&context.query)?;
    let mut start = Start::default();
    if let Some(text) = context.query.get("continue") {
        let token = Token::decode(text)?;
        if !target.namespace.is_empty() && token.namespace != target.namespace {
            return Err(Status::bad_request("continue key is not valid: it belongs to another namespace"));
        }
        let from = Some(Key::new(target.kind.resource(), &token.namespace, &token.name));
        start = Start { from, remaining: token.remaining };
        wanted = u64::try_from(token.rv).map_or(Consistency::Latest, Consistency::Exact);
    }
    let state = revision::state(context, wanted, &target.kind.resource()).await?;
    let exact = match wanted {
        Consistency::Exact(revision) => Some(Revision(revision)),
        _ => None,
    };
    let limit = if limit == 0 { usize::MAX } else { limit };
    let scope = Scope { purpose: Purpose::List, selection, start, limit, exact };
    let mut snapshot = match Snapshot::take(context, &permit.pacer, state, &scope).await {
        Err(status) if status.code == 410 => return Ok(expired(status, scope.start.from)),
        other => other?,
    };
    let metadata = metadata(snapshot.revision, snapshot.rest.take());
    let page = Page { kind: Arc::clone(&target.kind), form: context.form, include };
    page.answer(&metadata, snapshot, context.deadline, permit).await
}

/// 410. A later page brings a token with which the list can be continued at the current revision.
fn expired(mut status: Status, from: Option<Key>) -> Response {
    let Some(from) = from else { return reply::status(&status) };
    let token = Token {
        v: TOKEN_VERSION.into(),
        rv: -1,
        namespace: from.namespace.to_string(),
        name: from.name.to_string(),
        remaining: None,
    };
    status.message = "The provided continue parameter is too old to display a consistent list result. You can start a \
                      new list without the continue parameter, or use the continue token in this response to retrieve \
                      the remainder of the results. Continuing with the provided token results in an inconsistent list \
                      - objects that were created, modified, or deleted between the time the first chunk was returned \
                      and now may show up in the list."
        .into();
    let mut body = status.to_value();
    body["metadata"] = json!({"continue": token.encode()});
    reply::value(status.code, &body)
}

/// The metadata of a page: its revision, and the token for the next one.
fn metadata(revision: Revision, rest: Option<Rest>) -> Value {
    let mut metadata = json!({"resourceVersion": revision.to_string()});
    let Some((next, remaining)) = rest else { return metadata };
    if let Ok(rv) = i64::try_from(revision.0) {
        let (namespace, name) = (next.namespace.to_string(), next.name.to_string());
        metadata["continue"] = json!(Token { v: TOKEN_VERSION.into(), rv, namespace, name, remaining }.encode());
    }
    if let Some(remaining) = remaining {
        metadata["remainingItemCount"] = json!(remaining);
    }
    metadata
}
