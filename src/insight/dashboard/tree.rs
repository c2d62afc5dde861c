//! A workload as a tree: the routes and Services in front of it, and its ReplicaSets, Jobs, pods and claims.

use explain::Inspector;
use explain::summaries::{self, PodHealth, Workload};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::Ingress;
use maud::{Html, html};
use objects::CompactSort;
use state::Stored;

use crate::route::{Route, Tab};
use crate::widgets::{Tone, is_empty, link, pill};

/// The most children of one object that are shown.
const CHILDREN_MAX: usize = 8;
/// A CronJob has Jobs, and they have pods; an operator's resource may own a Deployment.
const DEPTH_MAX: usize = 3;

/// How a pod or workload is doing; `None` for other kinds.
pub(crate) fn status(stored: &Stored) -> Option<(Tone, String)> {
    let resource = stored.key.resource.as_str();
    if resource == "pods" {
        let health = PodHealth::of(stored);
        let tone = match &*health.state {
            "Running" => Tone::Good,
            "Completed" => Tone::Neutral,
            "Pending" | "ContainerCreating" | "PodInitializing" | "NotReady" | "Terminating" => Tone::Warning,
            _ => Tone::Bad,
        };
        return Some((tone, health.state.to_string()));
    }
    let workload = Workload::RESOURCES.contains(&resource).then(|| summaries::of::<Workload>(stored))?;
    Some(match (workload.readiness(), workload.ending().map(|ending| ending.r#type.as_str())) {
        _ if stored.meta().deleting => (Tone::Warning, "Terminating".to_owned()),
        (Some((0, 0)), _) => (Tone::Neutral, "0/0 ready".to_owned()),
        (Some((0, wanted)), _) => (Tone::Bad, format!("0/{wanted} ready")),
        (Some((ready, wanted)), _) if workload.is_rolled_back() => {
            (Tone::Warning, format!("{ready}/{wanted} ready, rolled back"))
        }
        (Some((ready, wanted)), _) => {
            (if ready < wanted { Tone::Warning } else { Tone::Good }, format!("{ready}/{wanted} ready"))
        }
        (None, Some("Failed")) => (Tone::Bad, "Failed".to_owned()),
        (None, Some(ending)) => (Tone::Neutral, ending.to_owned()),
        (None, None) if workload.is_suspended() => (Tone::Neutral, "Suspended".to_owned()),
        (None, None) => (Tone::Good, "Active".to_owned()),
    })
}

/// One line: kind, name, details and status.
pub(crate) fn row(view: &Inspector<'_>, stored: &Stored, detail: &str) -> Html {
    let is_pod = stored.key.resource.as_str() == "pods";
    let restarts = if is_pod { PodHealth::of(stored).restarts } else { 0 };
    html! {
        span.row {
            span.kind { (view.name(&stored.key).kind) }
            span.name { (link(&stored.key)) }
            span.detail {
                (detail)
                @if restarts > 0 { " · " (explain::text::counted(restarts as usize, "restart")) }
                @if is_pod && view.allows("get", &stored.key, "log") && !stored.meta().field("spec.nodeName").is_empty() {
                    " · " a href=(Route::object(&stored.key, Tab::Logs).href()) { "Logs" }
                }
            }
            span.state { @if let Some((tone, text)) = status(stored) { (pill(tone, text)) } }
        }
    }
}

/// All that belongs to an object, as the items of a list.
pub(crate) fn branches<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Html {
    html! { (entrances(view, stored)) (children(view, stored, 1)) }
}

/// The Services that select a workload's pods, with the Ingresses that route to them.
fn entrances(view: &Inspector<'_>, stored: &Stored) -> Html {
    struct Selector(Vec<(String, String)>, String);
    struct Backends(Vec<String>, String);
    let selector = |stored: &Stored| {
        let spec = stored.decode::<Service>().ok().and_then(|service| service.spec).unwrap_or_default();
        let ports: Vec<String> = spec.ports.iter().flatten().map(|one| one.port.to_string()).collect();
        let detail = format!("{} · port {}", spec.type_.unwrap_or_default(), ports.join(", "));
        Selector(spec.selector.into_iter().flatten().collect(), detail)
    };
    let backends = |stored: &Stored| {
        let spec = stored.decode::<Ingress>().ok().and_then(|ingress| ingress.spec).unwrap_or_default();
        let rules = || spec.rules.iter().flatten();
        let paths = rules().filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
        let all = spec.default_backend.iter().chain(paths.map(|path| &path.backend));
        let hosts: Vec<&str> = rules().filter_map(|rule| rule.host.as_deref()).collect();
        Backends(all.filter_map(|one| Some(one.service.as_ref()?.name.clone())).collect(), explain::text::names(&hosts))
    };
    let resource = stored.key.resource.as_str();
    let workload = Workload::RESOURCES.contains(&resource).then(|| summaries::of::<Workload>(stored));
    let label = |key: &str| match &workload {
        Some(workload) => workload.pod_label(key),
        None => stored.meta().label(key).filter(|_| resource == "pods"),
    };
    let mut services = view.list("services", &stored.key.namespace);
    services.retain(|service| {
        let wanted = &service.summary(selector).0;
        !wanted.is_empty() && wanted.iter().all(|(key, value)| label(key) == Some(value))
    });
    services.truncate(CHILDREN_MAX);
    let ingresses =
        if services.is_empty() { Vec::new() } else { view.list("ingresses.networking.k8s.io", &stored.key.namespace) };
    html! {
        @for service in services {
            @let leads_here = |one: &&&Stored| one.summary(backends).0.iter().any(|name| **name == *service.key.name);
            @for ingress in ingresses.iter().filter(leads_here).take(CHILDREN_MAX) {
                li { (row(view, ingress, &ingress.summary(backends).1)) }
            }
            li { (row(view, service, &service.summary(selector).1)) }
        }
    }
}

fn children<'a>(view: &Inspector<'a>, stored: &'a Stored, depth: usize) -> Html {
    if stored.key.resource.as_str() == "pods" {
        return claims(view, stored);
    }
    let mut all = if depth > DEPTH_MAX { Vec::new() } else { view.dependents(stored) };
    // Earlier revisions are history.
    all.retain(|one| match one.key.resource.as_str() {
        "controllerrevisions.apps" => false,
        "replicasets.apps" => summaries::of::<Workload>(one).readiness() != Some((0, 0)),
        _ => true,
    });
    items(view, all, depth)
}

/// Objects as the items of a list, those in trouble first.
fn items<'a>(view: &Inspector<'a>, mut all: Vec<&'a Stored>, depth: usize) -> Html {
    all.compact_sort_by_key(|one| status(one).map(|(tone, _)| tone));
    let more = all.get(CHILDREN_MAX).map(|next| {
        let search = next.meta().controller().map(|owner| owner.name.to_string()).unwrap_or_default();
        Route { search, ..Route::list(next.key.resource.as_str(), &next.key.namespace) }
    });
    html! {
        @for one in all.iter().take(CHILDREN_MAX) {
            @let node = one.meta().field("spec.nodeName");
            @let below = children(view, one, depth + 1);
            li {
                (row(view, one, node))
                @if !is_empty(&below) { ul { (below) } }
            }
        }
        @if let Some(more) = more { li.more { a href=(more.href()) { (all.len() - CHILDREN_MAX) " more" } } }
    }
}

fn claims(view: &Inspector<'_>, pod: &Stored) -> Html {
    let names = explain::summaries::claims_of(pod);
    let claims = names.0.iter().filter_map(|name| view.get("persistentvolumeclaims", &pod.key.namespace, name).found());
    html! { @for claim in claims.take(CHILDREN_MAX) { li { (row(view, claim, "")) } } }
}
