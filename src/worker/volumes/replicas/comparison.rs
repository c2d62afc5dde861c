//! The periodic comparison of two copies that are in sync. It finds differences and unreadable blocks while there is still
//! a second copy.
//!
//! The secondary starts it: on a primary, `drbdsetup verify` waits for pending writes with a lock that `resume-io` needs.

use std::time::Duration;

use replica_model::api::Comparison;
use replica_model::drbd::{Connection, DiskState};
use replica_model::{Phase, Record, Version};

use super::replica::Replica;
use crate::drbd;

/// The comparisons of one secondary.
#[derive(Default)]
pub(super) struct Comparer {
    /// The pairing in which a comparison is running.
    running: Option<Version>,
}

impl Comparer {
    /// Starts a comparison that is due, or saves the result of one that has ended. The primary then connects again, which
    /// copies the blocks that differ. `of_peer` is the last comparison that the other node has completed.
    pub async fn advance(
        &mut self,
        replica: &mut Replica,
        record: &Record,
        of_peer: Option<Comparison>,
    ) -> Result<(), String> {
        let context = replica.context.clone();
        let _turn = context.starting_comparison.lock().await;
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
        let is_node_busy = devices.values().any(|device| device.is_comparing || device.percent.is_some());
        if is_due(ends.max().unwrap_or(first_in_sync), now, context.replica_options.compare_every) && !is_node_busy {
            replica.device.set_rate(context.replica_options.sync_rate).await?;
            replica.device.compare(replica.connected_addresses()?).await?;
            self.running = Some(pairing);
        }
        Ok(())
    }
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
