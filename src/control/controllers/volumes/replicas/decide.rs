//! The leader's decisions about a replicated volume, as pure functions: when the secondary should take over, when it should be
//! rebuilt on another node, and which pods have to be replaced.
//!
//! Pods use the volume's *primary* replica, and DRBD copies each write to the *secondary* on another node. The
//! secondary is *current* while it has every acknowledged write. The leader only asks for changes, and the nodes check
//! that they are safe. So no decision here can lose a synced write.
//!
//! Two examples:
//!
//! - The primary's node is drained. Once its pod is gone, the leader sets `handover`, the primary unmounts the volume
//!   and reports that, and the leader asks the secondary to take over (`plan_takeover`, `failover_or_rebuild`).
//! - The secondary's node has been down for `REBUILD_AFTER`. The leader sets `needs_spare`, the scheduler answers with
//!   `spare`, and the leader sets `ends_pairing` (`plan_rebuild`). Once the primary writes alone, the spare becomes the
//!   secondary (`failover_or_rebuild`).
//!
//! Each of these steps is one call of `decide`, which runs again whenever the volume, its pods or its nodes change.
//!
//! Terms:
//!
//! - The `Record` says which node has which role. The `Replication` is the record together with the nodes' reports and
//!   the leader's requests.
//! - The primary is *published* while pods can use its device.
//! - A *handover* asks a working primary to unmount the volume before a takeover. It is identified by its start time.
//! - A *spare* is a node on which the scheduler has reserved space for a new secondary.
//! - A *pairing* is the permission for the two replicas to connect.
//! - A volume is *retired* when its replication ends, because it is deleted or becomes a local volume.

use std::time::Duration;

use replica_model::api::Report;
use replica_model::{Phase, REBUILD_AFTER, Record, Replication};

/// How long a planned takeover waits for the primary to unmount the volume, which a backup can delay.
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(120);
/// Replaces [`REBUILD_AFTER`] during a rolling reboot, so that a server which boots slowly causes no full copy.
const REBUILD_AFTER_REBOOT: Duration = Duration::from_secs(30 * 60);

/// The state of a replica's node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NodeFacts {
    /// How long the node has not been Ready, or `None` if it is Ready.
    pub downtime: Option<Duration>,
    /// Whether the node is cordoned, or its machine is down and not just rebooting.
    pub should_be_vacated: bool,
    /// Whether the node's agent runs, and so stops the pods that are being deleted.
    pub can_stop_pods: bool,
    /// Whether `barque reboot` works on the node: from its cordon until its volumes are in sync again.
    pub is_in_rolling_reboot: bool,
}

impl NodeFacts {
    /// A node that was deleted, or is marked as out of service.
    pub const GONE: Self = Self {
        downtime: Some(Duration::MAX),
        should_be_vacated: true,
        can_stop_pods: false,
        is_in_rolling_reboot: false,
    };

    fn is_gone(&self) -> bool {
        self.downtime == Self::GONE.downtime
    }
}

/// A pod that uses the volume, is scheduled, and has not ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodFacts<'a> {
    pub node: &'a str,
    pub is_deleting: bool,
    pub is_running: bool,
}

/// The inputs of a decision, besides the volume's [`Replication`].
#[derive(Debug)]
pub(super) struct Facts<'a> {
    /// The masters' epoch, which grows when they are restored from a backup.
    pub epoch: u64,
    /// The time in Unix seconds.
    pub now: i64,
    /// How long the secondary, or the link to it, has been failing. Corrected for jumps of the clock.
    pub failing_for: Option<Duration>,
    /// The time since [`Replication::handover`], corrected likewise. Zero without a handover.
    pub handover_age: Duration,
    pub primary: NodeFacts,
    pub secondary: NodeFacts,
    pub pods: &'a [PodFacts<'a>],
    /// Whether the claim asks for the volume to become a local one.
    pub wants_one_copy: bool,
    /// Whether the volume is being deleted, and only waits for its node to remove the data.
    pub is_deleted: bool,
}

impl Facts<'_> {
    /// Returns how long the secondary has been down or failing, or `None` if it is neither.
    fn secondary_lost_for(&self) -> Option<Duration> {
        // `None` is less than any `Some`, so this is the longer of the times that are set.
        self.secondary.downtime.max(self.failing_for)
    }

    /// Returns how long the secondary may be lost before it is rebuilt on another node. The longer time also holds for a
    /// node that is Ready again, because its link has been failing since it went down.
    fn rebuild_after(&self) -> Duration {
        if self.secondary.is_in_rolling_reboot { REBUILD_AFTER_REBOOT } else { REBUILD_AFTER }
    }
}

pub(super) struct Decision {
    /// The state to store. It equals the present one if nothing is to change.
    pub replication: Replication,
    /// When to decide again if nothing changes meanwhile.
    pub recheck_after: Option<Duration>,
}

/// Whether the secondary should become the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Takeover {
    NotNeeded,
    /// The primary has at most this long to unmount the volume first.
    AfterUnmount(Duration),
    Now,
}

/// Returns the next state of a volume's replication. The record changes at most once, and a retirement has priority.
pub(super) fn decide(replication: &Replication, facts: &Facts<'_>) -> Decision {
    let mut next = replication.clone();
    plan_rebuild(&mut next, facts);
    let takeover = plan_takeover(&mut next, facts);
    let next_record = retirement(&next.record, facts).or_else(|| failover_or_rebuild(&next, facts, takeover));
    if let Some(record) = next_record {
        next.set_record(record, facts.now);
    }

    let recheck_after = match takeover {
        Takeover::AfterUnmount(wait) => Some(wait),
        _ => facts.secondary_lost_for().and_then(|lost_for| time_left(facts.rebuild_after(), lost_for)),
    };
    Decision { replication: next, recheck_after }
}

/// Asks the scheduler for a spare node if the secondary has been lost for too long. Once there is one, asks the primary to
/// disconnect from the old secondary.
fn plan_rebuild(replication: &mut Replication, facts: &Facts<'_>) {
    let is_primary_serving = facts.primary.downtime.is_none() && is_primary_published(replication);
    let is_secondary_lost = facts.secondary_lost_for().is_some_and(|lost_for| lost_for >= facts.rebuild_after());
    replication.needs_spare = is_primary_serving && is_secondary_lost;
    if !replication.needs_spare {
        replication.spare = None;
    }
    // A machine that has left the cluster must get no further writes, even if nothing can replace it.
    replication.ends_pairing = replication.needs_spare && (replication.spare.is_some() || facts.secondary.is_gone());
}

/// Decides about a takeover, and updates [`Replication::handover`], which asks a working primary to unmount the volume. The
/// unmount preserves the writes that pods have not synced.
fn plan_takeover(replication: &mut Replication, facts: &Facts<'_>) -> Takeover {
    let record = &replication.record;
    let has_failed = has_primary_failed(replication);
    let is_needed = record.has_current_secondary() && (has_failed || should_primary_move(record, facts));
    if !is_needed {
        replication.handover = None;
        return Takeover::NotNeeded;
    }
    let can_unmount = !has_failed && facts.primary.can_stop_pods && is_primary_published(replication);
    if !can_unmount {
        replication.handover = None;
        return Takeover::Now;
    }

    // Begin a handover, or continue the present one. The primary confirms the unmount by repeating its start time.
    let handover = *replication.handover.get_or_insert(facts.now);
    let has_unmounted = primary_report(replication).is_some_and(|report| report.handover == Some(handover));
    match time_left(UNMOUNT_DEADLINE, facts.handover_age) {
        Some(wait) if !has_unmounted => Takeover::AfterUnmount(wait),
        _ => Takeover::Now,
    }
}

/// Returns the next record if the volume is deleted, or if its claim has changed the number of copies.
fn retirement(record: &Record, facts: &Facts<'_>) -> Option<Record> {
    if !facts.is_deleted {
        // Retires the volume if the claim wants one copy, and takes that back if the claim wants two again.
        return record.with_retirement(facts.epoch, facts.wants_one_copy);
    }
    // Masters that were restored from a backup act on a record only after both nodes have confirmed it, which makes it
    // *verified*. A secondary that has left the cluster never will. The volume is being deleted anyway, so the
    // primary's data is accepted as it is.
    if !record.is_verified(facts.epoch) && facts.secondary.is_gone() {
        return record.with_accepted_loss(facts.epoch, &record.primary.node)?.retired(facts.epoch);
    }
    record.retired(facts.epoch)
}

/// Returns the next record if the secondary is now asked to take over, or is replaced by the spare.
fn failover_or_rebuild(replication: &Replication, facts: &Facts<'_>, takeover: Takeover) -> Option<Record> {
    let record = &replication.record;
    // `supervise` decides by the downtimes of the nodes alone, and asks for a takeover if the primary is down. So the
    // primary is passed as down exactly if a takeover is due, whatever the real reason.
    let (primary_downtime, secondary_downtime) = match takeover {
        // To take over, the secondary's node only has to be Ready.
        Takeover::Now => (Some(Duration::ZERO), facts.secondary.downtime),
        // For a rebuild, the time for which the secondary has been failing counts as downtime too.
        Takeover::NotNeeded | Takeover::AfterUnmount(_) => (None, facts.secondary_lost_for()),
    };
    let downtime = |node: &str| if node == record.primary.node { primary_downtime } else { secondary_downtime };
    record.supervise(facts.epoch, downtime, replication.spare.as_deref())
}

/// Whether the primary cannot serve the volume, and the secondary's disk is no worse.
fn has_primary_failed(replication: &Replication) -> bool {
    let Some(primary) = primary_report(replication) else { return false };
    let secondary = replication.reports.get(&replication.record.secondary.node);
    if secondary.is_some_and(Report::has_lost_disk) {
        return false;
    }
    primary.has_lost_disk() || (primary.failure.is_some() && !primary.is_published)
}

/// Whether the primary role should move to the secondary although the primary has not failed. It never moves while a
/// pod may use the volume on the primary's node. Otherwise it moves if a pod waits on the secondary's node, or if only
/// the primary's node is down or drained.
fn should_primary_move(record: &Record, facts: &Facts<'_>) -> bool {
    // A pod that is being deleted still counts as long as its node is able to stop it.
    let mut pods_on_primary = facts.pods.iter().filter(|pod| pod.node == record.primary.node);
    let is_in_use = pods_on_primary.any(|pod| !pod.is_deleting || facts.primary.can_stop_pods);
    if is_in_use {
        return false;
    }
    let has_waiting_pod = facts.pods.iter().any(|pod| pod.node == record.secondary.node && !pod.is_deleting);
    has_waiting_pod || (facts.primary.should_be_vacated && !facts.secondary.should_be_vacated)
}

fn primary_report(replication: &Replication) -> Option<&Report> {
    replication.reports.get(&replication.record.primary.node)
}

/// Whether the primary reports that pods can use the volume.
fn is_primary_published(replication: &Replication) -> bool {
    primary_report(replication).is_some_and(|report| report.is_published)
}

/// Returns the rest of a time limit, or `None` if it is over.
fn time_left(limit: Duration, passed: Duration) -> Option<Duration> {
    if passed < limit { Some(limit - passed) } else { None }
}

/// Whether a pod has to restart because its local volume is becoming a replicated one (the phase `Adopting`). The
/// running pod has mounted the volume directly, and must mount it through DRBD.
pub(super) fn blocks_conversion(record: &Record, pod: &PodFacts<'_>) -> bool {
    record.phase == Phase::Adopting && pod.node == record.primary.node && pod.is_running
}

/// Whether a pod that is being deleted was killed by its node after that node lost the volume's disk. The node was the
/// primary then, and is the secondary now. The pod's processes may wait for that disk forever, and a StatefulSet would
/// not replace the pod until they exit.
pub(super) fn was_killed_on_lost_disk(replication: &Replication, pod: &PodFacts<'_>) -> bool {
    pod.is_deleting
        && pod.node == replication.record.secondary.node
        && replication.reports.get(pod.node).is_some_and(Report::has_killed_pods)
}

/// Whether a pod is on a node that is not the primary, and cannot become the primary soon.
pub(super) fn is_stranded(record: &Record, pod: &PodFacts<'_>, all_pods: &[PodFacts<'_>]) -> bool {
    let is_primary_in_use = all_pods.iter().any(|other| other.node == record.primary.node && !other.is_deleting);
    let can_take_over = pod.node == record.secondary.node && record.has_current_secondary() && !is_primary_in_use;
    pod.node != record.primary.node && !can_take_over
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }

    /// Whether a spare is needed for a volume in use, and when to decide again.
    fn rebuild(secondary: NodeFacts, failing_for: Option<Duration>) -> (bool, Option<Duration>) {
        let mut replication = Replication::new("uid", Record::new(0, "a", "b"));
        replication.reports.insert("a".into(), Report { is_published: true, ..Report::default() });
        let facts = Facts {
            epoch: 0,
            now: 0,
            failing_for,
            handover_age: Duration::ZERO,
            primary: NodeFacts::default(),
            secondary,
            pods: &[],
            wants_one_copy: false,
            is_deleted: false,
        };
        let decision = decide(&replication, &facts);
        (decision.replication.needs_spare, decision.recheck_after)
    }

    #[test]
    fn secondary_in_a_rolling_reboot_is_rebuilt_only_after_thirty_minutes() {
        let down = |count| NodeFacts { downtime: Some(minutes(count)), ..NodeFacts::default() };
        let rebooting = |node| NodeFacts { is_in_rolling_reboot: true, ..node };
        assert_eq!(rebuild(down(10), None), (true, None));
        assert_eq!(rebuild(rebooting(down(10)), None), (false, Some(minutes(20))));
        assert_eq!(rebuild(rebooting(down(30)), None), (true, None));
        assert_eq!(rebuild(rebooting(NodeFacts::default()), Some(minutes(25))), (false, Some(minutes(5))));
    }
}
