//! The notice in place of a list that the caller may not read. An empty list would claim that there is nothing.

use explain::Inspector;
use explain::summaries::Workload;
use maud::{Html, html};

use super::objects::plural_title;
use crate::route::{Page, Route};
use crate::widgets::{Tone, empty, list_heading};

/// The page for a route whose list is hidden; `None` for any other route.
pub(super) fn page(view: &Inspector<'_>, route: &Route) -> Option<Html> {
    let resource = match route.page {
        Page::Workloads if Workload::RESOURCES.iter().any(|resource| may_list_any(view, route, resource)) => {
            return None;
        }
        Page::Workloads => "pods",
        Page::Volumes | Page::Backups => "persistentvolumeclaims",
        // Everybody has a list of their own namespaces.
        Page::Objects if route.resource != "namespaces" => route.resource.as_str(),
        _ => return None,
    };
    let kind = view.kind(&resource.into())?;
    let is_listable = if kind.namespaced { may_list_any(view, route, resource) } else { view.may_list(resource, "") };
    if is_listable {
        return None;
    }
    let title = match route.page {
        Page::Workloads => "Workloads".to_owned(),
        Page::Volumes => "Volumes".to_owned(),
        Page::Backups => "Backups".to_owned(),
        _ => plural_title(&kind.kind, &kind.plural),
    };
    let place = match route.namespace.as_str() {
        _ if !kind.namespaced => String::new(),
        "" => " in any namespace".to_owned(),
        name => format!(" in namespace {name}"),
    };
    let detail = format!("You may not list {resource}{place}. Ask an administrator for this permission.");
    Some(html! {
        (list_heading(view, route, &title, kind.namespaced))
        section.card { (empty(Tone::Neutral, &format!("{title} are hidden"), &detail)) }
    })
}

/// Whether the caller may list a namespaced resource in the chosen namespace, or without a choice in any.
pub(super) fn may_list_any(view: &Inspector<'_>, route: &Route, resource: &str) -> bool {
    if view.may_list(resource, &route.namespace) {
        return true;
    }
    route.namespace.is_empty() && view.namespaces().iter().any(|namespace| view.may_list(resource, namespace))
}
