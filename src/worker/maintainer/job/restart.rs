//! Restarts the services with the installed release, one after the other.

use std::time::Duration;

use maintenance_model::machine::{Job, failure};
use maintenance_model::orders::Failure;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::POLL_INTERVAL;
use crate::system::System;
use crate::systemd::{self, Unit};
use crate::trial_units;

/// How long a process on trial may take to stop. systemd would wait five minutes for a master that ignores SIGTERM.
/// The installed release gets all that time, because it may be writing the only copy of its data.
const TRIAL_STOP_GRACE: Duration = Duration::from_secs(30);
/// How long a service may take to restart. The units set no limit.
const RESTART_DEADLINE: Duration = Duration::from_secs(180);

/// Ends any trial, and restarts the job's first `count` services, and any other that runs the staged program.
pub(super) async fn with_installed_release(system: &dyn System, job: &Job, count: usize) -> Result<(), Failure> {
    trial_units::remove(system).await.map_err(failure)?;
    let mut result = Ok(());
    for (index, name) in job.services.iter().enumerate() {
        let [unit] = systemd::show(system, [name]).await.map_err(failure)?;
        // After a master that does not start, the agent would stop and then wait for it.
        let is_due = index < count && result.is_ok();
        if is_due || is_on_trial(system, job, &unit) {
            let restarted = restart(system, job, &unit).await;
            result = result.and(restarted);
        }
    }
    result
}

async fn restart(system: &dyn System, job: &Job, before: &Unit) -> Result<(), Failure> {
    let name = before.name.as_str();
    info!(unit = name, "restarting with the installed release");
    systemd::queue_restart(system, name).await.map_err(failure)?;
    let start = Instant::now();
    while start.elapsed() < RESTART_DEADLINE {
        sleep(POLL_INTERVAL).await;
        let Ok([unit]) = systemd::show(system, [name]).await else { continue };
        if unit.invocation != before.invocation && unit.is_ready() {
            return Ok(());
        }
        if start.elapsed() >= TRIAL_STOP_GRACE
            && is_on_trial(system, job, &unit)
            && let Some(pid) = unit.main_pid
        {
            // Only the main process: the agent's cgroup has helpers of mounts that pods use.
            warn!(unit = name, pid, "killing the release on trial, which does not stop");
            system.kill(pid);
        }
    }
    Err(Failure {
        message: format!(
            "{name} did not become ready with the installed release within {} minutes",
            RESTART_DEADLINE.as_secs() / 60
        ),
        log: systemd::log(system, name).await,
    })
}

fn is_on_trial(system: &dyn System, job: &Job, unit: &Unit) -> bool {
    job.package.as_ref().is_some_and(|package| trial_units::runs_staged(system, unit, package))
}
