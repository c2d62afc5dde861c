//! What the terminal and the dashboard both show of an operation: its sentences, and the choice of rows.

use jiff::{SignedDuration, Timestamp};

use crate::api::{Kind, MachineStatus, OperationStatus, State, Status};

/// The steps in which a machine only waits for other machines.
const IDLE_STEPS: [&str; 2] = ["waiting", "passed"];

/// The rows of a table of limited length.
#[derive(Debug)]
pub struct Rows<'a> {
    /// All machines if they fit, and otherwise the active ones.
    pub shown: Vec<&'a MachineStatus>,
    /// How many machines are at each step; `None` if all are shown.
    pub totals: Option<String>,
}

impl<'a> Rows<'a> {
    /// Chooses at most `rows_max` machines.
    pub fn of(operation: &'a OperationStatus, rows_max: usize) -> Self {
        let machines = &operation.machines;
        if machines.len() <= rows_max {
            return Self { shown: machines.iter().collect(), totals: None };
        }
        // Machines that say what they wait for come first: they hold up the operation.
        let active = || machines.iter().filter(|machine| is_active(machine));
        let with_note = active().filter(|machine| machine.note.is_some());
        let without_note = active().filter(|machine| machine.note.is_none());
        Self { shown: with_note.chain(without_note).take(rows_max).collect(), totals: Some(totals(machines)) }
    }
}

fn totals(machines: &[MachineStatus]) -> String {
    let mut counts: Vec<(&str, usize)> = Vec::new();
    for machine in machines {
        match counts.iter_mut().find(|(step, _)| *step == machine.step) {
            Some((_, count)) => *count += 1,
            None => counts.push((&machine.step, 1)),
        }
    }
    let counts: Vec<String> = counts.iter().map(|(step, count)| format!("{count} {step}")).collect();
    format!("{} machines: {}", machines.len(), counts.join(", "))
}

/// Whether the operation works on a machine, or is held up by it.
pub fn is_active(machine: &MachineStatus) -> bool {
    !machine.is_finished && (machine.note.is_some() || !IDLE_STEPS.contains(&machine.step.as_str()))
}

/// The roles of a machine, in words.
pub fn role(machine: &MachineStatus) -> &'static str {
    match (machine.is_master, &machine.node) {
        (true, Some(_)) => "master+node",
        (true, None) => "master",
        (false, _) => "node",
    }
}

/// How long an active machine has been at its step. The viewer's clock may be behind the leader's.
pub fn step_seconds(machine: &MachineStatus, now: Timestamp) -> Option<i64> {
    if !is_active(machine) {
        return None;
    }
    Some(now.duration_since(machine.since?).as_secs().max(0))
}

/// The word for an operation of this kind.
pub fn noun(kind: Kind) -> &'static str {
    match kind {
        Kind::Reboot => "reboot",
        Kind::Upgrade => "upgrade",
    }
}

/// The state of an operation in a sentence, with its reason.
pub fn headline(operation: &OperationStatus) -> String {
    let target = operation.release.as_ref().map(|release| format!(" to {release}")).unwrap_or_default();
    let are_all_skipped =
        !operation.machines.is_empty() && operation.machines.iter().all(|machine| machine.step == "skipped");
    let state = match operation.state {
        State::Running => "is running",
        State::Returning => "is being taken back",
        State::Halted => "has halted",
        State::Succeeded if are_all_skipped => "has ended with every machine skipped",
        State::Succeeded => "has succeeded",
        State::Returned => "has failed, and every machine runs its previous release",
        State::Cancelled => "was cancelled",
    };
    let end = operation.reason.as_ref().map_or(".".to_owned(), |reason| format!(": {reason}"));
    format!("The {}{target} {state}{end}", noun(operation.kind))
}

/// The schedule of reboots, its window and its problem.
pub fn schedule_sentences(status: &Status, now: Timestamp) -> Vec<String> {
    let Some(schedule) = &status.schedule else {
        let mut sentences = vec!["No reboots are scheduled.".to_owned()];
        sentences.extend(status.schedule_problem.clone());
        return sentences;
    };
    let length = SignedDuration::from_secs(i64::try_from(schedule.window_seconds).unwrap_or(i64::MAX));
    let zone = schedule.time_zone.as_deref().unwrap_or("UTC");
    let mut sentences =
        vec![format!("Machines that ask for a reboot get one at `{}` ({zone}), for {length:#}.", schedule.cron)];
    if schedule.allow_downtime {
        sentences.push("Unavoidable outages are accepted.".to_owned());
    }
    if let Some(opening) = status.window {
        let words = if opening <= now { "The window has been open since" } else { "The next window opens at" };
        sentences.push(format!("{words} {}.", time_in(opening, zone)));
        let is_of_window = |last: &OperationStatus| last.started_by.is_none() && last.started_at >= opening;
        if status.operation.as_ref().is_some_and(is_of_window) {
            sentences.push("It has started its operation, so further machines wait for the next window.".to_owned());
        }
    }
    if let Some(problem) = &status.schedule_problem {
        sentences.push(format!("Not every machine got its reboot: {problem}"));
    }
    sentences
}

/// A time in the schedule's zone, and in UTC.
fn time_in(time: Timestamp, zone: &str) -> String {
    const FORMAT: &str = "%Y-%m-%d %H:%M";
    let utc = format!("{} UTC", time.strftime(FORMAT));
    match objects::schedule::zone(zone) {
        Ok(rules) if zone != "UTC" => format!("{} {zone} ({utc})", time.to_zoned(rules).strftime(FORMAT)),
        _ => utc,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Schedule;

    #[test]
    fn machine_is_active_from_its_turn_until_it_is_finished() {
        for (step, note, is_finished, expected) in [
            ("waiting", None, false, false),
            ("waiting", Some("m2 is behind"), false, true),
            ("passed", None, false, false),
            ("draining", None, false, true),
            ("skipped", Some("it is down"), true, false),
        ] {
            let machine =
                MachineStatus { step: step.into(), note: note.map(String::from), is_finished, ..Default::default() };
            assert_eq!(is_active(&machine), expected, "{machine:?}");
        }
    }

    #[test]
    fn schedule_says_whether_its_window_is_open() {
        let schedule = Schedule { cron: "0 3 * * sun".into(), window_seconds: 10_800, ..Schedule::default() };
        let status = Status { schedule: Some(schedule), window: Some(Timestamp::constant(60, 0)), ..Status::default() };
        let before = schedule_sentences(&status, Timestamp::UNIX_EPOCH);
        assert!(before[0].ends_with("`0 3 * * sun` (UTC), for 3h."), "{before:?}");
        assert_eq!(before[1], "The next window opens at 1970-01-01 00:01 UTC.");
        assert!(schedule_sentences(&status, Timestamp::constant(61, 0))[1].starts_with("The window has been open"));
    }

    #[test]
    fn absent_schedule_is_shown_with_its_reason() {
        let status = Status { schedule_problem: Some("It ended.".to_owned()), ..Status::default() };
        assert_eq!(schedule_sentences(&status, Timestamp::UNIX_EPOCH), ["No reboots are scheduled.", "It ended."]);
    }

    #[test]
    fn window_is_shown_in_the_time_zone_of_its_schedule() {
        let schedule = Schedule { time_zone: Some("America/Los_Angeles".into()), ..Schedule::default() };
        let window = "2027-01-05T05:00:00Z".parse().ok();
        let status = Status { schedule: Some(schedule), window, ..Status::default() };
        let expected = "The next window opens at 2027-01-04 21:00 America/Los_Angeles (2027-01-05 05:00 UTC).";
        assert_eq!(schedule_sentences(&status, Timestamp::UNIX_EPOCH)[1], expected);
    }
}
