//! The periodic comparison of two copies that are in sync. It finds differences and unreadable blocks while there is still
//! a second copy.
//!
//! The primary starts it. A secondary that has started one can deadlock in the kernel when the primary's disk fails, as it
//! does at a bad block: its receiver then waits for an extent that only a later packet on the same socket would unlock.

use std::time::Duration;

use replica_model::api::Comparison;
use replica_model::drbd::{Connection, DiskState};
use replica_model::{Phase, Record, Version};

use super::replica::Replica;
use crate::drbd;

/// How often, and how many times, the device's counters are read for an answer of the peer.
const ANSWER_POLL_INTERVAL: Duration = Duration::from_millis(10);
const ANSWER_POLLS: u32 = 50;
/// How many writes may still be unanswered at the start of a comparison, so that a volume that is never idle gets one too.
const UNANSWERED_MAX: u64 = 8;

/// The comparisons of one primary.
#[derive(Default)]
pub(super) struct Comparer {
    /// The pairing in which a comparison is running.
    running: Option<Version>,
}

impl Comparer {
    /// Starts a comparison that is due, or saves the result of one that has ended. The worker then connects again, which
    /// copies the blocks that differ. `of_peer` is the last comparison that the other node has completed.
    pub async fn advance(
        &mut self,
        replica: &mut Replica,
        record: &Record,
        of_peer: Option<Comparison>,
    ) -> Result<(), String> {
        let context = replica.context.clone();
        // A primary must not wait for another volume, because it may have to fence.
        let turn = context.starting_comparison.try_lock();
        let devices = drbd::devices()?;
        let running = self.running.take();
        let (Phase::InSync(pairing), Some(own)) = (record.phase, devices.get(&replica.device.minor.into())) else {
            return Ok(());
        };
        let are_current = own.status.disk == DiskState::UpToDate && own.status.peer_disk == Some(DiskState::UpToDate);
        if own.status.connection != Connection::Connected || !are_current {
            return Ok(());
        }
        let now = base::clock::now().as_second();
        if own.is_comparing {
            self.running = Some(pairing);
            return Ok(());
        }
        if running == Some(pairing) {
            let comparison = Comparison { ended: now, differing_kib: own.differing_kib };
            tracing::info!(volume = replica.files.name, comparison.differing_kib, "compared the copies of a volume");
            replica.save(|saved| saved.comparison = Some(comparison)).await?;
            return Ok(());
        }
        let Some(first_in_sync) = replica.saved.first_in_sync else {
            return replica.save(|saved| saved.first_in_sync = Some(now)).await;
        };
        let ends = [replica.saved.comparison, of_peer].into_iter().flatten().map(|comparison| comparison.ended);
        let is_node_busy =
            turn.is_err() || devices.values().any(|device| device.is_comparing || device.percent.is_some());
        // The peer may keep an end from a clock that was ahead, which must not hide the later ones.
        let last = ends.min_by_key(|end| now.abs_diff(*end)).unwrap_or(first_in_sync);
        if is_due(last, now, context.replica_options.compare_every) && !is_node_busy {
            replica.device.enable_comparisons(replica.connected_addresses()?).await?;
            if are_writes_answered(replica.device.minor.into()).await? {
                replica.device.compare().await?;
                self.running = Some(pairing);
            }
        }
        Ok(())
    }
}

/// Whether no write waits for the peer, or few do and the peer has just answered one. DRBD takes seconds to notice a dead
/// peer, and [`drbd::Device::compare`] must not begin in that time.
async fn are_writes_answered(minor: u32) -> Result<bool, String> {
    let mut before = 0;
    for _ in 0..ANSWER_POLLS {
        let Some(listed) = drbd::devices()?.remove(&minor) else { break };
        if listed.unanswered == 0 || (listed.unanswered < before && listed.unanswered <= UNANSWERED_MAX) {
            return Ok(listed.status.connection == Connection::Connected);
        }
        before = listed.unanswered;
        tokio::time::sleep(ANSWER_POLL_INTERVAL).await;
    }
    Ok(false)
}

/// A time in the future counts by its distance too, so that a wrong clock does not end all comparisons.
fn is_due(last: i64, now: i64, interval: Option<Duration>) -> bool {
    interval.is_some_and(|interval| now.abs_diff(last) >= interval.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_is_due_after_its_interval_and_after_a_wrong_clock() {
        let hour = Some(Duration::from_secs(3600));
        assert_eq!([3599, 3600, -10, -1_000_000].map(|age| is_due(0, age, hour)), [false, true, false, true]);
        assert!(!is_due(0, i64::MAX, None));
    }
}
