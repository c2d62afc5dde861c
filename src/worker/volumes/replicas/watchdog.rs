//! Notices that a replica's disk hangs. The replica's worker cannot, because it may be waiting for that disk itself.
//!
//! DRBD's own `disk-timeout` is not used: if an abandoned read completes after all, it overwrites memory.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use replica_model::Version;
use replica_model::api::{DiskFault, Report};
use tokio::sync::watch;

use super::messages::amend_report;
use super::users::Users;
use crate::context::Context;
use crate::drbd::{self, DiskActivity};

/// How often the disk's counters are read. Checks are counted, and not seconds, because a paused machine's clock jumps.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// After this many checks without a completed request, the claim says that requests stand still.
const STALLED_CHECKS: u32 = 5;
/// After this many, the disk is given up. That is longer than the kernel's timeout of 30 s for one disk command.
const HUNG_CHECKS: u32 = 20;
/// The same while the disk completes the requests of others, such as a neighbor's large write-back.
const STARVED_CHECKS: u32 = 150;

/// The state that a watchdog and its worker share. Only a change of `stall` or `deposed_by` wakes the worker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskWatch {
    /// The writes of the saved state.
    pub saves: DiskActivity,
    /// [`DiskFault::Stalled`] or [`DiskFault::Hung`], while the disk completes no request.
    pub stall: Option<DiskFault>,
    /// The newest record that names another primary and that the node could not save.
    pub deposed_by: Option<Version>,
}

pub(super) struct Watchdog {
    pub context: Arc<Context>,
    pub users: Arc<Users>,
    pub disk: watch::Sender<DiskWatch>,
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The path of the DRBD device.
    pub device: String,
    pub image: PathBuf,
    /// The `stat` file of the block device under the image. btrfs and ZFS have none.
    pub disk_stat: PathBuf,
}

impl Watchdog {
    pub async fn run(self) -> Infallible {
        let mut progress = Progress::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let saves = self.disk.borrow().saves;
            let of_disk = DiskActivity::parse(&std::fs::read_to_string(&self.disk_stat).unwrap_or_default());
            let stall = progress.check(drbd::disk_activity(&self.device).plus(saves), of_disk.completed);
            if self.disk.send_if_modified(|disk| std::mem::replace(&mut disk.stall, stall) != stall) {
                tracing::warn!(volume = self.volume, ?stall, "the disk of a replica has stalled or recovered");
            }
            if let Some(stall) = stall
                && let Err(error) = Box::pin(self.report(stall)).await
            {
                tracing::debug!(volume = self.volume, error, "failed to report a stalled disk, retrying");
            }
        }
    }

    /// Reports the stall, and kills the pods once the other node has taken over.
    async fn report(&self, stall: DiskFault) -> Result<(), String> {
        let describe = |report: &mut Report| describe_stall(stall, &self.image, report);
        let Some(record) = amend_report(&self.context, &self.volume, describe).await? else { return Ok(()) };
        if stall != DiskFault::Hung || record.primary.node == self.context.node {
            return Ok(());
        }
        self.disk.send_modify(|disk| disk.deposed_by = Some(record.version));
        self.users.kill().await?;
        amend_report(&self.context, &self.volume, |report| report.is_published = false).await.map(drop)
    }
}

/// Adds a stall to a report.
pub(super) fn describe_stall(stall: DiskFault, image: &std::path::Path, report: &mut Report) {
    if stall == DiskFault::Hung {
        let seconds = (CHECK_INTERVAL * HUNG_CHECKS).as_secs();
        report.failure = Some(format!("the disk of {} has completed no request for {seconds} s", image.display()));
        report.disk_fault = Some(stall);
    } else if report.disk_fault.is_none() {
        report.disk_fault = Some(stall);
    }
}

/// Counts the checks in which requests have waited and none was completed.
#[derive(Default)]
struct Progress {
    last: DiskActivity,
    checks_without_progress: u32,
    last_of_disk: u64,
    /// The checks in which the whole disk has completed nothing.
    quiet_checks: u32,
}

impl Progress {
    /// `activity` is the replica's, and `of_disk` counts everybody's completed requests.
    fn check(&mut self, activity: DiskActivity, of_disk: u64) -> Option<DiskFault> {
        let is_quiet = std::mem::replace(&mut self.last_of_disk, of_disk) == of_disk;
        self.quiet_checks = if is_quiet { self.quiet_checks.saturating_add(1) } else { 0 };
        let last = std::mem::replace(&mut self.last, activity);
        if last.is_busy && activity == last {
            self.checks_without_progress = self.checks_without_progress.saturating_add(1);
        } else {
            self.checks_without_progress = 0;
        }
        match self.checks_without_progress {
            STARVED_CHECKS.. => Some(DiskFault::Hung),
            HUNG_CHECKS.. if self.quiet_checks >= HUNG_CHECKS => Some(DiskFault::Hung),
            STALLED_CHECKS.. => Some(DiskFault::Stalled),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The worst result in five minutes of a disk that is always busy, and completes a request after so many checks.
    fn worst(checks_per_request: u64, is_busy: bool) -> Option<DiskFault> {
        let mut progress = Progress::default();
        let results =
            (0..150).map(|check| progress.check(DiskActivity { completed: check / checks_per_request, is_busy }, 0));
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
        let mut progress = Progress::default();
        let waiting = DiskActivity { completed: 0, is_busy: true };
        let first_hung = (0..1000).find(|check| progress.check(waiting, u64::from(*check)) == Some(DiskFault::Hung));
        assert_eq!(first_hung, Some(STARVED_CHECKS));
    }
}
