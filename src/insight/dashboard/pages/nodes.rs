//! The nodes, with what their pods request and use.

use std::collections::HashMap;

use explain::Inspector;
use explain::summaries::{self, Basic, Node};
use explain::text::amount;
use k8s_openapi::api::core::v1 as api;
use maud::{Markup, html};
use objects::{CompactSort, pod_phase};
use placement::Amounts;
use state::{Stored, Term};

use crate::route::Route;
use crate::widgets::{Tone, empty, link, list_heading, meter, paged, pill};

/// The CPU (thousandths) and the memory (bytes) in use, by node.
pub type Usage = HashMap<String, (i64, i64)>;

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
        (true, true) => (Tone::Warning, "Cordoned"),
        (true, false) => (Tone::Good, "Ready"),
    }
}

pub(super) fn render(view: &Inspector<'_>, route: &Route, usage: &Usage) -> Markup {
    let mut nodes = view.list("nodes", "");
    nodes.retain(|node| node.key.name.contains(&route.search));
    nodes.compact_sort_by_key(|node| status(node).0);
    let (shown, pager) = paged(route, &nodes);
    html! {
        (list_heading(view, route, "Nodes", false))
        section.card {
            @if !view.may_list("nodes", "") {
                (empty(Tone::Neutral, "Nodes are hidden", "Your roles do not allow listing nodes."))
            } @else if nodes.is_empty() {
                (empty(Tone::Neutral, "No nodes", "`barque token create` prints the command that joins a machine."))
            } @else {
                .scroll { table.stacked {
                    thead { tr { @for title in ["Name", "Status", "CPU", "Memory", "Pods", "Age"] { th { (title) } } } }
                    tbody { @for node in shown { (row(view, node, usage.get(&*node.key.name).copied())) } }
                } }
                p.note { span.swatch.used {} " in use " span.swatch.reserved {} " requested by pods" }
            }
        }
        (pager)
    }
}

fn row<'a>(view: &Inspector<'a>, node: &'a Stored, used: Option<(i64, i64)>) -> Markup {
    let (machine, (tone, state)) = (node.summary(Machine::of), status(node));
    let mut pods = view.find(Term::node(&node.key.name));
    pods.retain(|pod| !pod_phase::is_terminal(pod.meta().field("status.phase")));
    let requests = pods.iter().map(|pod| pod.summary(Requests::of));
    let sum = requests.fold((0_i64, 0_i64), |sum, one| (sum.0.saturating_add(one.0), sum.1.saturating_add(one.1)));
    // A sum of only some pods would mislead.
    let requested = view.may_list("pods", "").then_some(sum);
    let cell = |resource: &str, used: Option<i64>, requested: Option<i64>, all: i64| {
        let shown = |value: i64| amount(resource, value);
        html! {
            td.usage data-label=(if resource == "cpu" { "CPU" } else { "Memory" }) {
                (meter(used, requested, all))
                span.muted {
                    @if let Some(used) = used { (shown(used)) " used · " }
                    @if let Some(requested) = requested { (shown(requested)) " requested of " }
                    (shown(all))
                }
            }
        }
    };
    html! {
        tr {
            td { (link(&node.key)) br; span.muted { (machine.address) } }
            td { (pill(tone, state)) }
            (cell("cpu", used.map(|it| it.0), requested.map(|it| it.0), machine.allocatable.cpu_milli))
            (cell("memory", used.map(|it| it.1), requested.map(|it| it.1), machine.allocatable.memory))
            td data-label="Pods" { @if requested.is_some() { (pods.len()) span.muted { " / " (machine.allocatable.pods) } } }
            td data-label="Age" { (view.age(summaries::of::<Basic>(node).metadata.creation_timestamp)) }
        }
    }
}
