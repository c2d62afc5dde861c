//! The guard: restarts the services with the staged release, and returns to the installed one unless the trial is confirmed.
//!
//! The services restart one after the other. The agent's unit is ordered after the master's, so a joint restart would leave
//! the agent stopped for as long as a new master hangs.

use maintenance_model::machine::guard::{Verdict, Watch, verdict};
use maintenance_model::machine::{Job, failure};
use maintenance_model::orders::Failure;
use maintenance_model::package::Package;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{POLL_INTERVAL, restart};
use crate::system::System;
use crate::systemd::{self, Unit};
use crate::{Role, crash_loop, files, installed, trial_units};

/// Guards a trial. Succeeds if the trial is kept.
pub(super) async fn run(system: &dyn System, job: &mut Job, was_interrupted: bool) -> Result<(), Failure> {
    let mut restarts = Vec::new();
    let result = if was_interrupted {
        Err(failure("the guard was interrupted"))
    } else {
        watch(system, job, &mut restarts).await
    };
    let Err(mut cause) = result else { return Ok(()) };
    warn!(reason = cause.message, "returning to the installed release");
    let restarted = if was_interrupted { job.services.len() } else { restarts.len() };
    if let Err(error) = restart::with_installed_release(system, job, restarted).await {
        cause.message = format!("{}; then {}", cause.message, error.message);
    }
    Err(cause)
}

async fn watch(system: &dyn System, job: &mut Job, restarts: &mut Vec<Restart>) -> Result<(), Failure> {
    let start = Instant::now();
    let package = job.package.clone().ok_or_else(|| failure("no package is staged"))?;
    let has_master = job.services.iter().any(|unit| unit == Role::Master.unit());
    let program = installed::program(system, if has_master { Role::Master } else { Role::Node }).map_err(failure)?;
    trial_units::add(system, &package, &job.services, &crash_loop::hook(&program)).await.map_err(failure)?;
    loop {
        let mut watch = Watch {
            has_master,
            // Before the services, so that a confirmation cannot hide an earlier exit.
            request: files::read(system, files::REQUEST).unwrap_or_default(),
            ..Watch::default()
        };
        for restart in restarts.iter_mut() {
            match restart.observe(system, &package).await {
                Phase::Ready => {}
                Phase::Starting => watch.unready = watch.unready.or(Some(restart.unit.clone())),
                Phase::Exited => watch.exited = watch.exited.or(Some(restart.unit.clone())),
            }
        }
        let next = if watch.unready.is_none() { job.services.get(restarts.len()).cloned() } else { None };
        watch.unready = watch.unready.or(next.clone());
        watch.elapsed = start.elapsed();
        match verdict(&watch) {
            Verdict::Keep => return Ok(()),
            Verdict::Revert(message) => {
                let unit = watch.exited.as_ref().or(watch.unready.as_ref()).or(job.services.first());
                let log = systemd::log(system, unit.map_or(Role::Node.unit(), String::as_str)).await;
                return Err(Failure { message, log });
            }
            Verdict::Wait => {}
        }
        if let Some(unit) = next {
            info!(unit, release = package.version, "restarting with the staged release");
            let [before] = systemd::show(system, [&unit]).await.map_err(failure)?;
            restarts.push(Restart { unit: unit.clone(), before: before.invocation, first: None });
            systemd::queue_restart(system, &unit).await.map_err(failure)?;
        } else if watch.unready.is_none() && !job.has_restarted {
            job.has_restarted = true;
            files::write(system, files::JOB, job).await.map_err(failure)?;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A service whose restart the guard has queued.
struct Restart {
    unit: String,
    /// The invocation of the old release.
    before: String,
    /// The first invocation of the new release, once it was seen.
    first: Option<String>,
}

enum Phase {
    Starting,
    Ready,
    Exited,
}

impl Restart {
    async fn observe(&mut self, system: &dyn System, package: &Package) -> Phase {
        // While systemd does not answer, the trial cannot be kept, and its time runs out.
        let Ok([unit]) = systemd::show(system, [&self.unit]).await else { return Phase::Starting };
        if self.first.is_none() && !unit.invocation.is_empty() && unit.invocation != self.before {
            self.first = Some(unit.invocation.clone());
        }
        match &self.first {
            Some(first) if has_ended(&unit, first) => Phase::Exited,
            Some(_) if unit.is_ready() && trial_units::runs_staged(system, &unit, package) => Phase::Ready,
            _ => Phase::Starting,
        }
    }
}

fn has_ended(unit: &Unit, invocation: &str) -> bool {
    unit.invocation != invocation || unit.has_exited() || !unit.is_running()
}
