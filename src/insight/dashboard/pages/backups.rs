//! The last backup, the last drill and the time to restore, for the state and each claim.

use backup_model::Summary;
use explain::Inspector;
use maud::{Markup, html};
use objects::CompactSort;

use crate::route::Route;
use crate::widgets::{Tone, empty, link_if_readable, list_heading, no_match, paged, pill, prose};

pub(super) fn page(view: &Inspector<'_>, route: &Route) -> Markup {
    let heading = list_heading(view, route, "Backups", true);
    let Some(store) = explain::backups::overview(view) else {
        let remedy = "The command barque backup enable protects the cluster's state and every claim.";
        return html! { (heading) section.card { (empty(Tone::Warning, "Volumes are not backed up", remedy)) } };
    };
    let is_wanted = |one: &&Summary| {
        let text = || one.cells(view.now).join(" ").to_lowercase();
        (route.namespace.is_empty() || route.namespace == one.subject.namespace)
            && route.search.split_whitespace().all(|word| text().contains(word))
    };
    let mut rows: Vec<&Summary> = store.subjects.iter().filter(is_wanted).collect();
    rows.compact_sort_by_key(|one| one.failures.is_empty());
    let (shown, pager) = paged(route, &rows);
    html! {
        (heading)
        p.muted { (store.headline()) }
        section.card {
            @if shown.is_empty() { (no_match(route)) } @else {
                table.wrapped.stacked {
                    thead { tr { @for title in Summary::COLUMNS { th { (title) } } } }
                    tbody { @for one in shown { (row(view, one)) } }
                }
            }
        }
        (pager)
    }
}

fn row(view: &Inspector<'_>, one: &Summary) -> Markup {
    let [name, values @ .., status] = one.cells(view.now);
    let tone = match status.as_str() {
        _ if !one.failures.is_empty() => Tone::Bad,
        "overdue" => Tone::Warning,
        "ok" => Tone::Good,
        _ => Tone::Neutral,
    };
    html! {
        tr data-key=(one.subject.id()) {
            td {
                @if one.subject.is_state() || one.deleted.is_some() { (name) } @else {
                    (link_if_readable(view, &one.subject.claim_key())) " " span.muted { "in " (one.subject.namespace) }
                }
                @for note in one.notes() { div.muted { (prose(&note)) } }
            }
            @for (title, value) in Summary::COLUMNS[1..].iter().zip(&values) { td.term data-label=(title) { (value) } }
            td.term { (pill(tone, status)) }
        }
    }
}
