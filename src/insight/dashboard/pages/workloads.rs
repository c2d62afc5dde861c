//! The workloads, each with its tree. Healthy ones are folded.

use explain::Inspector;
use explain::summaries::{self, Basic, Workload};
use maud::{Html, html};
use objects::CompactSort;
use state::Stored;

use crate::route::Route;
use crate::usage::{History, Metric};
use crate::widgets::{Tone, empty, link, list_heading, no_match, paged, pill};
use crate::{graph, list, tree};

/// The objects of these resources that no readable workload controls, those in trouble first.
pub(super) fn roots<'a>(view: &Inspector<'a>, resources: &[&str], namespace: &str) -> Vec<(Tone, &'a Stored)> {
    let all = resources.iter().flat_map(|resource| view.list(resource, namespace));
    let roots = all.filter(|one| !view.has_listed_workload(one));
    let mut roots: Vec<(Tone, &Stored)> = roots.filter_map(|one| Some((tree::status(one)?.0, one))).collect();
    roots.compact_sort_by_key(|(tone, one)| ((*tone).min(Tone::Good), &one.key.namespace, &one.key.name));
    roots
}

pub(super) fn render(view: &Inspector<'_>, route: &Route, history: &History) -> Html {
    let route = &route.sorted_by_default("Status");
    let roots = roots(view, &[&Workload::RESOURCES[..], &["pods"]].concat(), &route.namespace);
    let mut all: Vec<&Stored> = roots.into_iter().map(|(_, one)| one).collect();
    let status = |one: &Stored| tree::status(one).unwrap_or((Tone::Neutral, String::new()));
    all.retain(|one| list::matches(route, one, || format!("{} {}", view.name(&one.key).kind, status(one).1)));
    if !list::sort_by_metadata(route, &mut all) {
        match route.sort.as_str() {
            "Kind" => list::sort_by_text(route, &mut all, |one| view.name(&one.key).kind),
            "CPU" => list::sort(route, &mut all, |one| history.latest(view, one, Metric::Cpu)),
            "Memory" => list::sort(route, &mut all, |one| history.latest(view, one, Metric::Memory)),
            _ if route.descending => all.reverse(),
            _ => {}
        }
    }
    let (shown, pager) = paged(route, &all);
    html! {
        (list_heading(view, route, "Workloads", true))
        section.card {
            @if all.is_empty() && route.search.is_empty() {
                (empty(Tone::Neutral, "No workloads", "Start one with `kubectl create deployment web --image=nginx`."))
            } @else if all.is_empty() {
                (no_match(route))
            } @else if route.has_current_client() {
                nav.cells.sorts aria-label="Sort by" {
                    @for title in ["Name", "Kind", "Namespace", "Age", "CPU", "Memory", "Status"] { (list::sort_link(route, title)) }
                }
            }
            @for root in shown {
                @let (tone, state) = status(root);
                details.workload open[tone < Tone::Good] data-key=(root.meta().uid) {
                    summary { span.row.cells {
                        span.name { (link(&root.key)) }
                        span.kind { (view.name(&root.key).kind) }
                        span.detail { (root.key.namespace) }
                        span.detail { (view.age(summaries::of::<Basic>(root).metadata.creation_timestamp)) }
                        @for metric in Metric::ALL {
                            span.detail.trend data-label=(metric.title()) {
                                (graph::sparkline(view, history, root, metric))
                                @if let Some(value) = history.latest(view, root, metric) { (metric.amount(value)) }
                            }
                        }
                        span.state { (pill(tone, state)) }
                    } }
                    ul.tree {
                        @if root.key.resource.as_str() == "pods" { li { (tree::row(view, root, root.meta().field("spec.nodeName"))) } }
                        (tree::branches(view, root))
                    }
                }
            }
        }
        (pager)
    }
}
