//! The choice of a namespace, and the list of namespaces for a caller who may not list them all.

use explain::Inspector;
use maud::{Html, html};
use objects::Status;

use crate::route::{Page, Route};
use crate::usage::History;
use crate::widgets::list_heading;
use crate::{list, table};

/// The route without its chosen namespace if that was deleted, or is not one of the caller's. Both cases give the same
/// page, which therefore does not tell whether the namespace exists.
pub(super) fn with_valid_choice(view: &Inspector<'_>, route: &Route) -> Route {
    let mut route = route.clone();
    let has_choice = route.page != Page::Object && route.name.is_empty() && !route.namespace.is_empty();
    if has_choice && !view.namespaces().contains(route.namespace.as_str()) {
        route.namespace.clear();
    }
    route
}

/// The caller's namespaces. A namespace that they may not get is only named.
pub(super) fn own(view: &Inspector<'_>, route: &Route, history: &History) -> Result<Html, Status> {
    let kind = view.kind(&"namespaces".into()).ok_or_else(|| route.unknown_resource())?;
    let mut readable = Vec::new();
    let mut unreadable = Vec::new();
    for name in view.namespaces() {
        match view.get("namespaces", "", name).found() {
            Some(namespace) => readable.push(namespace),
            None if list::has_words(&route.search, &[name]) => unreadable.push(name),
            None => {}
        }
    }
    let has_table = !readable.is_empty() || unreadable.is_empty();
    let (table, pager) = table::render(view, &route.sorted_by_default("Name"), history, kind, readable, None);
    Ok(html! {
        (list_heading(view, route, "Namespaces", false))
        section.card {
            @if has_table { (table) }
            @for name in unreadable {
                a.entry href=(Route::list("", name).href()) { (name) span.muted { "You may not read its details" } }
            }
            p.note { "These are the namespaces in which you have a role. You may not list the others." }
        }
        (pager)
    })
}
