//! Entries of the journal, the newest first.

use explain::Inspector;
use explain::history::{CHANGES_MAX, Change, Query, Verb, history_where};
use maud::{Html, html};
use state::journal::Entry;

use crate::route::Route;
use crate::widgets::{Tone, chip, diff, empty, list_heading, paged};
use crate::{action, list};

/// The page of all changes.
pub(super) fn page(view: &Inspector<'_>, route: &Route) -> Html {
    let query = Query { namespace: Some(route.namespace.clone()), limit: CHANGES_MAX, ..Query::default() };
    let matches = |entry: &Entry| {
        let verb = match entry.verb {
            Verb::Created => "created",
            Verb::Changed => "changed",
            Verb::Deleted => "deleted",
        };
        list::has_words(&route.search, &[&view.name(&entry.key).to_string(), verb, &entry.user, &entry.manager])
    };
    html! {
        (list_heading(view, route, "Changes", true))
        section.card { (render(view, route, &query, &matches)) }
    }
}

/// The content of a card of changes.
pub(super) fn render(view: &Inspector<'_>, route: &Route, query: &Query, is_wanted: &dyn Fn(&Entry) -> bool) -> Html {
    let history = match history_where(view, query, is_wanted) {
        Ok(history) => history,
        Err(status) if status.code == 403 => return empty(Tone::Neutral, "Changes are hidden", &status.message),
        Err(status) => return empty(Tone::Neutral, "No history", &status.message),
    };
    let changes: Vec<&Change> = history.changes.iter().rev().collect();
    let (shown, pager) = paged(route, &changes);
    html! {
        @if shown.is_empty() {
            @let title = if route.search.is_empty() { "No changes" } else { "No change matches the filter" };
            @let scope = if history.partial { " Only the objects that you may list are shown." } else { "" };
            (empty(Tone::Neutral, title, &format!("The journal keeps up to seven days.{scope}")))
        }
        @for change in shown {
            .change data-key=(change.revision) {
                p.row {
                    @if query.object.is_none() {
                        @if view.lookup(&change.object.key()).found().is_some() { (chip(&change.object)) }
                        @else { span.chip { (change.object) } }
                    }
                    span { (change.action()) }
                    @if route.has_current_client() && change.verb == Verb::Deleted {
                        (action::undelete_button(view, change))
                    }
                    time.state.muted datetime=(change.time) title=(change.time) { (view.age(Some(change.time))) " ago" }
                }
                @if !change.diff.is_empty() { (diff(&change.diff)) }
            }
        }
        (pager)
        @if history.more && query.limit == CHANGES_MAX {
            p.note { "These are the last " (CHANGES_MAX) " changes. The filter also finds older ones." }
        }
    }
}
