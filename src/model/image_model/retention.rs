//! When a node may remove its *copy* of an image: one that it has received, or has been told to keep.
//!
//! A copy may be the last one, and masters may be stale or rolled back. So their word that nothing refers to it counts only
//! after a *grace period*. All times are in seconds on one clock.

use serde::{Deserialize, Serialize};

use crate::Purpose;

/// How long an uploaded image waits for the commit of its import.
const UPLOAD_SECONDS: i64 = 3600;
/// How long an imported image is kept after the cluster has lost history, so that someone can notice what it has forgotten.
const LOST_HISTORY_SECONDS: i64 = 24 * 3600;
/// How long a copy that could not be removed is left alone.
const RETRY_SECONDS: i64 = 3600;
/// The grace period, in multiples of the time for which an unused image is kept.
const GRACE_FACTOR: i64 = 5;

/// What a node knows of one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Retention {
    /// Whether a master has answered a report with this copy.
    is_instructed: bool,
    assigned: Option<Purpose>,
    /// Whether it was ever assigned as an import.
    was_import: bool,
    kept_until: i64,
    unreferenced_since: Option<i64>,
    /// When it was last used. Not saved: after a restart every copy counts as just used.
    #[serde(skip)]
    used: i64,
}

/// Whether a copy that no container uses may be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Keep,
    /// Under disk pressure.
    Standby,
    /// When its disk is fuller than the cleanup of images allows.
    Surplus,
    /// As soon as a master confirms that nothing refers to it.
    Unreferenced,
}

impl Retention {
    pub fn is_instructed(&self) -> bool {
        self.is_instructed
    }

    pub fn last_use(&self) -> i64 {
        self.used
    }

    /// Whether a promise to keep the copy still holds.
    pub fn is_promised(&self, now: i64) -> bool {
        now < self.kept_until
    }

    pub fn record_use(&mut self, now: i64) {
        self.used = now;
    }

    /// Records that the copy is new on the engine, so that what masters said before does not count.
    pub fn record_arrival(&mut self, now: i64) {
        self.is_instructed = false;
        self.unreferenced_since = None;
        self.used = now;
    }

    /// Records that a master relies on the copy for an import that is not committed yet.
    pub fn record_upload(&mut self, now: i64) {
        self.keep_until(now + UPLOAD_SECONDS);
    }

    /// Records that the cluster was restored or rolled back, or has registered the node again.
    pub fn record_lost_history(&mut self, now: i64) {
        if self.was_import {
            self.keep_until(now + LOST_HISTORY_SECONDS);
        }
    }

    pub fn record_failed_removal(&mut self, now: i64) {
        self.keep_until(now + RETRY_SECONDS);
    }

    /// Records a master's answer to a report. `min_age` is how long unused images are kept.
    pub fn instruct(&mut self, assigned: Option<Purpose>, is_referenced: bool, now: i64, min_age: i64) {
        if assigned == Some(Purpose::Import) {
            // The import was committed, so its removal need not wait for the end of the upload's hour.
            self.kept_until = 0;
            self.was_import = true;
        } else if self.assigned == Some(Purpose::Import) {
            self.keep_until(now.saturating_add(grace(min_age)));
        }
        self.is_instructed = true;
        self.assigned = assigned;
        let is_wanted = is_referenced || assigned.is_some();
        self.unreferenced_since = if is_wanted { None } else { self.unreferenced_since.or(Some(now)) };
    }

    /// Decides about the copy, if no container uses it.
    pub fn verdict(&self, now: i64, min_age: i64) -> Verdict {
        if !self.is_instructed || self.is_promised(now) {
            return Verdict::Keep;
        }
        let has_aged = self.used.saturating_add(min_age) < now;
        let is_past_grace = self.unreferenced_since.is_some_and(|since| since.saturating_add(grace(min_age)) < now);
        match self.assigned {
            Some(Purpose::Import) => Verdict::Keep,
            Some(Purpose::Standby) => Verdict::Standby,
            None if !has_aged => Verdict::Keep,
            None if is_past_grace => Verdict::Unreferenced,
            None => Verdict::Surplus,
        }
    }

    fn keep_until(&mut self, time: i64) {
        self.kept_until = self.kept_until.max(time);
    }
}

fn grace(min_age: i64) -> i64 {
    min_age.saturating_mul(GRACE_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_AGE: i64 = 120;
    const GRACE: i64 = 600;
    const YEAR: i64 = 365 * 24 * 3600;

    fn instructed(assigned: Option<Purpose>, is_referenced: bool) -> Retention {
        let mut copy = Retention::default();
        copy.instruct(assigned, is_referenced, 0, MIN_AGE);
        copy
    }

    #[test]
    fn verdict_follows_the_assignment_and_the_references() {
        for (copy, now, expected) in [
            (Retention::default(), YEAR, Verdict::Keep),
            (instructed(Some(Purpose::Import), true), YEAR, Verdict::Keep),
            (instructed(Some(Purpose::Standby), true), 1, Verdict::Standby),
            (instructed(None, true), MIN_AGE, Verdict::Keep),
            (instructed(None, true), YEAR, Verdict::Surplus),
            (instructed(None, false), GRACE, Verdict::Surplus),
            (instructed(None, false), GRACE + 1, Verdict::Unreferenced),
        ] {
            assert_eq!(copy.verdict(now, MIN_AGE), expected, "{copy:?} at {now}");
        }
    }

    #[test]
    fn import_that_masters_forget_is_kept_for_the_grace_period_and_longer_after_a_rollback() {
        let mut copy = instructed(Some(Purpose::Import), true);
        copy.instruct(None, false, YEAR, MIN_AGE);
        assert_eq!(copy.verdict(YEAR + GRACE - 1, MIN_AGE), Verdict::Keep);
        assert_eq!(copy.verdict(YEAR + GRACE + 1, MIN_AGE), Verdict::Unreferenced);
        copy.record_lost_history(YEAR);
        assert_eq!(copy.verdict(YEAR + LOST_HISTORY_SECONDS - 1, MIN_AGE), Verdict::Keep);
    }

    #[test]
    fn upload_is_kept_for_an_hour_unless_its_import_was_committed_and_removed() {
        let mut copy = instructed(None, false);
        copy.record_upload(0);
        assert_eq!(copy.verdict(UPLOAD_SECONDS - 1, MIN_AGE), Verdict::Keep);
        assert_eq!(copy.verdict(UPLOAD_SECONDS, MIN_AGE), Verdict::Unreferenced);
        copy.instruct(Some(Purpose::Import), true, 1, MIN_AGE);
        copy.instruct(None, false, 2, MIN_AGE);
        assert_eq!(copy.verdict(3 + GRACE, MIN_AGE), Verdict::Unreferenced);
    }
}
