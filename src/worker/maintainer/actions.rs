//! The actions of an order that take only a moment.

use maintenance_model::machine::{Job, JobKind, JobOutcome, failure};

use crate::system::System;
use crate::{Role, cleanup, files, installed, systemd, trial_units};

/// Starts a job. A failure to start it becomes its outcome.
pub(crate) async fn start_job(system: &dyn System, role: Role, job: Job) {
    if let Err(message) = try_start_job(system, role, &job).await {
        fail_job(system, job, message).await;
    }
}

/// Records that a job has failed before it began.
pub(crate) async fn fail_job(system: &dyn System, job: Job, message: String) {
    tracing::warn!(kind = ?job.kind, error = message, "failed to start job");
    let job = Job { outcome: Some(JobOutcome::Failed(failure(message))), ..job };
    if let Err(error) = files::write(system, files::JOB, &job).await {
        tracing::warn!(error, "failed to record the outcome of a job");
    }
}

async fn try_start_job(system: &dyn System, role: Role, job: &Job) -> Result<(), String> {
    let program = match &job.package {
        // The installed program may be what an interrupted installation has left.
        Some(package) if job.kind == JobKind::Install => files::staged_program(package),
        // A guard or a return must not depend on the release on trial.
        _ => installed::program(system, role)?,
    };
    files::remove(&system.path(files::REQUEST))?;
    files::write(system, files::JOB, job).await?;
    systemd::start_job(system, &program).await
}

/// Removes the units of a trial, and the staged files that no process needs.
pub(crate) async fn clean(system: &dyn System) -> Result<(), String> {
    if trial_units::exist(system) {
        trial_units::remove(system).await?;
    }
    // Files that remain are no reason to fail an operation: the periodic cleanup tries again.
    if let Err(error) = cleanup::remove_unused(system, None) {
        tracing::warn!(error, "failed to remove staged files");
    }
    Ok(())
}
