//! The schedule of reboots, and its windows.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use objects::schedule::{Schedule as Cron, zone};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Kind, RebootRequest, Schedule, StartOptions, State};
use crate::record::Operation;
use crate::text;

/// While a window is open and has started nothing, the leader surveys the machines this often.
pub const RETRY: Duration = Duration::from_secs(60);

const WINDOW_SECONDS_MIN: u64 = 60;
const WINDOW_SECONDS_MAX: u64 = 7 * 24 * 3600;
const CRON_BYTES_MAX: usize = 256;
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// The stored schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ScheduleRecord {
    /// The cluster's id with its epoch.
    pub cluster: String,
    pub schedule: Schedule,
    /// See [`schedule_problem`](crate::start::schedule_problem).
    pub problem: Option<String>,
    /// The id of the latest operation when the problem was found, including one that started then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem_follows: Option<String>,
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

impl ScheduleRecord {
    /// Whether it has a problem, and a reboot has succeeded since. The next window finds a problem that remains.
    pub fn has_outdated_problem(&self, last: &Operation) -> bool {
        let is_later = self.problem_follows.as_ref() != Some(&last.id);
        self.problem.is_some() && is_later && last.kind == Kind::Reboot && last.state() == State::Succeeded
    }
}

/// A time in which reboots may begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    pub opens: Timestamp,
    pub closes: Timestamp,
}

/// Checks a new schedule.
///
/// # Errors
/// A message that names the mistake, with an example.
pub fn validate(schedule: &Schedule, now: Timestamp) -> Result<(), String> {
    let (cron, zone) = parse(schedule)?;
    if !(WINDOW_SECONDS_MIN..=WINDOW_SECONDS_MAX).contains(&schedule.window_seconds) {
        return Err("invalid length of the window: give between a minute and 7 days, as in --for 3h".to_owned());
    }
    match cron.next(now, &zone) {
        Some(_) => Ok(()),
        None => Err(invalid("there is no such date")),
    }
}

/// Returns the window that is open, or else the next one. Of overlapping windows it is the one that opened last.
pub fn window(schedule: &Schedule, now: Timestamp) -> Option<Window> {
    let (cron, zone) = parse(schedule).ok()?;
    let length = SignedDuration::from_secs(i64::try_from(schedule.window_seconds).ok()?);
    let earliest = now.checked_sub(length).ok()?;
    let mut last = cron.last(earliest, now, &zone);
    while let Some(repeated) = last.filter(|time| is_repeated(*time, &zone)) {
        last = cron.last(earliest, repeated.checked_sub(SECOND).ok()?, &zone);
    }
    let open = last.max(skipped_openings(&cron, &zone, earliest, now).pop());
    let opens = match open {
        Some(opens) => opens,
        None => {
            let mut next = cron.next(now, &zone)?;
            while is_repeated(next, &zone) {
                next = cron.next(next, &zone)?;
            }
            skipped_openings(&cron, &zone, now, next).first().copied().unwrap_or(next)
        }
    };
    Some(Window { opens, closes: opens.checked_add(length).ok()? })
}

/// Whether clocks show this time for the second time, because they have gone back. It opens no second window.
fn is_repeated(time: Timestamp, zone: &TimeZone) -> bool {
    zone.to_ambiguous_timestamp(zone.to_datetime(time)).earlier().is_ok_and(|first| first != time)
}

/// Returns the moments at which clocks go forward and skip a time of the schedule. Its window opens then instead.
fn skipped_openings(cron: &Cron, zone: &TimeZone, after: Timestamp, until: Timestamp) -> Vec<Timestamp> {
    let mut openings = Vec::new();
    for transition in zone.following(after).take_while(|transition| transition.timestamp() <= until) {
        let moment = transition.timestamp();
        let Ok(just_before) = moment.checked_sub(SECOND) else { continue };
        let former_offset = zone.to_offset(just_before);
        let gap = transition.offset().duration_since(former_offset);
        let next_without_change = cron.next(just_before, &TimeZone::fixed(former_offset));
        if next_without_change.is_some_and(|next| next.duration_since(moment) < gap) {
            openings.push(moment);
        }
    }
    openings
}

/// Returns the open window if an operation may start in it now.
///
/// A window starts one operation, so that a machine that always asks for a reboot does not get one after another.
pub fn due(schedule: &Schedule, last: Option<&Operation>, now: Timestamp) -> Option<Window> {
    let window = window(schedule, now)?;
    if now < window.opens {
        return None;
    }
    let Some(last) = last else { return Some(window) };
    let ended_at = last.ended_at?;
    let was_served = last.window_closes.is_some() && last.started_at >= window.opens;
    let was_cancelled = last.state() == State::Cancelled && ended_at >= window.opens;
    (!was_served && !was_cancelled).then_some(window)
}

/// Returns the request that the schedule makes in each window.
pub fn request(schedule: &Schedule) -> RebootRequest {
    let options = StartOptions { allow_downtime: schedule.allow_downtime, ..StartOptions::default() };
    RebootRequest { names: Vec::new(), all: true, if_required: true, options }
}

fn parse(schedule: &Schedule) -> Result<(Cron, TimeZone), String> {
    if schedule.cron.len() > CRON_BYTES_MAX {
        return Err(invalid("it is too long"));
    }
    if schedule.cron.starts_with("@every") {
        return Err(invalid("@every names no time of day"));
    }
    let cron = Cron::parse(&schedule.cron).map_err(|reason| invalid(&reword(reason)))?;
    let zone = zone(schedule.time_zone.as_deref().unwrap_or_default())
        .map_err(|reason| format!("{}: use a name such as Europe/Berlin", text::line(&reason)))?;
    Ok((cron, zone))
}

/// Replaces the parser's least helpful messages. It keeps them for CronJobs, because they are those of Kubernetes.
fn reword(reason: String) -> String {
    if reason.contains("above maximum (6)") {
        return "the days of the week are 0 to 6, and Sunday is 0 or sun".to_owned();
    }
    match reason.strip_prefix("failed to parse int from ").and_then(|rest| rest.split_once(": strconv")) {
        Some((word, _)) => format!("{word:?} is no number, and no name that its field allows"),
        None => reason,
    }
}

fn invalid(reason: &str) -> String {
    format!("invalid schedule ({}): use cron's format, as in '0 3 * * sun'", text::line(reason))
}
