//! Notices that the disk of a replica hangs, and reports that to the masters so that the other node can take over.
//!
//! A *replica* is this node's copy of a volume that the kernel's DRBD replicates to another node. Its *worker*, the
//! task that drives it, cannot notice a hang, because it may be waiting for the disk itself. So a [`Watchdog`] runs
//! beside each worker, and reads only counters that are in memory. The masters' *record* says which node is the
//! primary, whose copy pods use.
//!
//! DRBD's own `disk-timeout` is not used: if an abandoned read completes after all, it overwrites memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use replica_model::Version;
use replica_model::api::{DiskFault, Report};
use tokio::sync::watch;

use super::error::ReplicaError;
use super::messages::amend_report;
use super::pods::VolumePods;
use crate::context::Context;
use crate::drbd::{self, DiskActivity};

/// How often the disk's counters are read. The limits count checks and not seconds, because a paused machine's clock jumps.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// After this many checks without a completed request, the disk is reported as stalled. That only informs users.
const STALLED_CHECKS: u32 = 5;
/// After this many checks, the disk is reported as hung. That is longer than the kernel's timeout of 30 s for one command.
const HUNG_CHECKS: u32 = 20;
/// Replaces [`HUNG_CHECKS`] while the disk completes the requests of others, such as another volume's large write-back.
const STARVED_CHECKS: u32 = 150;

/// The state that a watchdog and its worker share. Only a change of `stall` or `deposed_by` wakes the worker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskWatch {
    /// The worker's writes of its saved state, which count as requests to the disk.
    pub saves: DiskActivity,
    /// [`DiskFault::Stalled`] or [`DiskFault::Hung`], while the disk completes no request.
    pub stall: Option<DiskFault>,
    /// The version of the masters' newest record that names another primary, if the node could not save that record.
    pub deposed_by: Option<Version>,
}

pub(super) struct Watchdog {
    pub context: Arc<Context>,
    pub pods: Arc<VolumePods>,
    pub disk: watch::Sender<DiskWatch>,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The path of the DRBD device.
    pub device: String,
    /// The file with the volume's data.
    pub image: PathBuf,
    /// The `stat` file of the block device under the image. btrfs and ZFS have none.
    pub disk_stat: PathBuf,
}

impl Watchdog {
    pub async fn run(self) -> ! {
        let mut detector = StallDetector::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let saves = self.disk.borrow().saves;
            let whole_disk = DiskActivity::parse(&std::fs::read_to_string(&self.disk_stat).unwrap_or_default());
            // This replica's requests: those of its DRBD device, and the worker's writes of its saved state.
            let replica = drbd::disk_activity(&self.device).plus(saves);
            let stall = detector.check(replica, whole_disk.completed);

            self.share_with_worker(stall);
            if let Some(stall) = stall
                && let Err(error) = Box::pin(self.handle_stall(stall)).await
            {
                let error = error.to_string();
                tracing::debug!(volume = self.volume, error, "failed to report a stalled disk, retrying");
            }
        }
    }

    fn share_with_worker(&self, stall: Option<DiskFault>) {
        let has_changed = self.disk.send_if_modified(|disk| {
            let has_changed = disk.stall != stall;
            disk.stall = stall;
            has_changed
        });
        if has_changed {
            tracing::warn!(volume = self.volume, ?stall, "the disk of a replica has stalled or recovered");
        }
    }

    /// Reports the stall. If the disk is hung and the other node is the primary, also kills the volume's pods here.
    async fn handle_stall(&self, stall: DiskFault) -> Result<(), ReplicaError> {
        let add_stall = |report: &mut Report| describe_stall(stall, &self.image, report);
        let Some(record) = amend_report(&self.context, &self.volume, add_stall).await? else { return Ok(()) };
        if stall != DiskFault::Hung || record.primary.node == self.context.node {
            return Ok(());
        }

        // The hung worker cannot save the new record or stop the pods. So tell it to give up the device, kill the pods,
        // and report that pods no longer use the device here.
        self.disk.send_modify(|disk| disk.deposed_by = Some(record.version));
        self.pods.kill().await?;
        amend_report(&self.context, &self.volume, |report| report.is_published = false).await?;
        Ok(())
    }
}

/// Adds a stall to a report. A hung disk replaces any other fault, and a stalled one does not.
pub(super) fn describe_stall(stall: DiskFault, image: &Path, report: &mut Report) {
    if stall == DiskFault::Hung {
        let seconds = (CHECK_INTERVAL * HUNG_CHECKS).as_secs();
        report.failure = Some(format!("the disk of {} has completed no request for {seconds} s", image.display()));
        report.disk_fault = Some(stall);
    } else if report.disk_fault.is_none() {
        report.disk_fault = Some(stall);
    }
}

/// Finds a stall in successive readings of the counters.
#[derive(Default)]
struct StallDetector {
    last_replica_activity: DiskActivity,
    /// The number of checks in a row in which the replica's requests have waited, and none was completed.
    replica_stuck_checks: u32,
    last_disk_completed: u64,
    /// The number of checks in a row in which the whole disk has completed nothing.
    disk_quiet_checks: u32,
}

impl StallDetector {
    /// Counts one check. `disk_completed` is the number of requests that the whole disk has completed, for anybody.
    fn check(&mut self, replica_activity: DiskActivity, disk_completed: u64) -> Option<DiskFault> {
        let is_disk_quiet = disk_completed == self.last_disk_completed;
        self.disk_quiet_checks = if is_disk_quiet { self.disk_quiet_checks.saturating_add(1) } else { 0 };
        self.last_disk_completed = disk_completed;

        let is_replica_stuck = replica_activity.is_busy && replica_activity == self.last_replica_activity;
        self.replica_stuck_checks = if is_replica_stuck { self.replica_stuck_checks.saturating_add(1) } else { 0 };
        self.last_replica_activity = replica_activity;

        // A disk that still works for others may only be busy, so the replica's requests get more time.
        let hung_after = if self.disk_quiet_checks >= HUNG_CHECKS { HUNG_CHECKS } else { STARVED_CHECKS };
        if self.replica_stuck_checks >= hung_after {
            Some(DiskFault::Hung)
        } else if self.replica_stuck_checks >= STALLED_CHECKS {
            Some(DiskFault::Stalled)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The worst result in five minutes of a disk that is always busy, and completes a request after so many checks.
    fn worst(checks_per_request: u64, is_busy: bool) -> Option<DiskFault> {
        let mut detector = StallDetector::default();
        let results =
            (0..150).map(|check| detector.check(DiskActivity { completed: check / checks_per_request, is_busy }, 0));
        results.max_by_key(|result| (*result == Some(DiskFault::Hung), result.is_some())).flatten()
    }

    #[test]
    fn only_a_disk_without_any_progress_is_hung() {
        assert_eq!(worst(u64::MAX, false), None, "idle");
        assert_eq!(worst(2, true), None, "4 s a request");
        assert_eq!(worst(15, true), Some(DiskFault::Stalled), "30 s a request");
        assert_eq!(worst(u64::MAX, true), Some(DiskFault::Hung));
    }

    #[test]
    fn disk_that_serves_others_gets_more_time() {
        let mut detector = StallDetector::default();
        let waiting = DiskActivity { completed: 0, is_busy: true };
        let first_hung = (0..1000).find(|check| detector.check(waiting, u64::from(*check)) == Some(DiskFault::Hung));
        assert_eq!(first_hung, Some(STARVED_CHECKS));
    }
}
