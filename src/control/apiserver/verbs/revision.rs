//! The consistency of reads: `resourceVersion` and `resourceVersionMatch`, and the state that fits them.

use objects::{Resource, Status};
use state::{Revision, State};
use tokio::time::Instant;

use crate::access::pacer::Pacer;
use crate::context::RequestContext;
use crate::errors::{self, invalid_option};
use crate::http::query::Query;
use registry::parse_revision;

/// Most changes that are undone on a worker thread.
const UNDONE_IN_PLACE_MAX: u64 = 256;

/// The consistency that a read asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// All writes that were acknowledged before the request.
    Latest,
    /// The current state of this master, which may be old.
    Any,
    /// This revision or a later one.
    NotOlderThan(u64),
    /// Exactly this revision.
    Exact(u64),
}

/// The consistency of a GET.
///
/// # Errors
/// 400 when the version is no number.
pub fn of_get(query: &Query) -> Result<Consistency, Status> {
    Ok(match query.get("resourceVersion").map(parse_revision).transpose()? {
        None => Consistency::Latest,
        Some(0) => Consistency::Any,
        Some(revision) => Consistency::NotOlderThan(revision),
    })
}

/// The consistency of a LIST, by upstream's table of combinations.
///
/// # Errors
/// 422 for invalid combinations, 400 for a version that is no number.
pub fn of_list(query: &Query) -> Result<Consistency, Status> {
    let forbidden = |field: &str, why: &str| {
        Err(invalid_option("ListOptions", field, "FieldValueForbidden", format!("Forbidden: {why}")))
    };
    if query.flag("sendInitialEvents")?.is_some() {
        return forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list");
    }
    let revision = query.get("resourceVersion").map(parse_revision).transpose()?;
    let continues = query.get("continue").is_some();
    match query.get("resourceVersionMatch") {
        None if continues && revision.is_some_and(|revision| revision > 0) => {
            Err(Status::bad_request("specifying resource version is not allowed when using continue"))
        }
        None => Ok(match revision {
            None => Consistency::Latest,
            Some(0) => Consistency::Any,
            // Upstream's older rule, from before `resourceVersionMatch`.
            Some(revision) if query.number("limit")?.is_some_and(|limit| limit > 0) => Consistency::Exact(revision),
            Some(revision) => Consistency::NotOlderThan(revision),
        }),
        Some(_) if continues => {
            forbidden("resourceVersionMatch", "resourceVersionMatch is forbidden when continue is provided")
        }
        Some(wanted @ ("Exact" | "NotOlderThan")) => match (wanted, revision) {
            (_, None) => forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden unless resourceVersion is provided",
            ),
            ("Exact", Some(0)) => forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch \"Exact\" is forbidden for resourceVersion \"0\"",
            ),
            ("Exact", Some(revision)) => Ok(Consistency::Exact(revision)),
            (_, Some(0)) => Ok(Consistency::Any),
            (_, Some(revision)) => Ok(Consistency::NotOlderThan(revision)),
        },
        Some(other) => Err(unsupported_match(other, "\"Exact\", \"NotOlderThan\"")),
    }
}

/// 422 for an unknown `resourceVersionMatch`.
pub fn unsupported_match(given: &str, supported: &str) -> Status {
    let message = format!("Unsupported value: {given:?}: supported values: {supported}");
    invalid_option("ListOptions", "resourceVersionMatch", "FieldValueNotSupported", message)
}

/// The state for a read. For an exact revision it may be a later one: see [`rewind`].
///
/// # Errors
/// 503 without a quorum, 504 for a revision that this master does not reach in time.
pub async fn state(context: &RequestContext, wanted: Consistency, resource: &Resource) -> Result<State, Status> {
    let store = &context.api.store;
    let soon = context.deadline.min(Instant::now() + context.api.options.future_wait);
    let outcome = match wanted {
        Consistency::Any => {
            let stale = context.api.cluster.staleness();
            context.warn(stale.map(|reason| format!("this response may be out of date: there is {reason}")));
            Ok(store.current())
        }
        Consistency::Latest => context.latest().await,
        Consistency::NotOlderThan(revision) | Consistency::Exact(revision) => {
            store.not_older_than(Revision(revision), soon).await
        }
    };
    outcome.map_err(|error| errors::read(error, resource))
}

/// The state of a resource at exactly `revision`, from a `state` that is not older.
///
/// # Errors
/// 410 when the revision is compacted.
pub async fn rewind(
    context: &RequestContext,
    pacer: &Pacer,
    state: State,
    resource: Resource,
    revision: Revision,
) -> Result<State, Status> {
    let expired = || Status::expired("The resourceVersion for the provided list is too old.");
    if revision < state.history_start(&resource) {
        return Err(expired());
    }
    if let Some(kept) = context.api.paged_states.get(&resource, revision) {
        return Ok(kept);
    }
    let is_recent = state.revision().0.saturating_sub(revision.0) <= UNDONE_IN_PLACE_MAX;
    let undo = move || state.at(&resource, revision);
    let then = if is_recent { undo() } else { pacer.spawn_blocking(undo).await? };
    then.ok_or_else(expired)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_resource_version_and_match_parameters_select_consistency_like_upstream() {
        // Without a limit, and with one.
        let rows = [
            ("", "", [Ok(Consistency::Latest), Ok(Consistency::Latest)]),
            ("", "0", [Ok(Consistency::Any), Ok(Consistency::Any)]),
            ("", "7", [Ok(Consistency::NotOlderThan(7)), Ok(Consistency::Exact(7))]),
            ("Exact", "", [Err(422), Err(422)]),
            ("Exact", "0", [Err(422), Err(422)]),
            ("Exact", "7", [Ok(Consistency::Exact(7)), Ok(Consistency::Exact(7))]),
            ("NotOlderThan", "", [Err(422), Err(422)]),
            ("NotOlderThan", "0", [Ok(Consistency::Any), Ok(Consistency::Any)]),
            ("NotOlderThan", "7", [Ok(Consistency::NotOlderThan(7)), Ok(Consistency::NotOlderThan(7))]),
            ("Newest", "7", [Err(422), Err(422)]),
            ("", "x", [Err(400), Err(400)]),
            ("", "-1", [Err(400), Err(400)]),
        ];
        let read = |query: &str| of_list(&Query::parse(Some(query)).unwrap()).map_err(|status| status.code);
        for (matching, revision, wanted) in rows {
            let query = format!("resourceVersion={revision}&resourceVersionMatch={matching}");
            assert_eq!([read(&query), read(&format!("{query}&limit=5"))], wanted, "{query}");
            // A page that goes on has its revision in the token.
            let alone = matching.is_empty() && matches!(revision, "" | "0");
            assert_eq!(read(&format!("{query}&continue=x")).is_ok(), alone, "{query}");
        }
        assert_eq!((read("sendInitialEvents=true"), read("limit=x&resourceVersion=1")), (Err(422), Err(400)));
    }
}
