//! The parts that pages share.

use explain::{Finding, Inspector, ObjectRef, Severity};
use maud::{Html, ToHtml, html};
use objects::Key;

use crate::editor::create_button;
use crate::route::{Route, Tab};

/// The rows of one page of a list.
const ROWS: usize = 50;

/// How something is doing. Each has a symbol besides its color.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warning,
    Good,
    Neutral,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Good => "good",
            Self::Neutral => "neutral",
        }
    }
}

pub(crate) fn pill(tone: Tone, text: impl ToHtml) -> Html {
    html! { span.pill.(tone.class()) { (text) } }
}

/// A figure of the overview.
pub(crate) fn tile(href: &str, tone: Tone, label: &str, (good, all): (usize, usize), detail: impl ToHtml) -> Html {
    let percent = good as f64 * 100.0 / all.max(1) as f64;
    html! {
        a.tile.(tone.class()) href=(href) {
            span.label { (label) } strong { (good) span.of { " / " (all) } } span.detail { (detail) }
            svg.gauge viewBox="0 0 40 40" aria-hidden="true" {
                circle cx="20" cy="20" r="16" {}
                circle.part cx="20" cy="20" r="16" pathLength="100" stroke-dasharray=(format!("{percent:.1} 100")) {}
            }
        }
    }
}

/// A bar for a part of a whole, with a mark for a second part.
pub(crate) fn meter(part: Option<i64>, mark: Option<i64>, whole: i64) -> Html {
    let percent = |value: i64| (value as f64 * 100.0 / whole.max(1) as f64).clamp(0.0, 100.0);
    let width = |value: i64| format!("{:.1}%", percent(value));
    html! {
        svg.meter.full[part.or(mark).is_some_and(|value| percent(value) >= 90.0)] aria-hidden="true" {
            rect.track width="100%" height="100%" {}
            @if let Some(mark) = mark { rect.reserved width=(width(mark)) height="100%" {} }
            @if let Some(part) = part { rect.used width=(width(part)) y="25%" height="50%" {} }
        }
    }
}

/// A link to an object, with its name as the text.
pub(crate) fn link(key: &Key) -> Html {
    html! { a href=(Route::object(key, Tab::Summary).href()) { (key.name) } }
}

/// As [`link`], but only the name if the object is gone or hidden.
pub(crate) fn link_if_readable(view: &Inspector<'_>, key: &Key) -> Html {
    html! { @if view.lookup(key).found().is_some() { (link(key)) } @else { (key.name) } }
}

/// A link to an object, with its kind and namespace.
pub(crate) fn chip(object: &ObjectRef) -> Html {
    html! {
        a.chip href=(Route::object(&object.key(), Tab::Summary).href()) {
            span.kind { (object.kind) } " "
            @if !object.namespace.is_empty() { (object.namespace) "/" }
            (object.name)
        }
    }
}

/// A text whose parts between backticks are code.
pub(crate) fn prose(text: &str) -> Html {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// A finding of `why`, in the words of the command.
pub(crate) fn finding<C>(finding: &Finding<C>, is_open: bool) -> Html {
    finding_with_buttons(finding, is_open, &Html::default())
}

pub(crate) fn is_empty(html: &Html) -> bool {
    html.clone().into_string().is_empty()
}

/// As [`finding`], with buttons that apply the fix.
pub(crate) fn finding_with_buttons<C>(finding: &Finding<C>, is_open: bool, buttons: &Html) -> Html {
    const CHIPS: usize = 6;
    let tone = if finding.severity == Severity::Problem { Tone::Bad } else { Tone::Neutral };
    html! {
        details.finding.(tone.class()) open[is_open] data-key=(finding.summary) {
            summary {
                span.headline { (finding.summary) }
                @if finding.affected_count > 1 { span.count { (finding.affected_count) " objects" } }
            }
            dl {
                @if !finding.evidence.is_empty() {
                    dt { "Evidence" }
                    dd { @for fact in &finding.evidence { p { (prose(fact)) } } }
                }
                @if !finding.log.is_empty() {
                    dt { "Log" }
                    dd { pre.diff tabindex="0" { @for line in &finding.log { (line) "\n" } } }
                }
                @if !finding.affected.is_empty() {
                    dt { "Affects" }
                    dd.chips {
                        @for object in finding.affected.iter().take(CHIPS) { (chip(object)) }
                        @if finding.affected_count > CHIPS { span.muted { "and " (finding.affected_count - CHIPS) " more" } }
                    }
                }
                @if !finding.remedy.is_empty() { dt { "Fix" } dd { (prose(&finding.remedy)) } }
                @if !is_empty(buttons) { dd.fixes { (buttons) } }
                @if let Some(command) = &finding.command {
                    dt { @if finding.command_fixes { "Run to fix" } @else { "Run" } }
                    dd.command { code { (command) } button.small type="button" data-copy=(command) { "Copy" } }
                }
            }
        }
    }
}

/// The lines of a unified diff, colored by their signs.
pub(crate) fn diff(lines: &[String]) -> Html {
    let class = |line: &str| match line.chars().next() {
        Some('+') => "added",
        Some('-') => "removed",
        _ => "same",
    };
    html! { pre.diff tabindex="0" { @for line in lines { span.(class(line)) { (line) "\n" } } } }
}

/// What `why` could not examine.
pub(crate) fn unchecked(all: &[String]) -> Html {
    html! { @for what in all { p.note { "Not checked: " (what) } } }
}

pub(crate) fn empty(tone: Tone, title: &str, detail: &str) -> Html {
    html! { .empty.(tone.class()) { strong { (title) } p { (prose(detail)) } } }
}

/// A page that could not be shown.
pub fn error(title: &str, detail: &str) -> String {
    html! { .card role="alert" { (empty(Tone::Warning, title, detail)) } }.into_string()
}

/// In place of a list without rows.
pub(crate) fn no_match(route: &Route) -> Html {
    let detail =
        if route.search.is_empty() { "There are none that you may list." } else { "Nothing matches the filter." };
    empty(Tone::Neutral, "Nothing here", detail)
}

/// The field that filters a list.
pub(crate) fn search_field(route: &Route) -> Html {
    html! { input type="search" name="search" value=(route.search) placeholder="Filter" aria-label="Filter" autocomplete="off"; }
}

/// The selector of the caller's namespaces; nothing if they have none. The script remembers the choice.
pub(crate) fn namespace_selector(view: &Inspector<'_>, route: &Route) -> Html {
    let namespaces = view.namespaces();
    html! {
        @if !namespaces.is_empty() {
            select name="namespace" aria-label="Namespace" {
                option value="" { @if view.may_list("namespaces", "") { "All namespaces" } @else { "All your namespaces" } }
                @for name in namespaces { option selected[name == route.namespace] { (name) } }
            }
        }
    }
}

/// The heading of a list, with its filters.
pub(crate) fn list_heading(view: &Inspector<'_>, route: &Route, title: &str, is_namespaced: bool) -> Html {
    html! {
        header.heading {
            h1 { (title) }
            .filters {
                @if is_namespaced { (namespace_selector(view, route)) }
                (search_field(route))
                (create_button(view, route))
            }
        }
    }
}

/// The rows of the route's page, and the links to the others.
pub(crate) fn paged<'r, T>(route: &Route, rows: &'r [T]) -> (&'r [T], Html) {
    let from = if route.from < rows.len() { route.from } else { 0 };
    let to = rows.len().min(from + ROWS);
    let href = |from: usize| Route { from, ..route.clone() }.href();
    let pager = html! {
        @if rows.len() > to - from {
            nav.pager aria-label="Pages" {
                span.muted { (from + 1) "–" (to) " of " (rows.len()) }
                @if from > 0 { a.button href=(href(from.saturating_sub(ROWS))) { "Previous" } }
                @if to < rows.len() { a.button href=(href(to)) { "Next" } }
            }
        }
    };
    (&rows[from..to], pager)
}
