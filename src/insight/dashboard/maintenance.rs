//! The card of a rolling reboot or upgrade, and of the schedule of reboots.

use jiff::{SignedDuration, Timestamp};
use maintenance_model::api::{MachineStatus, OperationStatus, State, Status};
use maintenance_model::table::{self, Rows};
use maud::{Html, html};
use objects::columns::human_duration;

use crate::widgets::{Tone, pill, prose};

const ROWS_MAX: usize = 20;
/// How long the overview shows an operation that has ended.
const RECENT: SignedDuration = SignedDuration::from_hours(1);

/// The card for the overview; nothing unless an operation is under way or has just ended.
pub fn current(status: &Status, now: Timestamp) -> String {
    let Some(operation) = &status.operation else { return String::new() };
    if operation.ended_at.is_some_and(|end| now.duration_since(end) > RECENT) {
        return String::new();
    }
    card(status, now)
}

/// The card with the present or last operation, and the schedule; nothing without either.
pub fn card(status: &Status, now: Timestamp) -> String {
    if status.operation.is_none() && status.schedule.is_none() {
        return String::new();
    }
    let card = html! {
        section.card data-key="maintenance" {
            header { h2 { "Reboots and upgrades" } span.muted { code { "barque maintenance status" } } }
            @if let Some(operation) = &status.operation { (details(operation, now)) }
            @if status.schedule.is_some() { p.note { (prose(&table::schedule_sentences(status, now).join(" "))) } }
        }
    };
    card.into_string()
}

fn details(operation: &OperationStatus, now: Timestamp) -> Html {
    let tone = match operation.state {
        State::Running | State::Cancelled => Tone::Neutral,
        State::Succeeded => Tone::Good,
        State::Returning | State::Returned => Tone::Warning,
        State::Halted => Tone::Bad,
    };
    let rows = Rows::of(operation, ROWS_MAX);
    html! {
        p.verdict.(tone.class()) { (prose(&table::headline(operation))) }
        @if !rows.shown.is_empty() {
            .scroll { table.stacked.wrapped {
                thead { tr { @for title in ["Machine", "Role", "Release", "Step", "For", "Detail"] { th { (title) } } } }
                tbody { @for machine in &rows.shown { (row(machine, now)) } }
            } }
        }
        @if let Some(totals) = &rows.totals { p.note { (totals) } }
        @if !operation.log.is_empty() {
            .value { pre tabindex="0" { @for line in &operation.log { (explain::text::printable(line)) "\n" } } }
        }
        @if let Some(next) = &operation.next { p.note { strong { "Next: " } (prose(next)) } }
    }
}

fn row(machine: &MachineStatus, now: Timestamp) -> Html {
    let tone = if machine.is_finished && machine.note.is_none() {
        Tone::Good
    } else if table::is_active(machine) {
        Tone::Warning
    } else {
        Tone::Neutral
    };
    html! {
        tr data-key=(machine.name) {
            td.term { (machine.name) }
            td.term { (table::role(machine)) }
            td.term { (machine.release) }
            td.term { (pill(tone, &machine.step)) }
            td.term { @if let Some(seconds) = table::step_seconds(machine, now) { (human_duration(seconds)) } }
            td { @if let Some(note) = &machine.note { (prose(note)) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MARKUP: &str = "<img src=x>";

    fn status(ended_at: Option<Timestamp>) -> Status {
        let machine = json!({"name": "n1", "release": MARKUP, "step": "draining", "note": MARKUP});
        let operation = json!({
            "id": "a", "kind": "reboot", "startedAt": Timestamp::UNIX_EPOCH, "endedAt": ended_at, "state": "halted",
            "reason": MARKUP, "next": MARKUP, "log": [MARKUP], "machines": [machine],
        });
        serde_json::from_value(json!({"operation": operation})).unwrap()
    }

    #[test]
    fn text_of_machines_stays_text() {
        let html = card(&status(None), Timestamp::UNIX_EPOCH);
        assert_eq!(html.matches("&lt;img src=x&gt;").count(), 5, "{html}");
        assert!(!html.contains(MARKUP), "{html}");
    }

    #[test]
    fn overview_forgets_an_operation_an_hour_after_its_end() {
        let next_day = Timestamp::constant(86_400, 0);
        let ended = status(Some(Timestamp::UNIX_EPOCH));
        assert!(current(&status(None), next_day).contains("draining"));
        assert!(current(&ended, Timestamp::constant(60, 0)).contains("draining"));
        assert_eq!(current(&ended, next_day), "");
        assert!(card(&ended, next_day).contains("draining"));
        assert_eq!(card(&Status::default(), next_day), "");
    }
}
