//! One object: why it is as it is, its fields and dependents, its manifest, its events, its logs.

use explain::history::Query;
use explain::summaries::{self, Basic};
use explain::{Inspector, Question, diff};
use maud::{Html, html};
use objects::{Kind, Status};
use serde_json::Value;
use state::Stored;

use super::{changes, data, events, logs, nodes, pod, pods, volumes};
use crate::editor::{fix_buttons, object_buttons};
use crate::route::{Page, Route, Tab};
use crate::usage::{History, Samples};
use crate::volume_usage::VolumeReports;
use crate::widgets::{finding_with_buttons, is_empty, link, pill, unchecked};
use crate::{action, graph, table, tree};

pub(super) fn render(
    view: &Inspector<'_>,
    route: &Route,
    samples: &Samples,
    history: &History,
    reports: &VolumeReports,
) -> Result<Html, Status> {
    let kind = view.kind(&route.resource.as_str().into()).ok_or_else(|| route.unknown_resource())?;
    // The dot keeps a core kind apart from a custom one of the same name.
    let object = format!("{}.{}/{}", kind.plural, kind.group, route.name);
    let namespace = Some(route.namespace.clone()).filter(|namespace| !namespace.is_empty());
    let stored = explain::resolve(view, &object, namespace.as_deref())?;
    let has_logs = logs::is_offered(view, route, stored);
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
            .actions { (object_buttons(view, route, stored)) (action::buttons(view, route, stored)) }
        }
        nav.tabs aria-label="Tabs" {
            @for (tab, label) in tabs.into_iter().filter(|(tab, _)| has_logs || *tab != Tab::Logs) {
                a href=(Route::object(&stored.key, tab).href()) aria-current=[(tab == route.tab).then_some("page")] { (label) }
            }
        }
        @match route.tab {
            Tab::Summary => {
                (diagnosis(view, route, &Question { object: Some(object), namespace, ..Question::default() })?)
                @if route.resource == "pods" { (pod::summary(view, route, stored, samples)) }
                @if route.resource == "configmaps" { (data::of_config_map(route, stored)?) }
                @if route.resource == "secrets" { (data::of_secret(view, route, stored)?) }
                @if route.resource == "persistentvolumeclaims" { (volumes::usage_card(view, reports, stored)) }
                (graph::cards(view, history, stored))
                @if route.resource == "services" { (pods::of_service(view, route, history, stored)) }
                @if route.resource == "nodes" { (pods::of_node(view, route, history, stored)) } @else { (related(view, stored)) }
                (events::recent(view, stored))
                (details(view, kind, stored)?)
            },
            Tab::Yaml => (manifest(stored)?),
            Tab::Events => (events::tab(view, stored)),
            Tab::History => section.card { (changes::render(view, route, &Query { object: Some(object), namespace, limit: 30, diffs: true, since_seconds: None }, &|_| true)) },
            Tab::Logs => (logs::tab(view, route, stored)),
        }
    })
}

fn diagnosis(view: &Inspector<'_>, route: &Route, question: &Question) -> Result<Html, Status> {
    let report = explain::why(view, question)?;
    Ok(html! {
        section.card {
            header { h2 { "Diagnosis" } span.muted { code { "barque why" } } }
            @if report.findings.is_empty() {
                p.verdict.(if report.unchecked.is_empty() { "good" } else { "neutral" }) { (report.summary) }
            }
            @for (index, one) in report.findings.iter().enumerate() {
                (finding_with_buttons(one, index == 0, &fix_buttons(view, route, one)))
            }
            (unchecked(&report.unchecked))
            @if !report.checks.is_empty() {
                p.note { "In a terminal, " code { "barque why" } " also reads logs, tries admission and probes the network." }
            }
        }
    })
}

fn related<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Html {
    let items = tree::branches(view, stored);
    html! {
        @if !is_empty(&items) {
            section.card data-key="related" { header { h2 { "Related objects" } } ul.tree.flat { (items) } }
        }
    }
}

fn details(view: &Inspector<'_>, kind: &Kind, stored: &Stored) -> Result<Html, Status> {
    let basic = summaries::of::<Basic>(stored);
    let annotations = shown(stored)?["metadata"]["annotations"].take();
    let mut annotations: Vec<(&String, &Value)> = annotations.as_object().into_iter().flatten().collect();
    annotations.retain(|(key, _)| *key != diff::LAST_APPLIED);
    Ok(html! {
        .columns data-key="details" {
            section.card {
                header { h2 { "Details" } }
                dl.fields {
                    @for (title, text) in table::fields(view, kind, stored).into_iter().filter(|(_, text)| text != "<none>") {
                        dt { (title) } dd { (table::field(view, stored, &title, &text)) }
                    }
                    @if stored.key.resource.as_str() == "nodes" { (nodes::capacity(view, stored)) }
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
                    .scroll { table.wrapped.stacked.conditions { tbody { @for one in &basic.status.conditions.0 { tr {
                        td.term { (one.r#type) } td.term { (one.status) }
                        td.muted { @if one.message.is_empty() { (one.reason) } @else { (objects::log_text::plain(&one.message)) } }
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

fn manifest(stored: &Stored) -> Result<Html, Status> {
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
