//! Objects of one kind as a table, with the columns of `kubectl get`.

use std::sync::{Arc, Weak};

use explain::Inspector;
use jiff::{SignedDuration, Timestamp};
use maud::{Html, html};
use objects::{Key, Kind, columns};
use serde_json::Value;
use state::Stored;

use crate::route::Route;
use crate::usage::{History, Metric};
use crate::widgets::{link, link_if_readable, no_match, paged, pill};
use crate::{list, tree};

/// After this time every age reads differently.
const MUCH_LATER: SignedDuration = SignedDuration::from_hours(2 * 365 * 24);

fn text(cell: &Value) -> String {
    match cell {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The index and title of each column besides the name. Of the wide ones, only those that `is_wanted` accepts.
fn titles(kind: &Kind, is_wanted: impl Fn(&str) -> bool) -> Vec<(usize, String)> {
    let definitions: Vec<Value> = match &kind.custom {
        Some(custom) => custom.columns(),
        None => columns::columns(kind).iter().map(columns::Column::definition).collect(),
    };
    let title = |(index, column): (usize, &Value)| {
        let (title, is_wide) = (text(&column["name"]), column["priority"].as_i64().unwrap_or(0) != 0);
        (column["format"] != "name" && (!is_wide || is_wanted(&title))).then_some((index, title))
    };
    definitions.iter().enumerate().filter_map(title).collect()
}

fn cells(kind: &Kind, stored: &Stored, now: Timestamp) -> Vec<Value> {
    stored.to_value().map(|value| columns::cells(kind, &value, now)).unwrap_or_default()
}

/// The columns of `kubectl get -o wide` besides the name, as titles and texts.
pub(crate) fn fields(view: &Inspector<'_>, kind: &Kind, stored: &Stored) -> Vec<(String, String)> {
    let cells = cells(kind, stored, view.now);
    titles(kind, |_| true).into_iter().filter_map(|(index, title)| Some((title, text(cells.get(index)?)))).collect()
}

/// The cells of an object that do not change with time. They are kept with its revision, so that the refresh of a sorted
/// or filtered list parses only what has changed.
struct FixedCells {
    /// The columns of a custom kind can change while the object does not.
    kind: Weak<Kind>,
    cells: Vec<Option<Box<str>>>,
}

impl FixedCells {
    fn of(kind: &Arc<Kind>, stored: &Stored, now: Timestamp) -> Arc<Self> {
        let read = |stored: &Stored| {
            let value = stored.to_value().unwrap_or_default();
            let times = [now, now.checked_add(MUCH_LATER).unwrap_or(now)];
            let [present, later] = times.map(|time| columns::cells(kind, &value, time));
            let cells = present.iter().zip(&later).map(|(cell, later)| (cell == later).then(|| text(cell).into()));
            Self { kind: Arc::downgrade(kind), cells: cells.collect() }
        };
        let kept = stored.summary(read);
        if std::ptr::eq(kept.kind.as_ptr(), Arc::as_ptr(kind)) { kept } else { Arc::new(read(stored)) }
    }

    fn get(&self, index: usize) -> Option<&str> {
        self.cells.get(index)?.as_deref()
    }
}

/// The route's page of the objects, filtered and sorted, and the links to other pages. `omitted` is the title of a column
/// that would be the same in all rows.
pub(crate) fn render(
    view: &Inspector<'_>,
    route: &Route,
    history: &History,
    kind: &Arc<Kind>,
    mut all: Vec<&Stored>,
    omitted: Option<&str>,
) -> (Html, Html) {
    let is_pod = kind.resource().as_str() == "pods";
    let mut columns = titles(kind, |title| is_pod && (title == "Node" || title == "IP" && omitted.is_some()));
    columns.retain(|(_, title)| Some(title.as_str()) != omitted);
    all.retain(|one| {
        list::matches(route, one, || {
            let fixed = FixedCells::of(kind, one, view.now);
            columns.iter().filter_map(|(index, _)| fixed.get(*index)).collect::<Vec<_>>().join(" ")
        })
    });
    let mut metrics = if is_pod { Metric::ALL.to_vec() } else { Vec::new() };
    metrics.retain(|metric| all.iter().any(|pod| history.of_pod(view, pod, *metric).is_some()));
    if let Some(metric) = metrics.iter().find(|metric| metric.title() == route.sort) {
        list::sort(route, &mut all, |pod| history.of_pod(view, pod, *metric));
    } else if !list::sort_by_metadata(route, &mut all)
        && let Some((index, _)) = columns.iter().find(|(_, title)| *title == route.sort)
    {
        list::sort_by_text(route, &mut all, |one| match FixedCells::of(kind, one, view.now).get(*index) {
            Some(fixed) => fixed.to_owned(),
            None => cells(kind, one, view.now).get(*index).map(text).unwrap_or_default(),
        });
    }
    let (shown, pager) = paged(route, &all);
    let rows: Vec<Vec<String>> =
        shown.iter().map(|one| cells(kind, one, view.now).iter().map(text).collect()).collect();
    // Empty columns would push others out of view.
    let is_filled = |index: usize| rows.iter().any(|row| row.get(index).is_some_and(|text| !is_absent(text)));
    columns.retain(|(index, title)| is_pod || *title == route.sort || is_filled(*index));
    let has_namespace = kind.namespaced && omitted != Some("Namespace");
    let mut head = if has_namespace { vec!["Name", "Namespace"] } else { vec!["Name"] };
    head.extend(columns.iter().map(|(_, title)| title.as_str()));
    head.extend(metrics.iter().map(|metric| metric.title()));
    let table = html! {
        @if shown.is_empty() { (no_match(route)) } @else {
            .scroll { table.stacked.objects {
                (list::head(route, &head))
                tbody { @for (one, row) in shown.iter().zip(&rows) {
                    tr data-key=(one.meta().uid) {
                        td { (link(&one.key)) }
                        @if has_namespace { td data-label="Namespace" { (one.key.namespace) } }
                        @for (index, title) in &columns {
                            (cell(view, one, title, row.get(*index).map_or("", String::as_str)))
                        }
                        @for metric in &metrics {
                            @let amount = history.of_pod(view, one, *metric).map(|value| metric.amount(value));
                            (cell(view, one, metric.title(), &amount.unwrap_or_default()))
                        }
                    }
                } }
            } }
        }
    };
    (table, pager)
}

fn is_absent(text: &str) -> bool {
    matches!(text, "" | "<none>" | "<unset>")
}

fn cell(view: &Inspector<'_>, stored: &Stored, title: &str, text: &str) -> Html {
    /// A longer text may wrap.
    const SHORT: usize = 24;
    html! {
        @if is_absent(text) { td.muted.absent { "–" } }
        @else { td.long[text.len() > SHORT] data-label=(title) { (field(view, stored, title, text)) } }
    }
}

/// The text of a column; a status has its color, and a pod's node is a link.
pub(crate) fn field(view: &Inspector<'_>, stored: &Stored, title: &str, text: &str) -> Html {
    match (title, tree::status(stored)) {
        ("Status", Some((tone, _))) => pill(tone, text),
        ("Node", _) if stored.key.resource.as_str() == "pods" => link_if_readable(view, &Key::new("nodes", "", text)),
        _ => html! { (text) },
    }
}
