//! DELETE of one object and of collections.

use std::sync::Arc;

use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use http::HeaderMap;
use objects::Status;
use objects::lifecycle::DeleteOptions;
use serde_json::json;
use state::Stored;

use super::page::Page;
use super::revision::{self, Consistency};
use super::selection::Selection;
use super::snapshot::{Purpose, Scope, Snapshot};
use super::write_options;
use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::describe::table::Include;
use crate::http::body;
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::reply::{self, Response};
use registry::Deleted;
use registry::Target;

/// How many objects of a collection are deleted concurrently: enough to share log entries.
const CONCURRENT: usize = 32;
/// The size of the objects being deleted at which no further deletion begins. Each deletion decodes its object.
const CONCURRENT_BYTES: usize = 1 << 20;

/// Answers a DELETE of one object.
///
/// # Errors
/// 404 when there is none, 409 when preconditions do not hold, 400 and 422 for options that make no sense, 403 for what
/// may not be deleted.
pub async fn delete(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = options(&context.headers, &context.query, bytes)?;
    match registry::delete(context, target, &options).await? {
        Deleted::Gone(stored) if !target.kind.returns_deleted() => {
            Ok(reply::success(200, &target.kind, &stored.key.name, &stored.meta().uid))
        }
        Deleted::Gone(stored) | Deleted::Terminating(stored) => context.reply(&target.kind, 200, &stored),
    }
}

/// Answers a DELETE of a collection with the list of the deleted objects.
///
/// # Errors
/// As [`delete`]; objects that others delete meanwhile are no error.
pub async fn collection(
    context: &RequestContext,
    target: &Target,
    bytes: &[u8],
    permit: Permit,
) -> Result<Response, Status> {
    let options = options(&context.headers, &context.query, bytes)?;
    let scope = Scope::all(Purpose::Deletion, Selection::parse(target, &context.query)?);
    let include = match context.form {
        Form::Table(_) => Include::parse(&context.query)?,
        Form::Object | Form::Metadata(_) => Include::Metadata,
    };
    let state = revision::state(context, Consistency::Latest, &target.kind.resource()).await?;
    let snapshot = Snapshot::take(context, &permit.pacer, state, &scope).await?;
    let selected = snapshot.objects().collect::<Result<_, _>>()?;
    delete_all(context, target, &options, selected).await?;
    let metadata = json!({"resourceVersion": context.api.store.shared().revision().to_string()});
    let page = Page { kind: Arc::clone(&target.kind), form: context.form, include };
    page.answer(&metadata, snapshot, context.deadline, permit).await
}

/// Deletes the selected objects, several at a time.
async fn delete_all(
    context: &RequestContext,
    target: &Target,
    options: &DeleteOptions,
    selected: Vec<Arc<Stored>>,
) -> Result<(), Status> {
    let mut running = FuturesUnordered::new();
    let mut running_bytes = 0;
    for stored in selected {
        let bytes = stored.object.size();
        running_bytes += bytes;
        running.push(async move { delete_selected(context, target, options, &stored).await.map(|()| bytes) });
        while (running.len() >= CONCURRENT || running_bytes >= CONCURRENT_BYTES)
            && let Some(finished_bytes) = running.try_next().await?
        {
            running_bytes -= finished_bytes;
        }
    }
    while running.try_next().await?.is_some() {}
    Ok(())
}

/// Deletes a selected object. That it was deleted or replaced meanwhile is no error.
async fn delete_selected(
    context: &RequestContext,
    target: &Target,
    options: &DeleteOptions,
    stored: &Stored,
) -> Result<(), Status> {
    let (name, namespace) = (stored.key.name.to_string(), stored.key.namespace.to_string());
    let one = Target { name: Some(name), namespace, ..target.clone() };
    let mut options = options.clone();
    options.preconditions.uid.get_or_insert_with(|| stored.meta().uid.to_string());
    let outcome = registry::delete(context, &one, &options).await.map(drop);
    // A webhook may refuse with these codes too, so they count only if the object is gone.
    let state = context.api.store.current();
    let is_there = state.get(&stored.key).is_some_and(|now| now.meta().uid == stored.meta().uid);
    match outcome {
        Err(status) if matches!(status.code, 404 | 409) && !is_there => Ok(()),
        outcome => outcome,
    }
}

/// The options in the body, completed from the query.
///
/// # Errors
/// 400, 415 and 422 as [`body::value`] and [`DeleteOptions::from_value`].
pub fn options(headers: &HeaderMap, query: &Query, bytes: &[u8]) -> Result<DeleteOptions, Status> {
    let mut options = DeleteOptions::from_value(&body::value(headers, bytes)?)?;
    let in_query = DeleteOptions::from_query(query.pairs())?;
    options.grace = options.grace.or(in_query.grace);
    if options.propagation.is_none() && options.orphan_dependents.is_none() {
        (options.propagation, options.orphan_dependents) = (in_query.propagation, in_query.orphan_dependents);
    }
    options.dry_run |= in_query.dry_run || write_options::dry_run(query, "DeleteOptions")?;
    Ok(options)
}
