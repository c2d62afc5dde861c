//! The workloads, each with its tree. Healthy ones are folded.

use explain::Inspector;
use explain::summaries::Workload;
use maud::{Markup, html};
use objects::CompactSort;
use state::Stored;

use crate::route::Route;
use crate::tree;
use crate::widgets::{Tone, empty, list_heading, paged};

/// The objects of these resources that no readable workload controls, those in trouble first.
pub(super) fn roots<'a>(view: &Inspector<'a>, resources: &[&str], namespace: &str) -> Vec<(Tone, &'a Stored)> {
    let all = resources.iter().flat_map(|resource| view.list(resource, namespace));
    let roots = all.filter(|one| !view.has_listed_workload(one));
    let mut roots: Vec<(Tone, &Stored)> = roots.filter_map(|one| Some((tree::status(one)?.0, one))).collect();
    roots.compact_sort_by_key(|(tone, one)| ((*tone).min(Tone::Good), &one.key.namespace, &one.key.name));
    roots
}

pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Markup {
    let mut roots = roots(view, &[&Workload::RESOURCES[..], &["pods"]].concat(), &route.namespace);
    roots.retain(|(_, one)| one.key.name.contains(&route.search));
    let (shown, pager) = paged(route, &roots);
    html! {
        (list_heading(view, route, "Workloads", true))
        section.card {
            @if roots.is_empty() && route.search.is_empty() {
                (empty(Tone::Neutral, "No workloads", "Start one with `kubectl create deployment web --image=nginx`."))
            } @else if roots.is_empty() {
                (empty(Tone::Neutral, "No workloads", "No name matches the filter."))
            }
            @for (tone, root) in shown {
                details.workload open[*tone < Tone::Good] data-key=(root.meta().uid) {
                    summary { (tree::row(view, root, &root.key.namespace)) }
                    ul.tree { (tree::branches(view, root)) }
                }
            }
        }
        (pager)
    }
}
