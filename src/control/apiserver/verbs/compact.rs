//! The events of a compact watch, each encoded once for all nodes: see [`network_model::view::compact`].

use std::sync::Arc;
use std::time::Duration;

use network_model::view::compact::{self, Kind, PARAMETER, VERSION};
use objects::Resource;
use serde_json::Value;
use state::{Event, EventKind, State};

use crate::http::query::Query;

/// What a compact watch sends for a change.
pub(super) enum Encoded {
    /// This JSON as the event's object.
    Object(Box<[u8]>),
    /// No event.
    Nothing,
    /// The plain event, which reports that the stored object cannot be read.
    Plain,
}

/// The kind of a watch that asks for compact events; `None` for other watches, resources and versions.
pub(super) fn requested(query: &Query, resource: &Resource) -> Option<Kind> {
    if query.get(PARAMETER) == Some(VERSION) { Kind::of(resource.as_str()) } else { None }
}

/// The compact form of a change. It is kept with the revision that the change has made, which no other change has.
pub(super) fn encoded(kind: Kind, event: &Event) -> Arc<Encoded> {
    event.current.summary(|_| match encode(kind, event) {
        Ok(Some(object)) => Encoded::Object(object.to_string().into_bytes().into()),
        Ok(None) => Encoded::Nothing,
        Err(_) => Encoded::Plain,
    })
}

/// The time between two batches of a watch in this cluster.
pub(super) fn batch_interval(state: &State) -> Duration {
    compact::batch_interval(state.count(&Resource::from("nodes")))
}

fn encode(kind: Kind, event: &Event) -> Result<Option<Value>, objects::Error> {
    let current = event.current.to_value()?;
    if event.kind == EventKind::Deleted {
        return Ok(Some(compact::encode_deletion(&current)));
    }
    let previous = event.previous.as_ref().map(|previous| previous.to_value()).transpose()?;
    Ok(compact::encode(kind, previous.as_ref(), &current))
}
