//! The parts of a pod's page: its containers, and the log of the one that fails.

use explain::Inspector;
use explain::text::quoted;
use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use maud::{Html, html};
use objects::log_text;
use placement::Amounts;
use state::Stored;

use super::{environment, logs};
use crate::containers::{self, Container, Role, Trouble};
use crate::logs::LogSlot;
use crate::route::Route;
use crate::usage::{Metric, Samples};
use crate::widgets::{meter, pill};

pub(super) fn summary(view: &Inspector<'_>, route: &Route, stored: &Stored, samples: &Samples) -> Html {
    let (pod, may_read_logs) = (stored.typed::<Pod>().unwrap_or_default(), view.allows("get", &stored.key, "log"));
    let failing =
        containers::failing(&pod, view.now).filter(|(_, trouble)| may_read_logs && *trouble != Trouble::CannotStart);
    let may_exec = view.allows("create", &stored.key, "exec");
    html! {
        @if let Some((name, trouble)) = failing {
            @let slot = match trouble {
                _ if !route.has_current_client() => LogSlot::Full,
                Trouble::Restarted | Trouble::Recovered => LogSlot::PreviousTail,
                _ => LogSlot::Tail,
            };
            @let previous = slot == LogSlot::PreviousTail;
            section.card data-key="log" {
                header {
                    h2 { "Log of " (name) @if previous { " before its restart" } }
                    a href=(logs::href(stored, name, previous)) { "Open log" }
                }
                (slot.placeholder(name))
            }
        }
        section.card data-key="containers" {
            header { h2 { "Containers" } }
            @for one in containers::all(&pod) {
                @let (tone, condition) = one.condition();
                .container.fields data-key=(one.name) {
                    p.row {
                        strong.name { (one.name) }
                        @match one.role {
                            Role::Main => {},
                            Role::Init => span.count { "init" },
                            Role::Sidecar => span.count { "sidecar" },
                            Role::Ephemeral => span.count { "ephemeral" },
                        }
                        (pill(tone, condition))
                        @if may_read_logs && one.has_log() { a.state href=(logs::href(stored, one.name, false)) { "Logs" } }
                    }
                    dl { (facts(view, &one)) }
                    dl { @for metric in Metric::ALL { (usage(&one, metric, samples)) } }
                    @if may_exec && one.state().is_some_and(|state| state.running.is_some()) { (shell(stored, one.name)) }
                }
            }
        }
        (environment::card(view, &stored.key.namespace, &pod))
    }
}

/// The dashboard has no terminal, so it offers the command that opens one.
fn shell(pod: &Stored, container: &str) -> Html {
    let [namespace, name, container] = [&*pod.key.namespace, &*pod.key.name, container].map(quoted);
    let command = format!("kubectl exec -it -n {namespace} {name} -c {container} -- sh");
    html! {
        dl.shell {
            dt { "Shell" }
            dd.command { code { (command) } button.small type="button" data-copy=(command) { "Copy" } }
        }
    }
}

fn facts(view: &Inspector<'_>, container: &Container<'_>) -> Html {
    let ports = container.spec.and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    let started = container.state().and_then(|state| state.running.as_ref()?.started_at.as_ref());
    let restarts = container.status.map_or(0, |status| status.restart_count);
    html! {
        dt { "Image" } dd { code title=[container.status.map(|status| &status.image_id)] { (container.image) } }
        @if !ports.is_empty() { dt { "Ports" } dd.chips { @for one in ports { (port(one)) } } }
        @if let Some(time) = started { dt { "Started" } dd { (view.age(Some(time.0))) " ago" } }
        @if restarts > 0 { dt { "Restarts" } dd { (restarts) } }
        @if let Some(exit) = container.last_exit() {
            dt { "Last exit" }
            dd {
                "code " (exit.exit_code)
                @if let Some(reason) = &exit.reason { " (" (reason) ")" }
                @if let Some(time) = &exit.finished_at { ", " (view.age(Some(time.0))) " ago" }
            }
            @if let Some(message) = exit.message.as_deref().filter(|message| !message.is_empty()) {
                dt { "Message" } dd.termination { (log_text::plain(message).trim()) }
            }
        }
    }
}

fn port(port: &ContainerPort) -> Html {
    html! {
        span.chip {
            @if let Some(name) = &port.name { span.kind { (name) } " " }
            (port.container_port) "/" (port.protocol.as_deref().unwrap_or("TCP"))
            @if let Some(host) = port.host_port.filter(|host| *host != 0) { ", host port " (host) }
        }
    }
}

/// What a container uses, requests and is limited to; nothing if none of these is known.
fn usage(container: &Container<'_>, metric: Metric, samples: &Samples) -> Html {
    let resources = container.spec.and_then(|spec| spec.resources.as_ref());
    let lists = [resources.and_then(|all| all.requests.as_ref()), resources.and_then(|all| all.limits.as_ref())];
    let [request, limit] =
        lists.map(Amounts::of).map(|all| Some(metric.pick(all.cpu_milli, all.memory)).filter(|value| *value > 0));
    let is_running = container.state().is_some_and(|state| state.running.is_some());
    let used = samples.get(container.name).filter(|_| is_running).and_then(|load| load.get(metric));
    let parts = [(used, "used"), (request, "requested"), (limit, "limit")].into_iter();
    let parts: Vec<String> =
        parts.filter_map(|(value, what)| Some(format!("{} {what}", metric.amount(value?)))).collect();
    html! {
        @if !parts.is_empty() {
            dt { (metric.title()) }
            dd { (parts.join(" · ")) @if let Some(limit) = used.and(limit) { (meter(used, request, limit)) } }
        }
    }
}
