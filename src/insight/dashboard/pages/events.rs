//! Events, the newest first: those of one object, and the list of all.

use std::cmp::Reverse;
use std::sync::Arc;

use explain::Inspector;
use explain::summaries::Event;
use jiff::Timestamp;
use maud::{Html, html};
use objects::CompactSort;
use state::Stored;

use crate::list;
use crate::route::{Route, Tab};
use crate::widgets::{Tone, empty, link_if_readable, list_heading, no_match, paged, pill};

/// How many events an object's summary shows.
const RECENT: usize = 5;

/// What the list sorts by. Messages are too large to keep twice.
struct Occurrence {
    time: Option<Timestamp>,
    count: u64,
}

fn decode(stored: &Stored) -> Event {
    stored.decode().unwrap_or_default()
}

fn occurrence(stored: &Stored) -> Arc<Occurrence> {
    stored.summary(|stored| {
        let event = decode(stored);
        Occurrence { time: event.time(), count: event.occurrences() }
    })
}

/// The list of Events.
pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Html {
    let route = &route.sorted_by_default("Last seen");
    let mut all = view.list("events", &route.namespace);
    all.retain(|one| {
        list::matches(route, one, || {
            let fields =
                ["type", "reason", "involvedObject.kind", "involvedObject.name"].map(|path| one.meta().field(path));
            format!("{} {}", fields.join(" "), decode(one).message)
        })
    });
    // Times have whole seconds.
    all.compact_sort_by_key(|one| Reverse((occurrence(one).time, one.revision)));
    match route.sort.as_str() {
        "Reason" => list::sort_by_text(route, &mut all, |one| one.meta().field("reason").to_owned()),
        "Object" => list::sort_by_text(route, &mut all, |one| one.meta().field("involvedObject.name").to_owned()),
        "Message" => list::sort_by_text(route, &mut all, |one| decode(one).message),
        "Count" => list::sort(route, &mut all, |one| Some(occurrence(one).count)),
        _ if route.descending => all.reverse(),
        _ => {}
    }
    let (shown, pager) = paged(route, &all);
    html! {
        (list_heading(view, route, "Events", true))
        section.card {
            @if shown.is_empty() { (no_match(route)) } @else {
                table.wrapped.stacked.events {
                    (list::head(route, &["Reason", "Object", "Message", "Count", "Last seen"]))
                    tbody { @for one in shown {
                        tr data-key=(one.meta().uid) { (cells(view, &decode(one), Some(subject(view, one)))) }
                    } }
                }
            }
        }
        (pager)
    }
}

/// The object that an event is about.
fn subject(view: &Inspector<'_>, event: &Stored) -> Html {
    let [version, kind, namespace, name] =
        ["apiVersion", "kind", "namespace", "name"].map(|field| event.meta().field(&format!("involvedObject.{field}")));
    let key = view.key_of(if version.is_empty() { "v1" } else { version }, kind, namespace, name);
    html! {
        @if let Some(key) = key { (link_if_readable(view, &key)) } @else { (name) }
        " " span.muted { (kind) @if !namespace.is_empty() { " in " (namespace) } }
    }
}

fn cells(view: &Inspector<'_>, event: &Event, subject: Option<Html>) -> Html {
    html! {
        td { (pill(if event.r#type == "Warning" { Tone::Warning } else { Tone::Neutral }, &event.reason)) }
        @if let Some(subject) = subject { td.subject { (subject) } }
        td.message { (objects::log_text::plain(&event.message)) }
        td.term.muted { (event.occurrences()) "×" }
        td.term.muted title=[event.time()] { (view.age(event.time())) " ago" }
    }
}

/// The newest events of an object; `None` if it has none.
fn table(view: &Inspector<'_>, stored: &Stored, most: usize) -> Option<Html> {
    let mut events = view.events(&stored.key);
    events.compact_sort_by_key(|event| Reverse(event.time()));
    (!events.is_empty()).then(|| {
        html! {
            table.wrapped.stacked.events {
                thead { tr { @for title in ["Reason", "Message", "Count", "Last seen"] { th { (title) } } } }
                tbody { @for event in events.iter().take(most) { tr { (cells(view, event, None)) } } }
            }
        }
    })
}

/// The tab of an object's events.
pub(super) fn tab(view: &Inspector<'_>, stored: &Stored) -> Html {
    // The events of cluster-wide objects are in the namespace `default`.
    let namespace: &str = if stored.key.namespace.is_empty() { "default" } else { &stored.key.namespace };
    if !view.may_list("events", namespace) {
        let detail =
            format!("You may not list events in namespace {namespace}. Ask an administrator for this permission.");
        return html! { section.card { (empty(Tone::Neutral, "Events are hidden", &detail)) } };
    }
    let none = || empty(Tone::Neutral, "No events", "Events are kept for an hour.");
    html! { section.card { (table(view, stored, usize::MAX).unwrap_or_else(none)) } }
}

/// The card of an object's summary.
pub(super) fn recent(view: &Inspector<'_>, stored: &Stored) -> Html {
    html! {
        @if let Some(table) = table(view, stored, RECENT) {
            section.card data-key="events" {
                header { h2 { "Recent events" } a href=(Route::object(&stored.key, Tab::Events).href()) { "All events" } }
                (table)
            }
        }
    }
}
