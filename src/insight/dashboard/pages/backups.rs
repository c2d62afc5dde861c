//! The dashboard's page "Backups". It has one row for the cluster's state and one for each claim, with the last backup, the
//! last drill (a trial restore) and the time that the drill took.

use backup_model::Summary;
use explain::Inspector;
use jiff::Timestamp;
use maud::{Html, html};
use objects::CompactSort;

use crate::route::Route;
use crate::widgets::{Tone, empty, link_if_readable, list_heading, no_match, paged, pill, prose};

pub(super) fn page(view: &Inspector<'_>, route: &Route) -> Html {
    let heading = list_heading(view, route, "Backups", true);
    let Some(store) = explain::backups::overview(view) else {
        let remedy = "The command barque backup enable protects the cluster's state and every claim.";
        return html! { (heading) section.card { (empty(Tone::Warning, "Volumes are not backed up", remedy)) } };
    };

    let mut rows: Vec<&Summary> =
        store.subjects.iter().filter(|summary| matches_filters(summary, route, view.now)).collect();
    // Rows with failures come first.
    rows.compact_sort_by_key(|summary| summary.failures.is_empty());
    let (shown, pager) = paged(route, &rows);
    html! {
        (heading)
        p.muted { (store.headline()) }
        section.card {
            @if shown.is_empty() { (no_match(route)) } @else {
                table.wrapped.stacked {
                    thead { tr { @for title in Summary::COLUMNS { th { (title) } } } }
                    tbody { @for summary in shown { (row(view, summary)) } }
                }
            }
        }
        (pager)
    }
}

/// Returns whether a row is in the chosen namespace, and contains every word of the search.
fn matches_filters(summary: &Summary, route: &Route, now: Timestamp) -> bool {
    if !route.namespace.is_empty() && route.namespace != summary.subject.namespace {
        return false;
    }
    if route.search.is_empty() {
        return true;
    }
    let text = summary.cells(now).join(" ").to_lowercase();
    route.search.split_whitespace().all(|word| text.contains(word))
}

fn row(view: &Inspector<'_>, summary: &Summary) -> Html {
    let subject = &summary.subject;
    let [name, values @ .., status] = summary.cells(view.now);
    let value_titles = &Summary::COLUMNS[1..];
    let has_claim_page = !subject.is_state() && summary.deleted.is_none();
    html! {
        tr data-key=(subject.id()) {
            td {
                @if has_claim_page {
                    (link_if_readable(view, &subject.claim_key())) " " span.muted { "in " (subject.namespace) }
                } @else {
                    (name)
                }
                @for note in summary.notes() { div.muted { (prose(&note)) } }
            }
            @for (title, value) in value_titles.iter().zip(&values) { td.term data-label=(title) { (value) } }
            td.term { (pill(tone(summary, &status), status)) }
        }
    }
}

/// Returns the color of a row's status.
fn tone(summary: &Summary, status: &str) -> Tone {
    if !summary.failures.is_empty() {
        return Tone::Bad;
    }
    match status {
        "overdue" => Tone::Warning,
        "ok" => Tone::Good,
        _ => Tone::Neutral,
    }
}
