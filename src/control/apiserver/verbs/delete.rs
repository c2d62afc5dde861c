//! DELETE of one object and of collections.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use objects::lifecycle::DeleteOptions;
use objects::{Kind, Status};
use serde_json::{Value, json};
use state::Stored;

use super::revision::{self, Consistency};
use super::selection::{Selection, Start};
use super::write_options;
use crate::context::RequestContext;
use crate::describe::{object, table};
use crate::http::body;
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::reply::{self, Response};
use registry::Deleted;
use registry::Target;

/// How many objects of a collection are deleted concurrently: enough to share log entries.
const CONCURRENT: usize = 32;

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
pub async fn collection(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = options(&context.headers, &context.query, bytes)?;
    let selection = Selection::parse(target, &context.query)?;
    let kind: &Kind = &target.kind;
    let state = revision::state(context, Consistency::Latest, &kind.resource()).await?;
    let (selected, _) = selection.shown(context, &state, Start::default(), usize::MAX).await?;
    let mut deletions: Vec<BoxFuture<'_, Result<(), Status>>> = Vec::with_capacity(selected.len());
    for stored in &selected {
        deletions.push(Box::pin(delete_selected(context, target, &options, stored)));
    }
    stream::iter(deletions).buffer_unordered(CONCURRENT).try_collect::<()>().await?;
    if let Some(converted) = converted_list(context, kind, &selected)? {
        return Ok(reply::value(200, &converted));
    }
    let head = format!(
        "{{\"kind\":\"{}\",\"apiVersion\":\"{}\",\"metadata\":{{\"resourceVersion\":\"{}\"}},\"items\":[",
        kind.list_kind,
        kind.api_version(),
        context.api.store.current().revision(),
    );
    let mut out = BytesMut::from(head.as_bytes());
    for (position, stored) in selected.iter().enumerate() {
        if position > 0 {
            out.put_u8(b',');
        }
        object::write_item(kind, stored, &mut out)?;
    }
    out.put_slice(b"]}");
    Ok(reply::json(200, out.freeze()))
}

/// The deleted objects as a table or as metadata, if the client asks for that.
fn converted_list(context: &RequestContext, kind: &Kind, deleted: &[Arc<Stored>]) -> Result<Option<Value>, Status> {
    let each = |convert: &dyn Fn(&Value) -> Value| -> Result<Vec<Value>, Status> {
        deleted.iter().map(|stored| stored.to_value().map(|value| convert(&value)).map_err(Status::internal)).collect()
    };
    let metadata = json!({"resourceVersion": context.api.store.current().revision().to_string()});
    Ok(match context.form {
        Form::Object => None,
        Form::Metadata(version) => {
            let items = each(&|value| object::partial(version, value))?;
            let api_version = format!("meta.k8s.io/{version}");
            Some(
                json!({"kind": "PartialObjectMetadataList", "apiVersion": api_version, "metadata": metadata, "items": items}),
            )
        }
        Form::Table(version) => {
            let include = table::Include::parse(&context.query)?;
            let rows = each(&|value| table::row(kind, value, include, version))?;
            Some(table::table(kind, version, metadata, rows, true))
        }
    })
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
