//! The buttons that open the editor, for callers who may make the change, and those that replace the command of a finding.

use explain::{Finding, Inspector, KubectlCall};
use maud::{Html, html};
use objects::{Key, Kind};
use serde_json::json;
use state::Stored;

use super::proposal::Proposal;
use crate::action;
use crate::route::{Page, Route, Tab};

/// The subcommands of kubectl whose change can be made in the editor.
const EDITING_VERBS: [&str; 6] = ["edit", "patch", "annotate", "scale", "rollout resume", "rollout undo"];
/// On a page of many kinds, the permission to create one of these stands for all.
const COMMON_RESOURCES: [&str; 3] = ["deployments.apps", "pods", "configmaps"];

fn button(label: &str, title: &str, proposal: &Proposal) -> Html {
    html! { button type="button" data-editor=(json!(proposal)) data-title=(title) { (label) } }
}

fn edit_button(view: &Inspector<'_>, stored: &Stored, label: &str) -> Option<Html> {
    if !view.allows("get", &stored.key, "") || !view.allows("update", &stored.key, "") {
        return None;
    }
    let name = view.name(&stored.key);
    let target = action::target(view, &name, &stored.meta().uid)?;
    Some(button(label, &format!("Edit {name}"), &Proposal::Edit { target, base: String::new(), text: String::new() }))
}

fn rollback_button(view: &Inspector<'_>, stored: &Stored) -> Option<Html> {
    if !action::may_roll_back(view, stored) {
        return None;
    }
    let name = view.name(&stored.key);
    let target = action::target(view, &name, &stored.meta().uid)?;
    Some(button("Roll back", &format!("Roll back {name}"), &Proposal::Rollback { target, revision: None }))
}

/// The buttons in the heading of an object's page.
pub(crate) fn object_buttons(view: &Inspector<'_>, route: &Route, stored: &Stored) -> Html {
    html! {
        @if action::has_editor(route) {
            (edit_button(view, stored, "Edit").unwrap_or_default())
            (rollback_button(view, stored).unwrap_or_default())
        }
    }
}

/// The buttons that do what the command of a finding does. Empty if there are none.
pub(crate) fn fix_buttons(view: &Inspector<'_>, route: &Route, finding: &Finding) -> Html {
    match finding.command.as_deref().and_then(KubectlCall::parse) {
        Some(call) if action::has_editor(route) => buttons_for_call(view, &call).unwrap_or_default(),
        _ => Html::default(),
    }
}

fn buttons_for_call(view: &Inspector<'_>, call: &KubectlCall<'_>) -> Option<Html> {
    if call.verb == "logs" {
        let pod = &explain::resolve(view, call.object, call.namespace).ok()?.key;
        if pod.resource.as_str() != "pods" || !view.allows("get", pod, "log") {
            return None;
        }
        return Some(html! { a.button href=(Route::object(pod, Tab::Logs).href()) { "Show the log" } });
    }
    if EDITING_VERBS.contains(&call.verb) {
        let stored = explain::resolve(view, call.object, call.namespace).ok()?;
        let label = format!("Edit {} {}", view.name(&stored.key).kind, stored.key.name);
        return Some(html! {
            (edit_button(view, stored, &label).unwrap_or_default())
            @if call.verb == "rollout undo" { (rollback_button(view, stored).unwrap_or_default()) }
        });
    }
    let resource = match call.verb {
        "create configmap" => "configmaps",
        "create secret generic" => "secrets",
        "create serviceaccount" => "serviceaccounts",
        _ => return None,
    };
    let kind = view.kind(&resource.into())?;
    let namespace = call.namespace?;
    if !may_create(view, resource, namespace) {
        return None;
    }
    let label = format!("Create {} {}", kind.kind, call.object);
    let proposal = Proposal::Create { namespace: namespace.to_owned(), text: skeleton(kind, call.object) };
    Some(button(&label, "Create objects", &proposal))
}

/// The button in the heading of the page of workloads, of all kinds, or of one kind. Empty on other pages.
pub(crate) fn create_button(view: &Inspector<'_>, route: &Route) -> Html {
    let is_list = matches!(route.page, Page::Workloads | Page::Objects) && route.resource != "events";
    if !is_list || !action::has_editor(route) {
        return Html::default();
    }
    let kind = view.kind(&route.resource.as_str().into());
    let is_allowed_in = |namespace: &str| match kind {
        Some(kind) => may_create(view, &route.resource, if kind.namespaced { namespace } else { "" }),
        None => COMMON_RESOURCES.iter().any(|resource| may_create(view, resource, namespace)),
    };
    let mut candidates = vec![route.namespace.clone()];
    if route.namespace.is_empty() {
        candidates = vec!["default".to_owned()];
        candidates.extend(view.namespaces().iter().map(ToString::to_string));
    }
    let Some(namespace) = candidates.into_iter().find(|namespace| is_allowed_in(namespace)) else {
        return Html::default();
    };
    let text = kind.map(|kind| skeleton(kind, "example")).unwrap_or_default();
    button("Create", "Create objects", &Proposal::Create { namespace, text })
}

fn may_create(view: &Inspector<'_>, resource: &str, namespace: &str) -> bool {
    view.allows("create", &Key::new(resource, namespace, ""), "")
}

/// The first lines of a new object.
fn skeleton(kind: &Kind, name: &str) -> String {
    let mut text =
        explain::diff::yaml(&json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": {"name": name}}));
    match kind.resource().as_str() {
        "configmaps" => text += "data:\n  KEY: VALUE\n",
        "secrets" => text += "stringData:\n  KEY: VALUE\n",
        _ => {}
    }
    text
}
