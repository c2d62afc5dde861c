//! All kinds that have objects, and the objects of one kind with the columns of `kubectl get`.

use std::collections::BTreeMap;

use explain::Inspector;
use maud::{Html, html};
use objects::Status;

use crate::route::Route;
use crate::table;
use crate::usage::History;
use crate::widgets::{Tone, empty, list_heading};

pub(super) fn render(view: &Inspector<'_>, route: &Route, history: &History) -> Result<Html, Status> {
    if route.resource.is_empty() {
        return Ok(kinds(view, route));
    }
    let kind = view.kind(&route.resource.as_str().into()).ok_or_else(|| route.unknown_resource())?;
    let all = view.list(&route.resource, if kind.namespaced { &route.namespace } else { "" });
    let route =
        &route.sorted_by_default(if kind.namespaced && route.namespace.is_empty() { "Namespace" } else { "Name" });
    let (table, pager) = table::render(view, route, history, kind, all, None);
    Ok(html! {
        (list_heading(view, route, &plural_title(&kind.kind, &kind.plural), kind.namespaced))
        section.card { (table) }
        (pager)
    })
}

/// The plural of a kind, with the capitals of the singular.
pub(super) fn plural_title(kind: &str, plural: &str) -> String {
    let capitals = kind.chars().map(Some).chain(std::iter::repeat(None));
    let letter =
        |(own, singular): (char, Option<char>)| singular.filter(|it| it.eq_ignore_ascii_case(&own)).unwrap_or(own);
    plural.chars().zip(capitals).map(letter).collect()
}

fn kinds(view: &Inspector<'_>, route: &Route) -> Html {
    let mut groups = BTreeMap::<&str, BTreeMap<&str, (String, usize)>>::new();
    for kind in view.kinds().filter(|kind| kind.namespaced || route.namespace.is_empty()) {
        let resource = kind.resource().to_string();
        let is_wanted = kind.kind.to_lowercase().contains(&route.search);
        let count = match resource.as_str() {
            _ if !is_wanted => 0,
            "namespaces" => view.namespaces().len(),
            _ => view.list(&resource, &route.namespace).len(),
        };
        if count > 0 {
            groups.entry(&kind.group).or_default().insert(&kind.kind, (resource, count));
        }
    }
    html! {
        (list_heading(view, route, "All objects", true))
        @if groups.is_empty() { .card { (empty(Tone::Neutral, "Nothing here", "No kind that you may list matches.")) } }
        .groups {
            @for (group, kinds) in groups {
                section.card {
                    header { h2 { @if group.is_empty() { "core" } @else { (group) } } }
                    @for (kind, (resource, count)) in kinds {
                        a.entry href=(Route::list(&resource, &route.namespace).href()) { (kind) span.count { (count) } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_titled_in_the_plural() {
        assert_eq!(plural_title("NetworkPolicy", "networkpolicies"), "NetworkPolicies");
        assert_eq!(plural_title("Endpoints", "endpoints"), "Endpoints");
    }
}
