//! Computes when each task of a backup record is due. `advance` in `decide.rs` asks [`next_attempt`] about each task,
//! and starts the first one whose time has come.
//!
//! A *record* has the backups of one claim, or of the cluster's state. The `Situation` has all other inputs, such as
//! the settings and the present time. The tasks and their regular times are:
//!
//! | task | regular time |
//! |---|---|
//! | restore | at once, while the record has a restore that needs data |
//! | backup | by the record's cron schedule |
//! | *drill* (test restore) | every `drill_days` days |
//! | *prune* (deletion of expired backups) | daily |
//!
//! Three things override the regular time. Take a claim that is backed up every hour:
//!
//! - An administrator requests a backup at 9:20. It is due at once.
//! - The backup fails. It is retried after 10 seconds, then after 20, 40 and so on, but by 10:00 at the latest.
//! - The administrator cancels it at 9:30. Nothing restarts it before the next regular time, 10:00.
//!
//! A recorded time that [is ahead](is_ahead) is more than ten minutes in the future, and so is from a wrong clock. It
//! never delays a task: one backup that is dated next year would otherwise stop all backups until then.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use objects::time::is_ahead;

use super::expiry::kept_backups;
use super::situation::Situation;
use super::timetable::{Timetable, later};
use crate::{Backup, Failure, Record, Task};

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// An [outdated](Record::outdated) record needs a backup before its regular time, for example after a restore. That
/// backup is due this long after the last one.
const EARLY_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// No daily prune begins this soon after a jump of the wall clock. If the jump is a mistake, there is time to correct
/// it before backups are deleted.
const PRUNE_DELAY_AFTER_JUMP: SignedDuration = SignedDuration::from_hours(1);
/// With this many expired backups, a prune does not wait for its daily turn.
const EXPIRED_MAX: usize = 50;
/// The delay of a retry is this many seconds, doubled for each failure in a row.
const RETRY_BASE_SECONDS: i64 = 5;
const RETRY_SECONDS_MAX: i64 = 3_600;
/// A restore is retried sooner, because pods wait for it.
const RESTORE_RETRY_SECONDS_MAX: i64 = 600;

/// Returns when a task is due, or `None` if it is not planned at all. The caller starts the task if that time has come,
/// and otherwise asks again at that time.
///
/// This also tidies the record: it drops the request and the failure of a task that will not run.
pub(super) fn next_attempt(record: &mut Record, task: Task, situation: &Situation<'_>) -> Option<Timestamp> {
    let now = situation.now;
    // For example, a claim without a volume cannot be backed up, and one without a backup cannot be drilled.
    if !situation.allows(record, task) {
        record.requested.remove(&task);
        record.failures.remove(&task);
        return None;
    }
    if record.requested.contains(&task) {
        return Some(now);
    }

    // `advance` has just stored the result of `backup_due` in `record.due`.
    let next_backup = record.due;
    let has_regular_drills = situation.settings.policy.drill_days > 0 && next_backup.is_some();
    let regular_time = match task {
        Task::Restore => Some(now),
        Task::Backup => next_backup,
        Task::Drill if !has_regular_drills => None,
        // A drill of a damaged backup would fail again. Returning here keeps the last failure visible to the user.
        Task::Drill if last_usable_backup(record).is_none() => return None,
        Task::Drill => Some(drill_due(record, situation)),
        Task::Prune => prune_due(record, situation),
    };
    let due = match record.failures.get(&task) {
        None => regular_time?,
        Some(failure) if regular_time.is_some() => {
            let retry = retry_due(task, failure, now);
            next_scheduled(task, situation, failure.time).map_or(retry, |scheduled| scheduled.min(retry))
        }
        // The task runs only on request, and the requested run has failed.
        Some(_) => expire_failure(record, task, now)?,
    };
    Some(after_cancellation(record, task, situation, due))
}

/// Returns the newest backup, unless its restic repository was found damaged. After damage the record begins a new,
/// empty repository, and this is `None` until the first backup in that one.
fn last_usable_backup(record: &Record) -> Option<&Backup> {
    record.parent()
}

/// Removes the failure of a task that is not retried, once users have had time to see it. That time is as long as the
/// delay of a retry would be.
///
/// Until then, this returns the time of the removal, so that the caller asks again. That time is always in the future,
/// so it never starts the task.
fn expire_failure(record: &mut Record, task: Task, now: Timestamp) -> Option<Timestamp> {
    let shown_until = retry_due(task, record.failures.get(&task)?, now);
    if shown_until > now {
        return Some(shown_until);
    }
    record.failures.remove(&task);
    None
}

/// Returns when the next scheduled backup is due, or `None` if none is scheduled. The caller stores the result in
/// `record.due`, from which users see whether a backup is overdue.
pub(super) fn backup_due(record: &Record, situation: &Situation<'_>) -> Option<Timestamp> {
    let due = backup_due_by_timetable(record, situation)?;
    Some(after_cancellation(record, Task::Backup, situation, due))
}

fn backup_due_by_timetable(record: &Record, situation: &Situation<'_>) -> Option<Timestamp> {
    if !situation.allows(record, Task::Backup) {
        return None;
    }
    let now = situation.now;
    // A backup that should start at once keeps its previous due time, if that has passed. With `now` on every call, it
    // would never become overdue.
    let at_once = record.due.map_or(now, |due| due.min(now));
    let (first_backup_time, schedule) = match &situation.timetable {
        Timetable::Never => return None,
        // The schedule cannot be parsed. Start a backup, whose failure shows the error to the user.
        Timetable::Invalid(_) => return Some(at_once),
        Timetable::From(first_backup_time, schedule) => (*first_backup_time, schedule),
    };

    let Some(last) = last_usable_backup(record) else {
        // A new claim waits a few minutes for its first backup, so that short-lived claims get none. A claim that was
        // just restored (`outdated`), or whose backups are damaged, is backed up at once.
        let is_new_claim = record.backups.is_empty() && !record.outdated;
        let is_too_early = first_backup_time > now && !is_ahead(first_backup_time, now);
        return Some(if is_new_claim && is_too_early { first_backup_time } else { at_once });
    };
    if is_ahead(last.time, now) {
        return Some(at_once);
    }
    if record.outdated {
        return Some(later(last.time, EARLY_DELAY));
    }
    // The schedule continues from the end of the last backup, so that a slow backup leaves time for other tasks. If the
    // end is unknown or from a wrong clock, the backup's own time is used.
    let last_ended = record.completed.filter(|end| !is_ahead(*end, now)).unwrap_or(last.time);
    schedule.next(last_ended, &TimeZone::UTC)
}

fn drill_due(record: &Record, situation: &Situation<'_>) -> Timestamp {
    let interval = DAY * i32::from(situation.settings.policy.drill_days);
    match &record.drill {
        Some(last) => due_after(last.time, interval, situation.now),
        None => situation.now,
    }
}

/// When the next prune is due; `None` if nothing was ever written to the backup store for this record.
fn prune_due(record: &Record, situation: &Situation<'_>) -> Option<Timestamp> {
    let now = situation.now;
    if record.backups.is_empty() {
        // Even without a backup, the store may have files that nothing will use again: those of a deleted claim, or
        // of a repository that was given up after damage. `generation` numbers the record's repositories from 1.
        let has_abandoned_repository = record.generation > 1 && record.pruned.is_none();
        if record.deleted.is_some() || has_abandoned_repository {
            return Some(now);
        }
    }
    let expired_count = record.backups.len() - kept_backups(record, situation).len();
    if expired_count >= EXPIRED_MAX {
        return Some(now);
    }

    // Otherwise a prune is due a day after the last prune, or after the first write to the store. Failed backups write
    // to the store too.
    let first_write = record.backups.first().map(|backup| backup.time).or(record.first_attempt);
    let since = record.pruned.or(first_write)?;
    // `corrected` moves a recorded time by the jumps that the wall clock has made since.
    let corrected_since = (situation.jumps.corrected)(since);
    let daily_turn = due_after(corrected_since, DAY, now);
    let clock_settled = later(situation.jumps.last, PRUNE_DELAY_AFTER_JUMP);
    Some(daily_turn.max(clock_settled))
}

fn retry_due(task: Task, failure: &Failure, now: Timestamp) -> Timestamp {
    let seconds_max = if task == Task::Restore { RESTORE_RETRY_SECONDS_MAX } else { RETRY_SECONDS_MAX };
    // Ten doublings already exceed `seconds_max`, and many more would overflow.
    let seconds = RETRY_BASE_SECONDS << failure.count.min(10);
    due_after(failure.time, SignedDuration::from_secs(seconds.min(seconds_max)), now)
}

/// The first time after `time` in the task's cron schedule. Only backups have one.
fn next_scheduled(task: Task, situation: &Situation<'_>, time: Timestamp) -> Option<Timestamp> {
    match (task, &situation.timetable) {
        (Task::Backup, Timetable::From(_, schedule)) => schedule.next(time, &TimeZone::UTC),
        _ => None,
    }
}

/// Returns `due`, unless the task was cancelled: it then waits at least for its next regular time.
fn after_cancellation(record: &Record, task: Task, situation: &Situation<'_>, due: Timestamp) -> Timestamp {
    let Some(&cancelled) = record.cancelled.get(&task) else { return due };
    if is_ahead(cancelled, situation.now) {
        return due;
    }
    let next_regular = next_scheduled(task, situation, cancelled).unwrap_or_else(|| later(cancelled, DAY));
    next_regular.max(due)
}

/// The time `delay` after a recorded time, or `now` if that time is from a wrong clock.
fn due_after(recorded: Timestamp, delay: SignedDuration, now: Timestamp) -> Timestamp {
    if is_ahead(recorded, now) { now } else { later(recorded, delay) }
}
