//! The time for which a pod has been active, for `activeDeadlineSeconds`. A failed pod stays failed, so this counts the
//! time that has really passed, and saves it for the next agent. Time in which the machine was off does not count.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::failover::try_uptime;

/// The name of the file in the pod's folder.
pub(super) const FILE: &str = "active.json";
/// The most time that a reboot loses.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// A pod's active time at one moment of the machine.
#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    boot_id: String,
    uptime: Duration,
    active: Duration,
}

impl Reading {
    fn now(active: Duration) -> Self {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Self { boot_id, uptime: try_uptime().unwrap_or_default(), active }
    }

    /// The active time at a `later` moment.
    fn active_at(&self, later: &Self) -> Duration {
        let counted = if self.boot_id == later.boot_id { self.uptime } else { Duration::ZERO };
        self.active.saturating_add(later.uptime.saturating_sub(counted))
    }
}

/// The stopwatch of one pod.
pub(super) struct ActiveTime {
    since: Instant,
    /// The active time at `since`.
    earlier: Duration,
    saved_at: Option<Instant>,
}

impl ActiveTime {
    /// Starts to count for a pod of this `age` by the wall clock. A saved reading takes the place of the age.
    pub fn start(age: Duration) -> Self {
        Self { since: Instant::now(), earlier: age, saved_at: None }
    }

    /// The active time. The first call reads `file`.
    pub async fn measure(&mut self, file: PathBuf) -> Duration {
        if self.saved_at.is_none() {
            let file = file.clone();
            let loading = base::spawn_blocking(move || {
                let saved: Reading = serde_json::from_slice(&fs::read(file).ok()?).ok()?;
                Some(saved.active_at(&Reading::now(Duration::ZERO)))
            });
            if let Ok(Some(active)) = loading.await {
                *self = Self::start(active);
            }
        }
        let active = self.earlier.saturating_add(self.since.elapsed());
        if self.saved_at.is_none_or(|at| at.elapsed() >= SAVE_INTERVAL) {
            self.saved_at = Some(Instant::now());
            let saving = base::blocking(move || fs::write(file, serde_json::to_vec(&Reading::now(active))?));
            if let Err(error) = saving.await {
                tracing::debug!(error, "failed to save the active time of a pod, retrying");
            }
        }
        active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_time_grows_by_the_uptime_across_restarts_and_reboots() {
        let reading = |boot_id: &str, uptime: u64| Reading {
            boot_id: boot_id.into(),
            uptime: Duration::from_secs(uptime),
            active: Duration::from_secs(100),
        };
        assert_eq!(reading("a", 500).active_at(&reading("a", 530)).as_secs(), 130);
        assert_eq!(reading("a", 500).active_at(&reading("b", 20)).as_secs(), 120);
    }
}
