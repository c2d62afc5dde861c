//! WATCH: changes as a stream of JSON lines. A watch queues no events: it reads them from the history.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::{self, Stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use network_model::view::compact::Kind as CompactKind;
use objects::{Kind, Resource, Status};
use serde_json::{Value, json};
use state::{Event, EventKind, Revision, State, Stored};
use store::{Filter, Property, Store};
use tokio::time::{Instant, Sleep, sleep_until};

use super::compact::{self, Encoded, Pace};
use super::revision::{self, Consistency};
use super::selection::Selection;
use super::snapshot::{CHUNK_BYTES, Purpose, Scope, Snapshot};
use crate::access::limiter::Permit;
use crate::access::revocation::Ending;
use crate::api::Api;
use crate::context::RequestContext;
use crate::describe::object::partial;
use crate::describe::table::{self, Include};
use crate::errors::{self, invalid_option};
use crate::http::metered;
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::reply::{self, Response};
use crate::memory::{Account, Reservation};
use crate::metrics::Counted;
use registry::Target;
use registry::custom_resources::{conversion, crd};

/// Size at which a batch of changes is full; the change that reaches it is the last.
const BATCH_BYTES: usize = 256 * 1024;

/// Room for what a line has beside the stored object: its type and the resource version.
const LINE_OVERHEAD_BYTES: usize = 96;

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Start {
    consistency: Consistency,
    /// Whether the existing objects are sent first.
    initial: bool,
    /// Whether a bookmark marks their end.
    end_bookmark: bool,
}

/// Answers with the stream.
///
/// # Errors
/// 400 and 422 for invalid parameters, 429, 503 and 504 as for any read. A compacted revision is an event of the stream,
/// as in upstream.
pub async fn watch(context: &RequestContext, target: &Target, longrunning: Permit) -> Result<Response, Status> {
    let selection = Selection::parse(target, &context.query)?;
    let include = Include::parse(&context.query)?;
    let bookmarks = context.query.flag("allowWatchBookmarks")?.unwrap_or(false);
    let start = start(&context.query, bookmarks)?;
    let options = &context.api.options;
    let life = match context.query.number("timeoutSeconds")?.and_then(|seconds| u64::try_from(seconds).ok()) {
        Some(seconds) if seconds > 0 => Duration::from_secs(seconds),
        _ => base::random::jitter(options.watch_min..options.watch_min * 2),
    };
    let resource = target.kind.resource();
    let state = begin(context, start.consistency, &resource).await?;
    let definition = definition_watch(&context.api.store, &target.kind, state.revision());
    let mut from = match start.consistency {
        Consistency::NotOlderThan(revision) => Revision(revision),
        _ => state.revision(),
    };
    let mut initial = None;
    if start.initial {
        let scope = Scope::all(Purpose::Watch, selection.clone());
        let mut snapshot = Snapshot::take(context, &longrunning.pacer, state, &scope).await?;
        snapshot.begin_response();
        from = snapshot.revision;
        initial = Some(Box::new(snapshot));
    }
    let now = Instant::now();
    // Centuries do not fit into an Instant.
    let until = now.checked_add(life).unwrap_or(now + Duration::from_secs(86_400 * 365));
    let compact = if context.form == Form::Object { compact::requested(&context.query, &resource) } else { None };
    let feed = Feed {
        api: Arc::clone(&context.api),
        kind: Arc::clone(&target.kind),
        form: context.form,
        include,
        compact,
        pace: compact.map(|_| Box::new(Pace::new(&context.api.store.shared()))),
        definition,
        watch: context.api.store.watch_filtered(resource, selection.filter(), from),
        selection,
        initial,
        memory: context.memory.clone(),
        reserved: None,
        end_bookmark: start.end_bookmark,
        bookmarks,
        timer: Box::pin(sleep_until(until.min(now + options.bookmark_every))),
        check_every: options.bookmark_every,
        until,
        // A scope of its own: waiting takes the scope's locks at every event.
        stopping: context.api.stopping.child().stopping(),
        columns_sent: false,
        over: false,
        _counted: context.api.metrics.longrunning(),
        permit: longrunning,
    };
    let mut response = reply::of(200, "application/json", Bytes::new());
    *response.body_mut() = StreamBody::new(frames(feed)).boxed_unsync();
    response.extensions_mut().insert(Ending::ErrorEvent);
    Ok(metered::already_reserved(response))
}

/// The state that a watch begins with. A resumed watch needs none; the read makes sure that this master has a quorum,
/// and that the watch does not wait for changes that it never gets.
async fn begin(context: &RequestContext, consistency: Consistency, resource: &Resource) -> Result<State, Status> {
    let Consistency::NotOlderThan(asked) = consistency else {
        return revision::state(context, consistency, resource).await;
    };
    let state = revision::state(context, Consistency::Latest, resource).await?;
    if state.revision().0 < asked { Err(errors::too_large(asked, state.revision().0)) } else { Ok(state) }
}

/// The frames that a client receives. This stream is the memory of an idle watch.
fn frames(feed: Feed) -> impl Stream<Item = std::io::Result<Frame<Bytes>>> {
    stream::unfold(feed, |mut feed| async move {
        let pacer = Arc::clone(&feed.permit.pacer);
        let bytes = pacer.run_stream(pin!(feed.next())).await?;
        Some((Ok(Frame::data(bytes)), feed))
    })
}

fn start(query: &Query, bookmarks: bool) -> Result<Start, Status> {
    let forbidden = |field: &str, why: &str| {
        Err(invalid_option("ListOptions", field, "FieldValueForbidden", format!("Forbidden: {why}")))
    };
    let consistency = revision::of_get(query)?;
    let matching = query.get("resourceVersionMatch");
    match (query.flag("sendInitialEvents")?, matching) {
        (None, Some(_)) => forbidden(
            "resourceVersionMatch",
            "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        ),
        // As upstream: a watch without a version starts with the existing objects.
        (None, None) => Ok(Start {
            consistency,
            initial: !matches!(consistency, Consistency::NotOlderThan(_)),
            end_bookmark: false,
        }),
        (Some(_), None) => {
            forbidden("resourceVersionMatch", "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan")
        }
        (Some(_), Some(other)) if other != "NotOlderThan" => {
            Err(revision::unsupported_match(other, "\"NotOlderThan\""))
        }
        (Some(initial), Some(_)) => Ok(Start { consistency, initial, end_bookmark: initial && bookmarks }),
    }
}

struct Feed {
    api: Arc<Api>,
    kind: Arc<Kind>,
    selection: Selection,
    form: Form,
    include: Include,
    /// The kind, if the client is an agent that asks for compact events.
    compact: Option<CompactKind>,
    /// Only a compact watch has one.
    pace: Option<Box<Pace>>,
    watch: store::Watch,
    /// The watch on the definition of a custom resource.
    definition: Option<store::Watch>,
    /// The existing objects that are still to be sent.
    initial: Option<Box<Snapshot>>,
    memory: Account,
    /// The memory for the batch that is being rendered.
    reserved: Option<Reservation>,
    end_bookmark: bool,
    bookmarks: bool,
    /// Expires at the next check that this master still has a quorum, or at `until`. It is kept between events, because
    /// starting and dropping a timer take a lock of the whole runtime.
    timer: Pin<Box<Sleep>>,
    check_every: Duration,
    until: Instant,
    stopping: Stopping,
    columns_sent: bool,
    over: bool,
    _counted: Counted,
    permit: Permit,
}

/// The next thing to do for a feed.
enum Wake {
    Events(Result<Vec<Arc<Event>>, store::Error>),
    Check,
    End,
    Drain,
    /// The definition of the kind was changed or deleted.
    Redefined,
}

/// A watch on the definition of a custom resource; `None` for built-in kinds.
fn definition_watch(store: &Store, kind: &Kind, from: Revision) -> Option<store::Watch> {
    let (name, _) = kind.custom.as_ref()?.definition();
    let filter = Filter { property: Property::Name(name.to_string()), ..Filter::default() };
    Some(store.watch_filtered(crd::resource(), filter, from))
}

/// Waits until the spec of the definition is changed, or the definition is deleted; for ever for built-in kinds.
async fn redefined(definition: &mut Option<store::Watch>) {
    let Some(watch) = definition else { return std::future::pending().await };
    // A compacted position ends the watch too, and the client starts a new one.
    while let Ok(events) = watch.next().await {
        let generation = |stored: &Stored| stored.meta().generation;
        let other = |event: &Event| {
            event.kind == EventKind::Deleted
                || event.previous.as_ref().is_none_or(|old| generation(old) != generation(&event.current))
        };
        if events.iter().any(|event| other(event)) {
            return;
        }
    }
}

impl Feed {
    /// The next lines; `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if self.over {
            return None;
        }
        let mut out = BytesMut::new();
        while let Some(mut snapshot) = self.initial.take() {
            self.write_initial(&mut out, &mut snapshot).await;
            let chunk = snapshot.attach(std::mem::take(&mut out).freeze());
            if !snapshot.is_empty() && !self.over {
                self.initial = Some(snapshot);
            }
            if !chunk.is_empty() {
                return Some(chunk);
            }
            tokio::task::yield_now().await;
        }
        while out.is_empty() && !self.over {
            // A batch may have had no selected change.
            self.reserved = None;
            if let Some(pace) = &mut self.pace {
                Box::pin(pace.wait()).await;
            }
            match self.wake().await {
                Wake::Events(events) => {
                    self.write_events(&mut out, events).await;
                    // A watch that is behind sends the rest at once.
                    if let Some(pace) = &mut self.pace
                        && !self.watch.is_behind()
                    {
                        pace.end_batch();
                    }
                }
                Wake::Check => {
                    if let Some(pace) = &mut self.pace {
                        **pace = Pace::new(&self.api.store.shared());
                    }
                    self.check_quorum(&mut out).await;
                    self.timer.as_mut().reset(self.until.min(Instant::now() + self.check_every));
                }
                Wake::End => {
                    if self.bookmarks {
                        self.catch_up(&mut out).await;
                    }
                    self.over = true;
                }
                Wake::Drain | Wake::Redefined => self.over = true,
            }
        }
        let mut reserved = self.reserved.take().unwrap_or_else(|| self.memory.charge(0));
        reserved.resize(out.len());
        (!out.is_empty()).then(|| reserved.attach(out.freeze()))
    }

    async fn wake(&mut self) -> Wake {
        let due = if self.until <= self.timer.deadline() { Wake::End } else { Wake::Check };
        tokio::select! {
            biased;
            () = self.stopping.stopped() => Wake::Drain,
            () = self.timer.as_mut() => due,
            events = self.watch.next() => Wake::Events(events),
            () = redefined(&mut self.definition) => Wake::Redefined,
        }
    }

    /// Ends the watch on a master without a quorum, so that its client resumes it at another one. Else sends a
    /// bookmark, if the client allows them.
    async fn check_quorum(&mut self, out: &mut BytesMut) {
        match self.stopping.unless(Box::pin(self.api.has_quorum())).await {
            Some(true) if self.bookmarks => self.catch_up(out).await,
            Some(true) => {}
            Some(false) | None => self.over = true,
        }
    }

    /// Sends pending events, then a bookmark.
    async fn catch_up(&mut self, out: &mut BytesMut) {
        let events = self.watch.ready();
        self.write_events(out, events).await;
        if !self.over {
            self.write_bookmark(out, self.watch.position(), false);
        }
    }

    /// Writes the next chunk of the existing objects.
    async fn write_initial(&mut self, out: &mut BytesMut, snapshot: &mut Snapshot) {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES {
            match snapshot.pop() {
                Ok(Some(stored)) => {
                    bytes += line_bytes(&stored);
                    chunk.push(stored);
                }
                Ok(None) => break,
                Err(status) => return self.fail(out, &status),
            }
        }
        if conversion::is_needed(&self.kind) {
            let Some(shown) = self.converted(out, chunk).await else { return };
            chunk = shown;
            chunk.retain(|stored| self.selection.matches(stored));
        }
        for stored in &chunk {
            self.write_stored(out, "ADDED", stored);
        }
        if snapshot.is_empty() && self.end_bookmark && !self.over {
            self.write_bookmark(out, snapshot.revision, true);
        }
    }

    /// Ends the watch with an error.
    fn fail(&mut self, out: &mut BytesMut, status: &Status) {
        put_line(out, "ERROR", status.to_value().to_string().as_bytes());
        self.over = true;
    }

    /// Cuts events down to one batch, and returns its size. The others stay unread.
    fn limit_batch(&mut self, events: &mut Vec<Arc<Event>>) -> usize {
        let mut bytes = 0;
        for (count, event) in events.iter().enumerate() {
            if bytes >= BATCH_BYTES {
                self.watch.put_back(event);
                events.truncate(count);
                break;
            }
            bytes += self.event_bytes(event);
        }
        bytes
    }

    /// Enough space for the line of a change.
    fn event_bytes(&self, event: &Event) -> usize {
        match self.compact_form(event).as_deref() {
            Some(Encoded::Object(object)) => object.len() + LINE_OVERHEAD_BYTES,
            Some(Encoded::Nothing) => 0,
            Some(Encoded::Plain) | None => {
                line_bytes(&event.current).max(event.previous.as_deref().map_or(0, line_bytes))
            }
        }
    }

    /// The compact form of a change, if this watch uses it. An object that enters or leaves the selection has a plain
    /// event, because the compact form is the same for all selections.
    fn compact_form(&self, event: &Event) -> Option<Arc<Encoded>> {
        let kind = self.compact?;
        let line = Line::of(&self.selection, event.kind, &event.current, event.previous.as_ref())?;
        (line.ty == type_of(event.kind)).then(|| compact::encoded(kind, event))
    }

    /// The first batch of events, with its memory reserved. While the watch waits for that, it holds no event. A watch
    /// that waits too long ends, and its client resumes it.
    async fn reserve_batch(&mut self, mut events: Vec<Arc<Event>>) -> Result<Vec<Arc<Event>>, store::Error> {
        let bytes = self.limit_batch(&mut events);
        self.reserved = self.memory.try_reserve(bytes);
        if self.reserved.is_some() || events.is_empty() {
            return Ok(events);
        }
        self.watch.put_back(&events[0]);
        drop(events);
        let patience = self.check_every.min(self.until.saturating_duration_since(Instant::now()));
        self.reserved = Box::pin(self.stopping.unless(self.memory.reserve(bytes, patience))).await.flatten();
        if self.reserved.is_none() {
            self.over = true;
            return Ok(Vec::new());
        }
        let mut events = self.watch.ready()?;
        self.limit_batch(&mut events);
        Ok(events)
    }

    /// Objects in the requested version. `None` when they cannot be converted, which ends the watch with an error, or
    /// when the server stops.
    async fn converted(&mut self, out: &mut BytesMut, objects: Vec<Arc<Stored>>) -> Option<Vec<Arc<Stored>>> {
        let deadline = Instant::now() + conversion::DEADLINE;
        // In a box: else every watch would be as large as this future, which few watches need.
        let converted = Box::pin(self.api.registry.conversions.read_shared(&self.kind, objects, deadline));
        match self.stopping.unless(converted).await {
            Some(Ok(shown)) => return Some(shown),
            Some(Err(status)) => put_line(out, "ERROR", status.to_value().to_string().as_bytes()),
            None => {}
        }
        self.over = true;
        None
    }

    async fn write_events(&mut self, out: &mut BytesMut, events: Result<Vec<Arc<Event>>, store::Error>) {
        let batch = match events {
            Ok(events) => self.reserve_batch(events).await,
            Err(error) => Err(error),
        };
        let events = match batch {
            Ok(events) => events,
            Err(error) => return self.fail(out, &errors::read(error, &self.kind.resource())),
        };
        if self.compact.is_some() {
            return self.write_compact(out, &events);
        }
        if !conversion::is_needed(&self.kind) {
            match events.as_slice() {
                [event] => self.write_event(out, event.kind, &event.current, event.previous.as_ref()),
                events => self.write_batch(out, events),
            }
            return;
        }
        let objects = events.iter().flat_map(|event| std::iter::once(&event.current).chain(&event.previous));
        let objects = objects.cloned().collect();
        let Some(shown) = self.converted(out, objects).await else { return };
        let mut shown = shown.iter();
        for event in &events {
            let (current, previous) = (shown.next(), event.previous.as_ref().and_then(|_| shown.next()));
            if let Some(current) = current {
                self.write_event(out, event.kind, current, previous);
            }
        }
    }

    /// Writes the changes of a compact watch.
    fn write_compact(&mut self, out: &mut BytesMut, events: &[Arc<Event>]) {
        for event in events {
            match self.compact_form(event).as_deref() {
                Some(Encoded::Object(object)) => put_line(out, type_of(event.kind), object),
                Some(Encoded::Nothing) => {}
                Some(Encoded::Plain) | None => {
                    self.write_event(out, event.kind, &event.current, event.previous.as_ref());
                }
            }
            if self.over {
                return;
            }
        }
    }

    /// Writes one change, as the selectors see it.
    fn write_event(&mut self, out: &mut BytesMut, kind: EventKind, current: &Stored, previous: Option<&Arc<Stored>>) {
        if let Some(line) = Line::of(&self.selection, kind, current, previous) {
            self.write_line(out, line);
        }
    }

    /// Writes several changes, with space reserved for all of them where their size is known.
    fn write_batch(&mut self, out: &mut BytesMut, events: &[Arc<Event>]) {
        let lines: Vec<Line<'_>> = events
            .iter()
            .filter_map(|event| Line::of(&self.selection, event.kind, &event.current, event.previous.as_ref()))
            .collect();
        if self.form == Form::Object && self.kind.is_served_as_stored() {
            out.reserve(lines.iter().map(|line| line_bytes(line.stored)).sum());
        }
        for line in lines {
            self.write_line(out, line);
        }
    }

    fn write_line(&mut self, out: &mut BytesMut, line: Line<'_>) {
        if line.revision == line.stored.revision {
            self.write_stored(out, line.ty, line.stored);
        } else {
            self.write_stored(out, line.ty, &line.stored.at(line.revision));
        }
    }

    /// Writes an object.
    fn write_stored(&mut self, out: &mut BytesMut, ty: &str, stored: &Stored) {
        if self.over {
            return;
        }
        let written = match self.form {
            Form::Object if self.kind.is_served_as_stored() => {
                out.reserve(line_bytes(stored));
                try_put_line(out, ty, |out| stored.write_json(out))
            }
            Form::Metadata(version) => try_put_line(out, ty, |out| stored.write_partial(version, out)),
            Form::Object | Form::Table(_) => stored.to_value().map(|value| self.write_value(out, ty, value)),
        };
        if let Err(error) = written {
            // The client must not miss this change.
            self.fail(out, &Status::internal(error));
        }
    }

    fn write_value(&mut self, out: &mut BytesMut, ty: &str, mut object: Value) {
        let shown = match self.form {
            Form::Object => {
                self.kind.from_stored(&mut object);
                object.to_string()
            }
            Form::Metadata(version) => partial(version, &object).to_string(),
            Form::Table(version) => {
                let rows = vec![table::row(&self.kind, &object, self.include, version)];
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                let with_columns = !std::mem::replace(&mut self.columns_sent, true);
                table::table(&self.kind, version, metadata, rows, with_columns).to_string()
            }
        };
        put_line(out, ty, shown.as_bytes());
    }

    fn write_bookmark(&mut self, out: &mut BytesMut, at: Revision, initial_end: bool) {
        let mut object = json!({
            "kind": self.kind.kind, "apiVersion": self.kind.api_version(),
            "metadata": {"creationTimestamp": null, "resourceVersion": at.to_string()},
        });
        if initial_end {
            object["metadata"]["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        if self.form == Form::Object {
            // A bookmark gets no defaults.
            return put_line(out, "BOOKMARK", object.to_string().as_bytes());
        }
        self.write_value(out, "BOOKMARK", object);
    }
}

/// A change as a watch reports it.
struct Line<'a> {
    ty: &'static str,
    stored: &'a Stored,
    /// The revision of the change.
    revision: Revision,
}

impl<'a> Line<'a> {
    /// `None` if the object is selected neither before nor after the change.
    fn of(
        selection: &Selection,
        kind: EventKind,
        current: &'a Stored,
        previous: Option<&'a Arc<Stored>>,
    ) -> Option<Self> {
        let before = previous.filter(|previous| selection.matches(previous));
        let after = kind != EventKind::Deleted && selection.matches(current);
        let (ty, stored) = match (before, after) {
            (None, false) => return None,
            (None, true) => ("ADDED", current),
            (Some(_), true) => ("MODIFIED", current),
            (Some(_), false) if kind == EventKind::Deleted => ("DELETED", current),
            // It is no longer selected: its last selected form.
            (Some(previous), false) => ("DELETED", &**previous),
        };
        Some(Self { ty, stored, revision: current.revision })
    }
}

/// The type of a change's event in a watch without selectors.
fn type_of(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Created => "ADDED",
        EventKind::Updated => "MODIFIED",
        EventKind::Deleted => "DELETED",
    }
}

/// Enough space for the line of an object that is sent as it is stored.
fn line_bytes(stored: &Stored) -> usize {
    stored.object.size() + LINE_OVERHEAD_BYTES
}

fn put_head(out: &mut BytesMut, ty: &str) {
    out.reserve(LINE_OVERHEAD_BYTES);
    out.put_slice(b"{\"type\":\"");
    out.put_slice(ty.as_bytes());
    out.put_slice(b"\",\"object\":");
}

fn put_line(out: &mut BytesMut, ty: &str, object: &[u8]) {
    out.reserve(object.len() + LINE_OVERHEAD_BYTES);
    put_head(out, ty);
    out.put_slice(object);
    out.put_slice(b"}\n");
}

/// Appends a line whose object `write` appends; nothing if that fails.
fn try_put_line(
    out: &mut BytesMut,
    ty: &str,
    write: impl FnOnce(&mut BytesMut) -> Result<(), objects::Error>,
) -> Result<(), objects::Error> {
    let start = out.len();
    put_head(out, ty);
    write(out).inspect_err(|_| out.truncate(start))?;
    out.put_slice(b"}\n");
    Ok(())
}

#[cfg(test)]
mod tests {
    use objects::Key;

    use super::*;

    #[test]
    fn watch_stream_state_fits_in_4_kib() {
        fn size_of_made<S>(_: fn(Feed) -> S) -> usize {
            size_of::<S>()
        }
        let bytes = size_of_made(frames);
        assert!(bytes <= 4096, "{bytes} bytes for each of thousands");
    }

    #[test]
    fn line_of_a_change_depends_on_the_selection_before_and_after_it() {
        let kind = objects::kind::by_kind("v1", "ConfigMap").unwrap();
        let target = Target { kind: Arc::clone(kind), namespace: String::new(), name: None, subresource: None };
        let selection = Selection::parse(&target, &Query::parse(Some("labelSelector=on")).unwrap()).unwrap();
        let stored = |label: &str, revision: u64| {
            let metadata = json!({"name": "a", "namespace": "n", "uid": "a", "labels": {label: "x"}});
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
            let object = Arc::new(objects::Object::new(kind, &value).unwrap());
            Arc::new(Stored::new(Key::new(kind.resource(), "n", "a"), object, Revision(1), Revision(revision)))
        };
        for (change, before, after, expected) in [
            (EventKind::Updated, "off", "off", None),
            (EventKind::Updated, "off", "on", Some(("ADDED", 2, 2))),
            (EventKind::Updated, "on", "on", Some(("MODIFIED", 2, 2))),
            (EventKind::Updated, "on", "off", Some(("DELETED", 1, 2))),
            (EventKind::Deleted, "on", "on", Some(("DELETED", 2, 2))),
            (EventKind::Deleted, "off", "on", None),
        ] {
            let (previous, current) = (stored(before, 1), stored(after, 2));
            let line = Line::of(&selection, change, &current, Some(&previous));
            let found = line.map(|line| (line.ty, line.stored.revision.0, line.revision.0));
            assert_eq!(found, expected, "{change:?} {before} {after}");
        }
    }

    #[test]
    fn watch_parameters_determine_the_start_revision_and_initial_events() {
        let at = |consistency, initial, end_bookmark| Ok(Start { consistency, initial, end_bookmark });
        let rows = [
            ("", at(Consistency::Latest, true, false)),
            ("resourceVersion=0", at(Consistency::Any, true, false)),
            ("resourceVersion=5", at(Consistency::NotOlderThan(5), false, false)),
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan", at(Consistency::Latest, true, true)),
            (
                "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=5",
                at(Consistency::NotOlderThan(5), true, true),
            ),
            ("sendInitialEvents=false&resourceVersionMatch=NotOlderThan", at(Consistency::Latest, false, false)),
            ("sendInitialEvents=true", Err(422)),
            ("sendInitialEvents=true&resourceVersionMatch=Exact", Err(422)),
            ("resourceVersionMatch=NotOlderThan&resourceVersion=5", Err(422)),
            ("sendInitialEvents=maybe&resourceVersionMatch=NotOlderThan", Err(400)),
            ("resourceVersion=x", Err(400)),
        ];
        for (query, wanted) in rows {
            let found = start(&Query::parse(Some(query)).unwrap(), true).map_err(|status| status.code);
            assert_eq!(found, wanted, "{query}");
        }
    }
}
