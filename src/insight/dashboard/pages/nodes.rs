//! The nodes, with what their pods request and use.

use explain::Inspector;
use explain::summaries::{self, Basic, Node};
use k8s_openapi::api::core::v1 as api;
use maud::{Html, html};
use objects::pod_phase;
use placement::Amounts;
use state::{Stored, Term};

use crate::route::Route;
use crate::usage::{History, Metric, Samples};
use crate::widgets::{Tone, empty, link, list_heading, meter, no_match, paged, pill};
use crate::{graph, list};

struct Machine {
    allocatable: Amounts,
    address: String,
}

impl Machine {
    fn of(node: &Stored) -> Self {
        let status = node.decode::<api::Node>().ok().and_then(|node| node.status).unwrap_or_default();
        let address = status.addresses.into_iter().flatten().find(|one| one.type_ == "InternalIP");
        Self {
            allocatable: Amounts::of(status.allocatable.as_ref()),
            address: address.map(|one| one.address).unwrap_or_default(),
        }
    }
}

/// The CPU and memory that a pod requests.
struct Requests(i64, i64);

impl Requests {
    fn of(pod: &Stored) -> Self {
        let amounts = pod.decode::<api::Pod>().map(|pod| Amounts::requested_by(&pod)).unwrap_or_default();
        Self(amounts.cpu_milli, amounts.memory)
    }
}

pub(super) fn status(node: &Stored) -> (Tone, &'static str) {
    let node = summaries::of::<Node>(node);
    match (node.is_ready(), node.is_cordoned()) {
        (false, _) => (Tone::Bad, "Not Ready"),
        _ if node.is_cut_off() => (Tone::Bad, "No pod network"),
        (true, true) => (Tone::Warning, "Cordoned"),
        (true, false) => (Tone::Good, "Ready"),
    }
}

/// The pods that take a node's resources; `None` if some may be hidden, since their sum would mislead.
fn active_pods<'a>(view: &Inspector<'a>, node: &'a Stored) -> Option<Vec<&'a Stored>> {
    let mut pods = view.may_list("pods", "").then(|| view.find(Term::node(&node.key.name)))?;
    pods.retain(|pod| !pod_phase::is_terminal(pod.meta().field("status.phase")));
    Some(pods)
}

fn requested(pods: &[&Stored], metric: Metric) -> i64 {
    pods.iter().map(|pod| pod.summary(Requests::of)).map(|one| metric.pick(one.0, one.1)).fold(0, i64::saturating_add)
}

pub(super) fn render(view: &Inspector<'_>, route: &Route, samples: &Samples, history: &History) -> Html {
    let route = &route.sorted_by_default("Status");
    let mut nodes = view.list("nodes", "");
    nodes.retain(|node| {
        list::matches(route, node, || format!("{} {}", status(node).1, node.summary(Machine::of).address))
    });
    if let Some(metric) = Metric::ALL.into_iter().find(|metric| metric.title() == route.sort) {
        list::sort(route, &mut nodes, |node| {
            if samples.is_empty() {
                Some(requested(&active_pods(view, node)?, metric))
            } else {
                samples.get(&*node.key.name)?.get(metric)
            }
        });
    } else if route.sort == "Pods" {
        list::sort(route, &mut nodes, |node| Some(active_pods(view, node)?.len()));
    } else if !list::sort_by_metadata(route, &mut nodes) {
        list::sort(route, &mut nodes, |node| Some(status(node).0));
    }
    let (shown, pager) = paged(route, &nodes);
    html! {
        (list_heading(view, route, "Nodes", false))
        section.card {
            @if !view.may_list("nodes", "") {
                (empty(Tone::Neutral, "Nodes are hidden", "You may not list nodes. Ask an administrator for this permission."))
            } @else if nodes.is_empty() && !route.search.is_empty() {
                (no_match(route))
            } @else if nodes.is_empty() {
                (empty(Tone::Neutral, "No nodes", "`barque token create` prints the command that joins a machine."))
            } @else {
                .scroll { table.stacked {
                    (list::head(route, &["Name", "Status", "CPU", "Memory", "Pods", "Age"]))
                    tbody { @for node in shown { (row(view, node, samples, history)) } }
                } }
                p.note { span.swatch.used {} " in use " span.swatch.reserved {} " requested by pods" }
            }
        }
        (pager)
    }
}

/// How much of a node is used and requested, as a bar and in words.
fn allocation(node: &Stored, pods: Option<&[&Stored]>, metric: Metric, used: Option<i64>) -> Html {
    let (machine, requested) = (node.summary(Machine::of), pods.map(|pods| requested(pods, metric)));
    let all = metric.pick(machine.allocatable.cpu_milli, machine.allocatable.memory);
    html! {
        (meter(used, requested, all))
        span.muted {
            @if let Some(used) = used { (metric.amount(used)) " used · " }
            @if let Some(requested) = requested { (metric.amount(requested)) " requested of " }
            (metric.amount(all))
        }
    }
}

/// The entries for the details of a node's page.
pub(super) fn capacity<'a>(view: &Inspector<'a>, node: &'a Stored) -> Html {
    let pods = active_pods(view, node);
    html! { @for metric in Metric::ALL { dt { (metric.title()) } dd { (allocation(node, pods.as_deref(), metric, None)) } } }
}

fn row<'a>(view: &Inspector<'a>, node: &'a Stored, samples: &Samples, history: &History) -> Html {
    let (machine, (tone, state), pods) = (node.summary(Machine::of), status(node), active_pods(view, node));
    html! {
        tr data-key=(node.meta().uid) {
            td { (link(&node.key)) br; span.muted { (machine.address) } }
            td { (pill(tone, state)) }
            @for metric in Metric::ALL {
                @let used = samples.get(&*node.key.name).and_then(|load| load.get(metric));
                td.usage data-label=(metric.title()) {
                    (graph::sparkline(view, history, node, metric))
                    (allocation(node, pods.as_deref(), metric, used))
                }
            }
            td data-label="Pods" { @if let Some(pods) = &pods { (pods.len()) span.muted { " / " (machine.allocatable.pods) } } }
            td data-label="Age" { (view.age(summaries::of::<Basic>(node).metadata.creation_timestamp)) }
        }
    }
}
