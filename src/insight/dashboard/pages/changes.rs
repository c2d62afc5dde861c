//! Entries of the journal, the newest first.

use explain::Inspector;
use explain::history::{Query, history};
use maud::{Markup, html};

use crate::widgets::{Tone, chip, empty};

pub(super) fn render(view: &Inspector<'_>, query: Query) -> Markup {
    let history = match history(view, &query) {
        Ok(history) => history,
        Err(status) => return empty(Tone::Neutral, "No history", &status.message),
    };
    let class = |line: &str| match line.chars().next() {
        Some('+') => "added",
        Some('-') => "removed",
        _ => "same",
    };
    html! {
        @if history.changes.is_empty() { (empty(Tone::Neutral, "No changes", "The journal keeps up to seven days.")) }
        @for change in history.changes.iter().rev() {
            .change data-key=(change.revision) {
                p.row {
                    @if query.object.is_none() {
                        @if view.lookup(&change.object.key()).found().is_some() { (chip(&change.object)) }
                        @else { span.chip { (change.object) } }
                    }
                    span { (change.action()) }
                    time.state.muted datetime=(change.time) title=(change.time) { (view.age(Some(change.time))) " ago" }
                }
                @if !change.diff.is_empty() {
                    pre.diff tabindex="0" { @for line in &change.diff { span.(class(line)) { (line) "\n" } } }
                }
            }
        }
    }
}
