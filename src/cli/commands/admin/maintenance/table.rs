//! An operation and the schedule as text for 80 columns. Pure.

use explain::text::{printable, shortened};
use jiff::Timestamp;
use maintenance_model::api::{MachineStatus, OperationStatus, Status};
use maintenance_model::table::{Rows, headline, role, schedule_sentences};
use objects::columns::human_duration;

use crate::args::help::wrap;
use crate::output::aligned;

/// One column stays free, because some terminals wrap a full line.
const WIDTH: usize = 79;
/// The most rows of a table that is printed once.
const ROWS_MAX: usize = 40;
/// With an ellipsis each, the role, the duration and the gaps, these fill a line.
const NAME_CHARS_MAX: usize = 24;
const RELEASE_CHARS_MAX: usize = 10;
const STEP_CHARS_MAX: usize = 16;
/// The most lines of the headline, and of a note, in a table of limited height.
const BRIEF_LINES_MAX: usize = 2;
/// Stands for a space at which no line may end. Printable text has no such character.
const UNBROKEN_SPACE: &str = "\0";

/// The whole report of an operation.
pub fn render(operation: &OperationStatus, now: Timestamp) -> String {
    // The schedule is no user, and not everybody may see the user's name.
    let by = operation.started_by.as_ref().map(|user| format!(" by {user}")).unwrap_or_default();
    let start = operation.started_at.strftime("%Y-%m-%d %H:%M");
    let mut text = paragraph("", &format!("Operation {}, started{by} at {start} UTC", operation.id));
    text += &machines(&Rows::of(operation, ROWS_MAX), now, usize::MAX);
    text.push('\n');
    text += &paragraph("", &headline(operation));
    if !operation.log.is_empty() {
        text += "Last log lines:\n";
        for line in &operation.log {
            text += &format!("  {}\n", printable(line));
        }
    }
    if let Some(next) = &operation.next {
        text += &paragraph("Next: ", next);
    }
    text
}

/// The headline and as many machines as fit into `lines_max` lines.
pub fn render_within(operation: &OperationStatus, now: Timestamp, lines_max: usize) -> String {
    let heading = first_lines(&paragraph("", &headline(operation)), BRIEF_LINES_MAX);
    let mut rows_max = lines_max;
    loop {
        let text = heading.clone() + &machines(&Rows::of(operation, rows_max), now, BRIEF_LINES_MAX);
        if text.lines().count() <= lines_max || rows_max == 0 {
            return text.lines().take(lines_max).map(|line| cell(line, WIDTH - 1) + "\n").collect();
        }
        rows_max -= 1;
    }
}

pub fn render_schedule(status: &Status, now: Timestamp) -> String {
    schedule_sentences(status, now).iter().map(|sentence| paragraph("", sentence)).collect()
}

/// The table of machines, with each note below its row.
fn machines(rows: &Rows<'_>, now: Timestamp, note_lines_max: usize) -> String {
    let cells = rows.shown.iter().map(|machine| cells(machine, now)).collect();
    let table = aligned(["machine", "role", "release", "step", "for"], cells);
    let mut lines = table.lines();
    let mut text = format!("{}\n", lines.next().unwrap_or_default());
    for (line, machine) in lines.zip(&rows.shown) {
        text += &format!("{line}\n");
        if let Some(note) = &machine.note {
            text += &first_lines(&paragraph("    ", note), note_lines_max);
        }
    }
    if let Some(totals) = &rows.totals {
        text += &paragraph("", totals);
    }
    text
}

fn cells(machine: &MachineStatus, now: Timestamp) -> [String; 5] {
    let seconds = maintenance_model::table::step_seconds(machine, now);
    [
        cell(&machine.name, NAME_CHARS_MAX),
        role(machine).to_owned(),
        cell(&machine.release, RELEASE_CHARS_MAX),
        cell(&machine.step, STEP_CHARS_MAX),
        seconds.map(human_duration).unwrap_or_default(),
    ]
}

fn cell(text: &str, characters_max: usize) -> String {
    shortened(&printable(text), characters_max)
}

/// Wraps a text that may come from a machine. The lines after the first are indented by the length of `prefix`.
pub fn paragraph(prefix: &str, text: &str) -> String {
    let indent = " ".repeat(prefix.len());
    // The last column is left for the ellipsis of a table of limited height.
    let width = WIDTH - 1 - prefix.len();
    let wrapped = wrap(&with_unbroken_commands(&printable(text), width), width).replace(UNBROKEN_SPACE, " ");
    format!("{prefix}{}\n", wrapped.replace('\n', &format!("\n{indent}")))
}

/// Marks the spaces between backticks, so that a command that fits a line can be copied in one piece.
fn with_unbroken_commands(text: &str, width: usize) -> String {
    let mut parts = Vec::new();
    for (index, part) in text.split('`').enumerate() {
        let is_command = index % 2 == 1 && part.len() + 2 < width;
        parts.push(if is_command { part.replace(' ', UNBROKEN_SPACE) } else { part.to_owned() });
    }
    parts.join("`")
}

/// The first lines of a text, with an ellipsis if it has more.
fn first_lines(text: &str, lines_max: usize) -> String {
    let kept: Vec<&str> = text.lines().take(lines_max).collect();
    let ellipsis = if text.lines().count() > lines_max { "…" } else { "" };
    format!("{}{ellipsis}\n", kept.join("\n"))
}

#[cfg(test)]
pub mod tests {
    use maintenance_model::api::{Kind, State};

    use super::*;

    pub const NOW: Timestamp = Timestamp::constant(90, 0);

    /// A reboot that drains the first of its nodes.
    pub fn operation(count: usize) -> OperationStatus {
        let node = |index: usize| MachineStatus {
            name: format!("n{index}"),
            node: Some(format!("n{index}")),
            release: "0.5.0".into(),
            step: "waiting".into(),
            ..MachineStatus::default()
        };
        let mut machines: Vec<MachineStatus> = (0..count).map(node).collect();
        machines[0].step = "draining".into();
        machines[0].since = Some(Timestamp::UNIX_EPOCH);
        machines[0].note = Some("pod shop/web-1 is moving".into());
        OperationStatus {
            id: "a".into(),
            kind: Kind::Reboot,
            release: None,
            started_by: Some("ann".into()),
            started_at: Timestamp::UNIX_EPOCH,
            ended_at: None,
            state: State::Running,
            reason: None,
            next: None,
            log: Vec::new(),
            machines,
        }
    }

    #[test]
    fn halted_operation_ends_with_reason_log_and_next_command() {
        let operation = OperationStatus {
            state: State::Halted,
            reason: Some("n0 has failed".into()),
            log: vec!["\x1b[31mpanic".into()],
            next: Some("barque maintenance resume".into()),
            ..operation(2)
        };
        let expected = "\
Operation a, started by ann at 1970-01-01 00:00 UTC
MACHINE  ROLE  RELEASE  STEP      FOR
n0       node  0.5.0    draining  90s
    pod shop/web-1 is moving
n1       node  0.5.0    waiting

The reboot has halted: n0 has failed
Last log lines:
  \\u{1b}[31mpanic
Next: barque maintenance resume
";
        assert_eq!(render(&operation, NOW), expected);
    }

    #[test]
    fn command_is_not_split_between_lines() {
        let start = "x".repeat(60);
        let text = paragraph("Next: ", &format!("{start} `barque maintenance resume`."));
        assert_eq!(text, format!("Next: {start}\n      `barque maintenance resume`.\n"));
    }

    #[test]
    fn large_cluster_shows_only_active_machines_and_totals() {
        let expected = "\
The reboot is running.
MACHINE  ROLE  RELEASE  STEP      FOR
n0       node  0.5.0    draining  90s
    pod shop/web-1 is moving
300 machines: 1 draining, 299 waiting
";
        assert_eq!(render_within(&operation(300), NOW, 21), expected);
    }
}
