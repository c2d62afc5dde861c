//! The parsers of untrusted bytes in this crate, for fuzz tests.

use http::{HeaderMap, Method, Uri};
use objects::lifecycle::DeleteOptions;
use objects::{Status, kind, yaml};
use serde_json::Value;

use crate::http::query::Query;
use crate::outbound::aggregation::request_info::RequestInfo;
use crate::route::{self, Route, split_proxied};
use crate::verbs::selection::Selection;
use crate::verbs::{delete, list, revision};

/// The source addresses in the headers of a request.
pub use crate::access::audit::addresses;
/// The bearer token in the headers of a request.
pub use crate::access::bearer::Bearer;
/// The `Impersonate-…` headers.
pub use crate::access::impersonation::take as impersonated;
/// The `Accept` header of discovery.
pub use crate::describe::discovery::answer as discovery;
/// The `Accept` header of OpenAPI v2.
pub use crate::describe::openapi::accepted as openapi;
/// The encoding of a body.
pub use crate::http::body::encoding;
/// The body of a subresource or review.
pub use crate::http::body::of_kind;
/// The `Accept` header of a request for objects.
pub use crate::http::negotiate::{Form, form};
/// The error response of an agent.
pub use crate::outbound::agent::parse_error as refused;
/// The discovery of an aggregated API server.
pub use crate::outbound::aggregation::discovery::Discovered;
/// The headers that are forwarded to other servers.
pub use crate::proxy::forward::forwarded_headers as passed;
/// The redirects and pages of proxied servers.
pub use crate::proxy::links::Links;
/// The protocol of an upgrade request.
pub use crate::proxy::upgrade::requested_protocol as becomes;

/// The responses of admission webhooks.
pub use admission::webhooks;
pub use registry::custom_resources::crd_cel::CEL;

/// Parses a YAML body.
///
/// # Errors
/// 400 for invalid YAML, and for more than a body may hold.
pub fn yaml(bytes: &[u8]) -> Result<Value, Status> {
    yaml::parse(bytes).map(|(value, _)| value)
}

/// Parses path and query of a request, as far as that needs no store.
///
/// # Errors
/// The Status that the request would get.
pub fn request(uri: &str) -> Result<(), Status> {
    let uri: Uri = uri.parse().map_err(|error| Status::bad_request(format!("{error}")))?;
    let query = Query::parse(uri.query())?;
    for read in [query.flag("watch").map(drop), query.number("limit").map(drop), query.duration("timeout").map(drop)] {
        read?;
    }
    // As for an aggregated API server, whose kinds are not known; most paths are none of its.
    let _ = RequestInfo::read(&Method::GET, uri.path(), &query);
    // Parsed in any case: many queries with a token fail for another reason first.
    let page = query.get("continue").map_or(Ok(()), list::check_token);
    revision::of_list(&query)?;
    page?;
    let find = |group: &str, version: &str, plural: &str| kind::by_plural(group, version, plural).cloned();
    if let Route::Resource(target) = route::parse(split_proxied(uri.path()).0, &find)? {
        Selection::parse(&target, &query)?;
    }
    Ok(())
}

/// Parses the options of a deletion in headers, query and body.
///
/// # Errors
/// The Status that the request would get.
pub fn deletion(headers: &HeaderMap, query: &str, bytes: &[u8]) -> Result<DeleteOptions, Status> {
    delete::options(headers, &Query::parse(Some(query))?, bytes)
}
