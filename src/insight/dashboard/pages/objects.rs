//! All kinds that have objects, and the objects of one kind with the columns of `kubectl get`.

use std::collections::BTreeMap;

use explain::Inspector;
use maud::{Markup, html};
use objects::{Kind, Status, columns};
use serde_json::Value;
use state::Stored;

use crate::route::Route;
use crate::tree;
use crate::widgets::{Tone, empty, link, list_heading, paged, pill};

pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Result<Markup, Status> {
    if route.resource.is_empty() {
        return Ok(kinds(view, route));
    }
    let kind = view.kind(&route.resource.as_str().into()).ok_or_else(|| route.unknown_resource())?;
    let mut all = view.list(&route.resource, if kind.namespaced { &route.namespace } else { "" });
    let is_on_node = |one: &Stored| route.resource == "pods" && one.meta().field("spec.nodeName") == route.search;
    all.retain(|one| one.key.name.to_lowercase().contains(&route.search) || is_on_node(one));
    let (shown, pager) = paged(route, &all);
    let rows: Vec<(&Stored, Vec<(String, String)>)> =
        shown.iter().map(|one| (*one, fields(view, kind, one, false))).collect();
    Ok(html! {
        (list_heading(view, route, &plural_title(&kind.kind, &kind.plural), kind.namespaced))
        section.card {
            @if let Some((_, first)) = rows.first() {
                .scroll { table {
                    thead { tr {
                        th { "Name" }
                        @if kind.namespaced { th { "Namespace" } }
                        @for (title, _) in first { th { (title) } }
                    } }
                    tbody { @for (one, fields) in &rows { tr {
                        td { (link(&one.key)) }
                        @if kind.namespaced { td.muted { (one.key.namespace) } }
                        @for (title, text) in fields {
                            @match tree::status(one).filter(|_| title == "Status") {
                                Some((tone, _)) => td { (pill(tone, text)) },
                                None => td { (text) },
                            }
                        }
                    } } }
                } }
            } @else {
                (empty(Tone::Neutral, "Nothing here", "No object that you may list matches."))
            }
        }
        (pager)
    })
}

/// The plural of a kind, with the capitals of the singular.
fn plural_title(kind: &str, plural: &str) -> String {
    let capitals = kind.chars().map(Some).chain(std::iter::repeat(None));
    let letter =
        |(own, singular): (char, Option<char>)| singular.filter(|it| it.eq_ignore_ascii_case(&own)).unwrap_or(own);
    plural.chars().zip(capitals).map(letter).collect()
}

/// The columns of `kubectl get` besides the name, as headings and texts.
pub(super) fn fields(view: &Inspector<'_>, kind: &Kind, stored: &Stored, is_wide: bool) -> Vec<(String, String)> {
    let cells = stored.to_value().map(|value| columns::cells(kind, &value, view.now)).unwrap_or_default();
    let definitions: Vec<Value> = match &kind.custom {
        Some(custom) => custom.columns(),
        None => columns::columns(kind).iter().map(columns::Column::definition).collect(),
    };
    let is_shown =
        |column: &Value| column["format"] != "name" && (is_wide || column["priority"].as_i64().unwrap_or(0) == 0);
    let text = |cell: &Value| match cell {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let columns = definitions.iter().zip(&cells).filter(|(column, _)| is_shown(column));
    columns.map(|(column, cell)| (text(&column["name"]), text(cell))).collect()
}

fn kinds(view: &Inspector<'_>, route: &Route) -> Markup {
    let mut groups = BTreeMap::<&str, BTreeMap<&str, (String, usize)>>::new();
    for kind in view.kinds().filter(|kind| kind.namespaced || route.namespace.is_empty()) {
        let resource = kind.resource().to_string();
        let is_wanted = kind.kind.to_lowercase().contains(&route.search);
        let count = if is_wanted { view.list(&resource, &route.namespace).len() } else { 0 };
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
