//! The pods of a node or a Service.

use explain::Inspector;
use explain::summaries::PodHealth;
use k8s_openapi::api::core::v1::Service;
use maud::{Html, html};
use objects::CompactSort;
use objects::selector::Labels;
use serde_json::json;
use state::{Stored, Term};

use crate::route::Route;
use crate::usage::History;
use crate::widgets::search_field;
use crate::{table, tree};

pub(super) fn of_node<'a>(view: &Inspector<'a>, route: &Route, history: &History, node: &'a Stored) -> Html {
    let none = if view.may_list("pods", "") { "It has no pods." } else { "It has no pods that you may list." };
    card(view, route, history, view.find(Term::node(&node.key.name)), "Node", none)
}

pub(super) fn of_service(view: &Inspector<'_>, route: &Route, history: &History, service: &Stored) -> Html {
    let spec = service.decode::<Service>().ok().and_then(|service| service.spec).unwrap_or_default();
    let labels = spec.selector.filter(|labels| !labels.is_empty() && spec.type_.as_deref() != Some("ExternalName"));
    let namespace = &service.key.namespace;
    let (pods, none) = match labels.and_then(|labels| Labels::from_value(&json!({"matchLabels": labels})).ok()) {
        None => (Vec::new(), "This Service does not select pods.".to_owned()),
        Some(_) if !view.may_list("pods", namespace) => {
            (Vec::new(), "Your roles do not allow listing pods.".to_owned())
        }
        Some(labels) => (view.select("pods", namespace, &labels), format!("No pod matches {}.", labels.to_text())),
    };
    card(view, route, history, pods, "Namespace", &none)
}

/// Pods in trouble come first. `omitted` is the column that all have in common.
fn card(
    view: &Inspector<'_>,
    route: &Route,
    history: &History,
    mut pods: Vec<&Stored>,
    omitted: &str,
    none: &str,
) -> Html {
    let Some(kind) = view.kind(&"pods".into()).filter(|_| !pods.is_empty()) else {
        return html! { section.card data-key="pods" { header { h2 { "Pods" } } p.fields.muted { (none) } } };
    };
    pods.compact_sort_by_key(|pod| (tree::status(pod).map(|(tone, _)| tone), pod.key.clone()));
    let (ready, count) = (pods.iter().filter(|pod| PodHealth::of(pod).is_ready).count(), pods.len());
    let (table, pager) = table::render(view, route, history, kind, pods, Some(omitted));
    html! {
        section.card data-key="pods" {
            header { h2 { "Pods " span.count { (ready) " of " (count) " ready" } } (search_field(route)) }
            (table)
            (pager)
        }
    }
}
