//! The events of a compact watch, each encoded once for all nodes: see [`network_model::view::compact`].

use std::sync::Arc;
use std::time::Duration;

use identity::node_labels::HOLLOW;
use network_model::view::compact::{self, Kind, PARAMETER, VERSION};
use objects::Resource;
use serde_json::Value;
use state::{Event, EventKind, State};
use tokio::time::{Instant, sleep_until};

use crate::http::query::Query;

/// The event of a change in a compact watch.
pub(super) enum Encoded {
    /// This JSON as the event's object.
    Object(Box<[u8]>),
    /// No event.
    Nothing,
    /// The plain event, which reports that the stored object cannot be read.
    Plain,
}

/// The times at which a compact watch sends its batches.
pub(super) struct Pace {
    interval: Duration,
    next_batch_at: Option<Instant>,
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

impl Pace {
    /// The pace for the nodes that agents see, so that they know its interval. Hollow nodes are not among them.
    pub fn new(state: &State) -> Self {
        let nodes = state.list(&Resource::from("nodes")).filter(|node| node.meta().label(HOLLOW).is_none());
        Self { interval: compact::batch_interval(nodes.count()), next_batch_at: None }
    }

    pub fn end_batch(&mut self) {
        self.next_batch_at = Some(Instant::now() + self.interval);
    }

    /// Waits until the next batch may be sent. Changes do not wake the watch meanwhile.
    pub async fn wait(&mut self) {
        if let Some(at) = self.next_batch_at.take() {
            sleep_until(at).await;
        }
    }
}

fn encode(kind: Kind, event: &Event) -> Result<Option<Value>, objects::Error> {
    let current = event.current.to_value()?;
    if event.kind == EventKind::Deleted {
        return Ok(Some(compact::encode_deletion(&current)));
    }
    let previous = event.previous.as_ref().map(|previous| previous.to_value()).transpose()?;
    Ok(compact::encode(kind, previous.as_ref(), &current))
}
