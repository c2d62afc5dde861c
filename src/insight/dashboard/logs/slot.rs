//! The place of a log in a master's page, and the HTML that the dashboard's server puts there.

use maud::{Html, html};

use super::batch::Batch;
use super::query::SEARCH_CHARACTERS_MAX;
use crate::route::Route;

/// The part of a log that a page wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSlot {
    /// Many lines, of the instance that the route names. Release 0.3.0 knows only this one.
    Full,
    /// The last lines of the current instance.
    Tail,
    /// The last lines of the previous one.
    PreviousTail,
}

impl LogSlot {
    fn name(self) -> &'static str {
        match self {
            Self::Full => "log",
            Self::Tail => "tail",
            Self::PreviousTail => "previous-tail",
        }
    }

    pub(crate) fn placeholder(self, container: &str) -> Html {
        html! { div data-slot=(self.name()) data-container=(container) {} }
    }

    /// The slot of a page, with the HTML before it, its container, and the HTML after it.
    pub fn find(page: &str) -> Option<(Self, [&str; 3])> {
        [Self::Full, Self::Tail, Self::PreviousTail].into_iter().find_map(|slot| {
            let (before, rest) = page.split_once(&format!(r#"<div data-slot="{}" data-container=""#, slot.name()))?;
            let (container, after) = rest.split_once(r#""></div>"#)?;
            Some((slot, [before, container, after]))
        })
    }

    /// The last lines of one pod's log, or the reason why there are none.
    pub fn excerpt(self, batch: Result<Batch, String>) -> String {
        let batch = batch.and_then(|mut batch| match batch.problems.pop_first() {
            Some((_, reason)) => Err(reason),
            None => Ok(batch),
        });
        let content = match batch {
            Err(reason) => html! { p.fields.muted { "There is no log to show: " (reason) } },
            Ok(batch) if batch.found.lines.is_empty() => html! { p.fields.muted { "The log is empty." } },
            Ok(batch) => html! {
                .log.tail[self != Self::Full] tabindex="0" data-follow { (batch.lines()) }
                @if batch.found.complete_from.is_some() {
                    p.note { "These are the last " (batch.found.lines.len()) " lines. The log has older ones." }
                }
            },
        };
        content.into_string()
    }

    /// The controls of the tab of logs, whose lines `logs.js` loads. A workload's page lists its pods in `#log-pods`.
    pub fn viewer(route: &Route, container: &str) -> String {
        let is_pod = route.resource == "pods";
        let key = format!("{}/{}/{container}/{}", route.namespace, route.name, route.previous);
        let viewer = html! {
            log-viewer class=(if is_pod { "card" } else { "card merged" }) data-key=(key) data-keep data-namespace=(route.namespace) data-name=(route.name)
                data-container=(container) data-previous[route.previous] {
                .controls {
                    input type="search" placeholder="Search the whole log" aria-label="Search the whole log"
                        autocomplete="off" maxlength=(SEARCH_CHARACTERS_MAX);
                    label { input type="checkbox" name="timestamps"; "Timestamps" }
                    button type="button" name="download" { "Download" }
                }
                ul.problems role="alert" {}
                .log tabindex="0" aria-label="Log" {
                    p.start {
                        span {}
                        button.small type="button" name="older" hidden { "Load older lines" }
                    }
                    .lines {}
                }
                footer {
                    span.state role="status" { "Loading…" }
                    span.scope {}
                    button.small type="button" name="newest" hidden { "Go to the newest lines" }
                }
            }
        };
        viewer.into_string()
    }
}
