//! When the leader asks for a takeover or a rebuild, and which pods have to go. Pure. No decision here can lose a
//! synced write.

use std::time::Duration;

use replica_model::api::Report;
use replica_model::{Phase, REBUILD_AFTER, Record, Replication};

/// How long a planned takeover waits for the unmount, which a backup can delay.
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(120);

/// The node of a replica.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Host {
    /// For how long it has not been Ready. A node that has left, or is out of service, has the maximum.
    pub downtime: Option<Duration>,
    /// Whether it is cordoned, or its machine is down and not just rebooting.
    pub is_leaving: bool,
    /// Whether its agent is still stopping the pods that are being deleted.
    pub stops_pods: bool,
}

/// A pod that uses the volume, has a node, and has not ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct User<'a> {
    pub node: &'a str,
    pub is_deleting: bool,
    pub is_running: bool,
}

/// What a decision depends on.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub epoch: u64,
    /// In Unix seconds.
    pub now: i64,
    /// The time that has really passed since the replication's `failing_since`.
    pub failing_for: Option<Duration>,
    /// The time that has really passed since its `handover`; zero without one.
    pub handover_age: Duration,
    pub primary: Host,
    pub secondary: Host,
    pub users: &'a [User<'a>],
    pub wants_one_copy: bool,
    /// Whether the volume is being deleted, and only waits for its node.
    pub is_deleted: bool,
}

/// The next replication, and when to decide again without a change.
pub(super) fn decide(replication: &Replication, facts: &Facts<'_>) -> (Replication, Option<Duration>) {
    let (record, mut next) = (&replication.record, replication.clone());
    let left = |limit: Duration, passed: Duration| (passed < limit).then(|| limit - passed);
    let lost_for = facts.secondary.downtime.max(facts.failing_for);
    let report = replication.reports.get(&record.primary.node);
    let serves = facts.primary.downtime.is_none() && report.is_some_and(|it| it.is_published);
    next.needs_spare = serves && lost_for >= Some(REBUILD_AFTER);
    next.spare.take_if(|_| !next.needs_spare);
    // A machine that has left the cluster is to get no further writes, even if nothing can replace it.
    let has_left = facts.secondary.downtime == Some(Duration::MAX);
    next.ends_pairing = next.needs_spare && (next.spare.is_some() || has_left);
    let has_failed = has_primary_failed(replication);
    let is_due = record.has_current_secondary() && (has_failed || is_takeover_due(record, facts));
    let is_planned = is_due && !has_failed && facts.primary.stops_pods && report.is_some_and(|it| it.is_published);
    next.handover = is_planned.then(|| replication.handover.unwrap_or(facts.now));
    let unanswered = next.handover.filter(|since| report.is_some_and(|it| it.handover != Some(*since)));
    let unmount_wait = unanswered.and(left(UNMOUNT_DEADLINE, facts.handover_age));
    let is_due = is_due && unmount_wait.is_none();
    let downtime = |node: &str| match node == record.primary.node {
        true => is_due.then_some(Duration::ZERO),
        false if is_due => facts.secondary.downtime,
        false => lost_for,
    };
    let changed = match facts.is_deleted {
        // Restored masters do not wait for the report of a node that has left.
        true if !record.is_verified(facts.epoch) && facts.secondary.downtime == Some(Duration::MAX) => {
            record.with_accepted_loss(facts.epoch, &record.primary.node).and_then(|it| it.retired(facts.epoch))
        }
        true => record.retired(facts.epoch),
        false => record.with_retirement(facts.epoch, facts.wants_one_copy),
    };
    if let Some(record) = changed.or_else(|| record.supervise(facts.epoch, downtime, next.spare.as_deref())) {
        next.set_record(record, facts.now);
    }
    (next, unmount_wait.or_else(|| left(REBUILD_AFTER, lost_for?)))
}

/// Whether the primary cannot serve the volume, and the secondary's disk is no worse.
fn has_primary_failed(replication: &Replication) -> bool {
    let Replication { record, reports, .. } = replication;
    let Some(primary) = reports.get(&record.primary.node) else { return false };
    if reports.get(&record.secondary.node).is_some_and(Report::has_lost_disk) {
        return false;
    }
    primary.has_lost_disk() || primary.failure.is_some() && !primary.is_published
}

/// The primary follows the pods. Without any, it leaves a node that is down or drained.
fn is_takeover_due(record: &Record, facts: &Facts<'_>) -> bool {
    let holds = |user: &User<'_>| user.node == record.primary.node && (!user.is_deleting || facts.primary.stops_pods);
    let waits = |user: &User<'_>| user.node == record.secondary.node && !user.is_deleting;
    !facts.users.iter().any(holds)
        && (facts.users.iter().any(waits) || facts.primary.is_leaving && !facts.secondary.is_leaving)
}

/// Whether a pod has the volume mounted without DRBD, so that it has to restart.
pub(super) fn blocks_adoption(record: &Record, user: &User<'_>) -> bool {
    record.phase == Phase::Adopting && user.node == record.primary.node && user.is_running
}

/// Whether a deleted pod was killed by a former primary whose disk is lost. Its processes may wait for that disk forever,
/// and a StatefulSet would wait for them.
pub(super) fn is_killed(replication: &Replication, user: &User<'_>) -> bool {
    user.is_deleting
        && user.node == replication.record.secondary.node
        && replication.reports.get(user.node).is_some_and(Report::has_killed_pods)
}

/// Whether a pod is on a node that cannot become the primary soon.
pub(super) fn is_stranded(record: &Record, user: &User<'_>, users: &[User<'_>]) -> bool {
    let is_taken = users.iter().any(|other| other.node == record.primary.node && !other.is_deleting);
    let may_take_over = user.node == record.secondary.node && record.has_current_secondary() && !is_taken;
    user.node != record.primary.node && !may_take_over
}
