//! The process of a job, in its transient unit. It needs neither a master nor an agent.

mod guard;
mod install;
mod restart;

use std::time::Duration;

use maintenance_model::machine::{Job, JobKind, JobOutcome};
use tracing::{info, warn};

use crate::system::{Linux, System};
use crate::{JOB_UNIT, files, unmanaged};

/// The pause between two looks at a service. It is shorter than the units' `RestartSec`, so that no exit is missed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the job that the maintainer has saved, and records its outcome.
///
/// # Errors
/// If this process is not in the unit of jobs, or cannot use the record. systemd then starts it again.
pub async fn run_job() -> Result<(), String> {
    run(&Linux).await
}

pub(crate) async fn run(system: &dyn System) -> Result<(), String> {
    if !unmanaged::is_in_unit(system, JOB_UNIT) {
        return Err(format!("this command runs only as {JOB_UNIT}: use `barque upgrade apply`"));
    }
    let mut job: Job = files::read(system, files::JOB)?.ok_or_else(|| format!("{} does not exist", files::JOB))?;
    if job.outcome.is_some() {
        return Ok(());
    }
    let was_interrupted = job.has_begun;
    job.has_begun = true;
    files::write(system, files::JOB, &job).await?;
    info!(kind = ?job.kind, operation = job.order.operation, was_interrupted, "starting job");
    let result = match job.kind {
        JobKind::Guard => guard::run(system, &mut job, was_interrupted).await,
        JobKind::Restart => restart::with_installed_release(system, &job, job.services.len()).await,
        JobKind::Install => install::run(system, &mut job).await,
    };
    match &result {
        Ok(()) => info!(kind = ?job.kind, "job succeeded"),
        Err(failure) => warn!(kind = ?job.kind, reason = failure.message, "job failed"),
    }
    job.waits_for = None;
    job.outcome = Some(result.map_or_else(JobOutcome::Failed, |()| JobOutcome::Succeeded));
    files::write(system, files::JOB, &job).await
}
