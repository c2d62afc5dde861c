//! One object: why it is as it is, its fields and dependents, its manifest, its events, its logs.

use explain::history::Query;
use explain::summaries::{self, Basic};
use explain::{Inspector, Question, diff};
use k8s_openapi::api::core::v1::Pod;
use maud::{Markup, html};
use objects::{Kind, Status};
use serde_json::Value;
use state::{Stored, Term};

use super::{changes, nodes, objects::fields};
use crate::route::{Page, Route, Tab};
use crate::widgets::{Tone, empty, finding, link, pill};
use crate::{action, tree};

pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Result<Markup, Status> {
    let kind = view.kind(&route.resource.as_str().into()).ok_or_else(|| route.unknown_resource())?;
    // The dot keeps a core kind apart from a custom one of the same name.
    let object = format!("{}.{}/{}", kind.plural, kind.group, route.name);
    let namespace = Some(route.namespace.clone()).filter(|namespace| !namespace.is_empty());
    let stored = explain::resolve(view, &object, namespace.as_deref())?;
    let has_logs = route.resource == "pods" && view.allows("get", &stored.key, "log");
    let tabs = [
        (Tab::Summary, "Summary"),
        (Tab::Yaml, "YAML"),
        (Tab::Events, "Events"),
        (Tab::History, "History"),
        (Tab::Logs, "Logs"),
    ];
    let status = match route.resource.as_str() {
        "nodes" => Some(nodes::status(stored)).map(|(tone, text)| (tone, text.to_owned())),
        _ => tree::status(stored),
    };
    Ok(html! {
        nav.crumbs aria-label="Location" {
            @if kind.namespaced {
                a href=(Route { namespace: route.namespace.clone(), ..Route::to(Page::Workloads) }.href()) { (route.namespace) } " / "
            }
            a href=(Route::list(&route.resource, &route.namespace).href()) { (kind.kind) }
        }
        header.heading {
            h1 { (stored.key.name) @if let Some((tone, text)) = status { " " (pill(tone, text)) } }
            (action::buttons(view, stored))
        }
        nav.tabs aria-label="Tabs" {
            @for (tab, label) in tabs.into_iter().filter(|(tab, _)| has_logs || *tab != Tab::Logs) {
                a href=(Route::object(&stored.key, tab).href()) aria-current=[(tab == route.tab).then_some("page")] { (label) }
            }
        }
        @match route.tab {
            Tab::Summary => (summary(view, kind, stored, &Question { object: Some(object), namespace, ..Question::default() })?),
            Tab::Yaml => (manifest(stored)?),
            Tab::Events => (events(view, stored)),
            Tab::History => section.card { (changes::render(view, Query { object: Some(object), namespace, limit: 30, diffs: true, since_seconds: None })) },
            Tab::Logs => (containers(route, stored)),
        }
    })
}

fn summary<'a>(view: &Inspector<'a>, kind: &Kind, stored: &'a Stored, question: &Question) -> Result<Markup, Status> {
    let (report, basic) = (explain::why(view, question)?, summaries::of::<Basic>(stored));
    let related = match stored.key.resource.as_str() {
        "nodes" => tree::items(view, view.find(Term::node(&stored.key.name)), 1),
        _ => tree::branches(view, stored),
    };
    let annotations = shown(stored)?["metadata"]["annotations"].take();
    let mut annotations: Vec<(&String, &Value)> = annotations.as_object().into_iter().flatten().collect();
    annotations.retain(|(key, _)| *key != diff::LAST_APPLIED);
    Ok(html! {
        section.card {
            header { h2 { "Diagnosis" } span.muted { code { "barque why" } } }
            @if report.findings.is_empty() { p.verdict.good { (report.summary) } }
            @for (index, one) in report.findings.iter().enumerate() { (finding(one, index == 0)) }
            @if !report.checks.is_empty() {
                p.note { "The command also reads logs, tries admission and probes the network." }
            }
        }
        @if !related.0.is_empty() {
            section.card { header { h2 { "Related objects" } } ul.tree.flat { (related) } }
        }
        .columns {
            section.card {
                header { h2 { "Details" } }
                dl.fields {
                    @for (title, text) in fields(view, kind, stored, true).into_iter().filter(|(_, text)| text != "<none>") {
                        dt { (title) } dd { (text) }
                    }
                    @if let Some(owner) = view.controller(stored) { dt { "Controlled by" } dd { (link(&owner.key)) } }
                    @if !stored.meta().labels.is_empty() {
                        dt { "Labels" }
                        dd.chips { @for (key, value) in &stored.meta().labels { span.chip { (key) "=" (value) } } }
                    }
                    @if !annotations.is_empty() {
                        dt { "Annotations" }
                        dd { @for (key, value) in annotations {
                            p { span.muted { (key) ": " } (explain::text::shortened(value.as_str().unwrap_or_default(), 300)) }
                        } }
                    }
                }
            }
            @if !basic.status.conditions.0.is_empty() {
                section.card {
                    header { h2 { "Conditions" } }
                    .scroll { table.wrapped { tbody { @for one in &basic.status.conditions.0 { tr {
                        td.term { (one.r#type) } td.term { (one.status) }
                        td.muted { @if one.message.is_empty() { (one.reason) } @else { (one.message) } }
                    } } } } }
                }
            }
        }
    })
}

/// The object without managed fields, and without a Secret's values.
fn shown(stored: &Stored) -> Result<Value, Status> {
    let mut value = stored.to_value().map_err(Status::internal)?;
    if let Some(metadata) = value["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    diff::hide_secret(&mut value, None);
    Ok(value)
}

fn manifest(stored: &Stored) -> Result<Markup, Status> {
    let yaml = diff::yaml(&shown(stored)?);
    let is_key = |text: &str| !text.trim_start_matches([' ', '-']).contains([' ', '"', '{']);
    Ok(html! {
        pre.yaml tabindex="0" {
            @for line in yaml.lines() {
                @match line.split_once(':').filter(|(key, rest)| is_key(key) && (rest.is_empty() || rest.starts_with(' '))) {
                    Some((key, rest)) => { span.key { (key) ":" } (rest) },
                    None => (line),
                }
                "\n"
            }
        }
    })
}

fn events(view: &Inspector<'_>, stored: &Stored) -> Markup {
    let events = view.events(&stored.key);
    html! {
        section.card {
            @if events.is_empty() {
                (empty(Tone::Neutral, "No events", "Events are kept for an hour, and need the right to list them."))
            } @else {
                .scroll { table.wrapped {
                    thead { tr { @for title in ["Reason", "Message", "Count", "Last seen"] { th { (title) } } } }
                    tbody { @for event in &events { tr {
                        td { (pill(if event.r#type == "Warning" { Tone::Warning } else { Tone::Neutral }, &event.reason)) }
                        td { (event.message) }
                        td { (event.count.max(1)) }
                        td.term { (view.age(event.time())) " ago" }
                    } } }
                } }
            }
        }
    }
}

/// The choice of a log. `barque dashboard` reads the log itself, for the container that is marked here.
fn containers(route: &Route, stored: &Stored) -> Markup {
    let spec = stored.decode::<Pod>().ok().and_then(|pod| pod.spec).unwrap_or_default();
    let names: Vec<&str> =
        spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|one| &*one.name).collect();
    let chosen = names.iter().find(|name| **name == route.container).or(names.first()).copied().unwrap_or_default();
    let href = |container: &str, previous| Route { container: container.to_owned(), previous, ..route.clone() }.href();
    html! {
        .toolbar {
            nav.segments aria-label="Container" {
                @for name in &names { a href=(href(name, false)) aria-current=[(*name == chosen).then_some("true")] { (name) } }
            }
            nav.segments aria-label="Instance" {
                @for (previous, label) in [(false, "Current"), (true, "Previous")] {
                    a href=(href(chosen, previous)) aria-current=[(previous == route.previous).then_some("true")] { (label) }
                }
            }
        }
        div data-slot="log" data-container=(chosen) {}
    }
}
