//! The overview: totals, and everything that is wrong.

use explain::history::Query;
use explain::summaries::{self, Node, PodHealth, Workload};
use explain::text::counted;
use explain::{Inspector, Question};
use maud::{Html, html};
use objects::Status;

use super::{changes, hidden, workloads};
use crate::editor::fix_buttons;
use crate::route::{Page, Route};
use crate::widgets::{Tone, empty, finding_with_buttons, namespace_selector, tile, unchecked};

/// How many findings are unfolded.
const UNFOLDED: usize = 2;
const RECENT_CHANGES: usize = 6;

pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Result<Html, Status> {
    let namespace = &route.namespace;
    let heading = html! { header.heading { h1 { "Overview" } (namespace_selector(view, route)) } };
    let report = match explain::why(view, &Question { namespace: Some(namespace.clone()), ..Question::default() }) {
        Ok(report) => report,
        Err(status) if status.code == 403 => {
            let detail = format!(
                "You may not list workloads in namespace {namespace}. Ask an administrator for this permission."
            );
            return Ok(html! { (heading) .card { (empty(Tone::Neutral, "Nothing to check", &detail)) } });
        }
        Err(status) => return Err(status),
    };
    let changes = Query { namespace: Some(namespace.clone()), limit: RECENT_CHANGES, ..Query::default() };
    let nodes = view.list("nodes", "");
    let ready_nodes = nodes.iter().filter(|node| summaries::of::<Node>(node).is_ready()).count();
    let mut pods = view.list("pods", namespace);
    pods.retain(|pod| pod.meta().field("status.phase") != "Succeeded");
    let ready_pods = pods.iter().filter(|pod| PodHealth::of(pod).is_ready).count();
    let workloads = workloads::roots(view, &Workload::RESOURCES, namespace);
    let healthy = workloads.iter().filter(|(tone, _)| *tone >= Tone::Good).count();
    let fraction = |route: Route, label: &str, (good, all): (usize, usize), state: &str| {
        let (tone, detail) = match all - good {
            _ if all == 0 => (Tone::Neutral, "None yet".to_owned()),
            0 => (Tone::Good, format!("All {state}")),
            others => (Tone::Warning, format!("{others} not {state}")),
        };
        tile(&route.href(), tone, label, (good, all), detail)
    };
    let problems = report.findings.len() + report.omitted;
    Ok(html! {
        (heading)
        .tiles {
            // `barque dashboard` fills it.
            div data-slot="tolerance" {}
            @if view.may_list("nodes", "") { (fraction(Route::to(Page::Nodes), "Nodes", (ready_nodes, nodes.len()), "Ready")) }
            @if Workload::RESOURCES.iter().any(|resource| hidden::may_list_any(view, route, resource)) {
                (fraction(Route::to(Page::Workloads), "Workloads", (healthy, workloads.len()), "healthy"))
            }
            @if hidden::may_list_any(view, route, "pods") {
                (fraction(Route::list("pods", ""), "Pods", (ready_pods, pods.len()), "ready"))
            }
        }
        div data-slot="critical" {}
        section.card {
            header {
                h2 { "What is wrong" @if !namespace.is_empty() { " in " (namespace) } }
                span.muted { (counted(problems, "problem")) " · " code { "barque why" } }
            }
            @if problems == 0 && report.unchecked.is_empty() {
                (no_problems(namespace))
            } @else if problems == 0 {
                p.verdict.neutral { (report.summary) }
            }
            @for (index, one) in report.findings.iter().enumerate() {
                (finding_with_buttons(one, index < UNFOLDED, &fix_buttons(view, route, one)))
            }
            @if report.omitted > 0 { p.note { (report.omitted) " more are not shown." } }
            (unchecked(&report.unchecked))
        }
        div data-slot="warnings" {}
        section.card data-key="changes" {
            header {
                h2 { "Recent changes" }
                @if route.has_current_client() { a href=(Route::to(Page::Changes).href()) { "All changes" } }
            }
            // The content of a deleted namespace would hide the deletion itself.
            (changes::render(view, route, &changes, &|entry| !entry.is_cascade))
        }
    })
}

fn no_problems(namespace: &str) -> Html {
    if namespace.is_empty() {
        let detail = "A problem appears here with its cause and its fix.";
        return empty(Tone::Good, "No problems with workloads or nodes", detail);
    }
    empty(Tone::Good, &format!("No problems in {namespace}"), "Nodes and other namespaces were not checked.")
}
