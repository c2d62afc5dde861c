//! The tab of logs, for a pod or for all pods of a workload.

use std::cmp::Reverse;
use std::sync::Arc;

use explain::Inspector;
use explain::summaries::Workload;
use explain::text::counted;
use k8s_openapi::api::core::v1::Pod;
use maud::{Html, html};
use objects::{CompactSort, Key};
use state::Stored;

use crate::containers;
use crate::logs::{LogSlot, PODS_MAX};
use crate::route::{Route, Tab};
use crate::tree;
use crate::widgets::{Tone, empty};

pub(super) fn href(object: &Stored, container: &str, previous: bool) -> String {
    Route { container: container.to_owned(), previous, ..Route::object(&object.key, Tab::Logs) }.href()
}

/// Whether an object has logs that the caller may read.
pub(super) fn is_offered(view: &Inspector<'_>, route: &Route, stored: &Stored) -> bool {
    if route.resource == "pods" {
        return view.allows("get", &stored.key, "log");
    }
    let namespace = &stored.key.namespace;
    Workload::RESOURCES.contains(&route.resource.as_str())
        && route.has_log_viewer()
        && view.allows("get", &Key::new("pods", namespace, ""), "log")
        && view.may_list("pods", namespace)
        && owners_of_pods(route).is_none_or(|resource| view.may_list(resource, namespace))
}

/// The resource between a workload and its pods.
fn owners_of_pods(route: &Route) -> Option<&'static str> {
    match route.resource.as_str() {
        "deployments.apps" => Some("replicasets.apps"),
        "cronjobs.batch" => Some("jobs.batch"),
        _ => None,
    }
}

pub(super) fn tab<'a>(view: &Inspector<'a>, route: &Route, stored: &'a Stored) -> Html {
    if route.resource == "pods" {
        let pods = [stored.typed::<Pod>().unwrap_or_default()];
        let named = containers::all(&pods[0]).into_iter().map(|one| one.name).find(|name| *name == route.container);
        let chosen = named.or_else(|| containers::preferred(&pods[0], view.now)).unwrap_or_default();
        return html! { (toolbar(route, stored, &pods, chosen)) (LogSlot::Full.placeholder(chosen)) };
    }
    if !is_offered(view, route, stored) {
        let detail =
            "The tab Logs is for pods and workloads. It needs the rights to list the pods and to get `pods/log`.";
        return html! { .card { (empty(Tone::Neutral, "There is no log to show", detail)) } };
    }
    let all = pods_of(view, route, stored);
    let shown = &all[..all.len().min(PODS_MAX)];
    let pods: Vec<Arc<Pod>> = shown.iter().map(|pod| pod.typed::<Pod>().unwrap_or_default()).collect();
    // A container that the address names stays chosen while a rollout leaves the workload without pods.
    let chosen = match pods.first() {
        _ if !route.container.is_empty() => route.container.as_str(),
        Some(first) => containers::preferred(first, view.now).unwrap_or_default(),
        None => {
            return html! { .card { (empty(Tone::Neutral, "There are no pods", "The logs of new pods appear here.")) } };
        }
    };
    let names: Vec<&str> = shown.iter().map(|pod| &*pod.key.name).collect();
    html! {
        (toolbar(route, stored, &pods, chosen))
        p.muted id="log-pods" data-pods=(names.join(" ")) {
            @if all.len() > PODS_MAX {
                "Only " (PODS_MAX) " of " (all.len()) " pods are shown, searched and downloaded: "
                "failing pods first, then the newest. Open another pod for its log."
            } @else {
                (counted(all.len(), "pod")) ", merged by time. New pods are added, up to " (PODS_MAX) "."
            }
        }
        (LogSlot::Full.placeholder(chosen))
    }
}

/// A workload's pods: the failing ones first, then the newest.
fn pods_of<'a>(view: &Inspector<'a>, route: &Route, workload: &'a Stored) -> Vec<&'a Stored> {
    let mut pods = view.dependents(workload);
    if let Some(resource) = owners_of_pods(route) {
        pods.retain(|owner| owner.key.resource.as_str() == resource);
        pods = pods.into_iter().flat_map(|owner| view.dependents(owner)).collect();
    }
    pods.retain(|pod| pod.key.resource.as_str() == "pods");
    pods.compact_sort_by_key(|pod| {
        let is_failing = tree::status(pod).is_some_and(|(tone, _)| tone == Tone::Bad);
        (!is_failing, Reverse(pod.created))
    });
    pods
}

/// The choice of a container and of its instance.
fn toolbar(route: &Route, stored: &Stored, pods: &[Arc<Pod>], chosen: &str) -> Html {
    // Each container once, in its worst condition.
    let mut all: Vec<(&str, (Tone, &str))> = Vec::new();
    for container in pods.iter().flat_map(|pod| containers::all(pod)) {
        match all.iter_mut().find(|(name, _)| *name == container.name) {
            Some((_, worst)) => *worst = container.condition().min(*worst),
            None => all.push((container.name, container.condition())),
        }
    }
    if all.iter().all(|(name, _)| *name != chosen) {
        all.push((chosen, (Tone::Neutral, "No pod has this container")));
    }
    let instances = [
        (false, "Live", "The newest lines, also across restarts"),
        (true, "Previous", "Only the lines before the last restart"),
    ];
    html! {
        .toolbar {
            nav.segments aria-label="Container" {
                @for (name, (tone, condition)) in all {
                    a.bad[tone == Tone::Bad] href=(href(stored, name, false)) title=(condition)
                        aria-current=[(name == chosen).then_some("true")] { (name) }
                }
            }
            nav.segments aria-label="Instance" {
                @for (previous, label, title) in instances {
                    a href=(href(stored, chosen, previous)) title=(title)
                        aria-current=[(previous == route.previous).then_some("true")] { (label) }
                }
            }
        }
    }
}
