//! The progress of an operation on stderr: a table that is redrawn on a terminal, and a line for each change elsewhere.

use std::collections::BTreeMap;
use std::io::Write;

use explain::text::printable;
use jiff::Timestamp;
use maintenance_model::api::{MachineStatus, OperationStatus};
use maintenance_model::table::headline;

use super::table;

const CLOSING_IS_SAFE: &str = "Closing this command stops nothing: the cluster continues by itself.";
const OUTAGE: &str = "No master answers, or there is no quorum. Waiting for the masters.";
/// The lines of a table that leave room for two more and the cursor on a terminal of 24 lines. The cursor cannot return
/// to a line that has scrolled away.
const TABLE_LINES_MAX: usize = 21;
/// A line that wraps on a narrow terminal would leave parts of the old table behind.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

pub struct Screen {
    is_terminal: bool,
    /// The lines that the terminal shows.
    drawn_lines: usize,
    last: Option<OperationStatus>,
    has_outage: bool,
}

impl Screen {
    pub fn new() -> Self {
        let is_terminal = base::platform::is_ansi_terminal(&std::io::stderr());
        if !is_terminal {
            write(&format!("{CLOSING_IS_SAFE}\n"));
        }
        Self { is_terminal, drawn_lines: 0, last: None, has_outage: false }
    }

    pub fn show(&mut self, operation: &OperationStatus) {
        if !self.is_terminal {
            if self.has_outage {
                log("The masters answer again.");
            }
            for line in changes(self.last.as_ref(), operation) {
                log(&line);
            }
        }
        self.last = Some(operation.clone());
        self.has_outage = false;
        self.redraw();
    }

    /// Keeps the last table, and says that it may be out of date.
    pub fn show_outage(&mut self) {
        if !self.is_terminal && !self.has_outage {
            log(OUTAGE);
        }
        self.has_outage = true;
        self.redraw();
    }

    /// Removes the table from a terminal.
    pub fn erase(&mut self) {
        write(&self.eraser());
        self.drawn_lines = 0;
    }

    fn redraw(&mut self) {
        if self.is_terminal {
            let frame = frame(self.last.as_ref(), self.has_outage, base::clock::now());
            write(&format!("{}{WRAP_OFF}{frame}{WRAP_ON}", self.eraser()));
            self.drawn_lines = frame.lines().count();
        }
    }

    /// Moves the cursor to the table's first line, and clears the screen from there.
    fn eraser(&self) -> String {
        if self.drawn_lines == 0 { String::new() } else { format!("\r\x1b[{}A\x1b[J", self.drawn_lines) }
    }
}

/// A reader that has gone is no error.
fn write(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

fn log(line: &str) {
    write(&format!("{} {}\n", base::clock::now().strftime("%H:%M:%S"), printable(line)));
}

/// The text on a terminal.
fn frame(operation: Option<&OperationStatus>, has_outage: bool, now: Timestamp) -> String {
    let table = operation.map(|operation| table::render_within(operation, now, TABLE_LINES_MAX)).unwrap_or_default();
    format!("{table}{}\n{CLOSING_IS_SAFE}\n", if has_outage { OUTAGE } else { "" })
}

/// One line for each change. At first, the machines that only wait for their turn are left out.
fn changes(before: Option<&OperationStatus>, operation: &OperationStatus) -> Vec<String> {
    let earlier = before.iter().flat_map(|before| &before.machines);
    let earlier: BTreeMap<&str, &MachineStatus> = earlier.map(|machine| (machine.name.as_str(), machine)).collect();
    let mut lines = Vec::new();
    for machine in &operation.machines {
        let has_changed = match earlier.get(machine.name.as_str()) {
            Some(earlier) => earlier.step != machine.step || earlier.note != machine.note,
            None => maintenance_model::table::is_active(machine),
        };
        if has_changed {
            let note = machine.note.as_ref().map(|note| format!(" ({note})")).unwrap_or_default();
            lines.push(format!("{}: {}{note}", machine.name, machine.step));
        }
    }
    if before.is_some_and(|before| before.state != operation.state) {
        lines.push(headline(operation));
    }
    lines
}

#[cfg(test)]
mod tests {
    use maintenance_model::api::State;

    use super::*;
    use crate::admin::maintenance::table::tests::{NOW, operation};

    #[test]
    fn frame_fits_a_terminal_of_80_by_24_whatever_the_cluster() {
        for count in [1, 5, 18, 500] {
            let mut operation = operation(count);
            operation.reason = Some("reason ".repeat(300));
            for machine in &mut operation.machines {
                machine.name += &"n".repeat(200);
                machine.release = "1".repeat(64);
                machine.step = "waiting for a replacement".into();
                machine.note = Some(format!("{} {}", "x".repeat(200), "long note ".repeat(50)));
            }
            let frame = frame(Some(&operation), true, NOW);
            assert!(frame.lines().count() < 24, "{frame}");
            assert!(frame.lines().all(|line| line.chars().count() < 80), "{frame}");
            assert!(frame.contains("MACHINE") && frame.contains(OUTAGE) && frame.contains("stops nothing"), "{frame}");
        }
    }

    #[test]
    fn log_has_one_line_for_each_change() {
        let before = operation(3);
        assert_eq!(changes(None, &before), ["n0: draining (pod shop/web-1 is moving)"]);
        assert!(changes(Some(&before), &before).is_empty());

        let mut after = before.clone();
        after.machines[0].note = None;
        after.state = State::Halted;
        after.reason = Some("n0 has not booted".into());
        assert_eq!(changes(Some(&before), &after), ["n0: draining", "The reboot has halted: n0 has not booted"]);
    }
}
