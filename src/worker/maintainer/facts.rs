//! Observes the machine for the journal's decisions.

use std::time::Duration;

use maintenance_model::machine::Facts;
use maintenance_model::orders::{Failure, Trial};

use crate::system::System;
use crate::systemd::{self, Unit};
use crate::{JOB_UNIT, Role, files, trial_units};

/// Barque's units at one moment.
pub(crate) struct Units {
    pub master: Unit,
    pub node: Unit,
    pub job: Unit,
}

impl Units {
    pub async fn read(system: &dyn System) -> Result<Self, String> {
        let [master, node, job] = systemd::show(system, [Role::Master.unit(), Role::Node.unit(), JOB_UNIT]).await?;
        Ok(Self { master, node, job })
    }

    /// The services that a restart concerns, the master first. One that an administrator has stopped stays stopped.
    pub fn services(&self, system: &dyn System) -> Vec<Unit> {
        let has_failed_trial = |unit: &Unit| unit.has_exited() && trial_units::has(system, &unit.name);
        [&self.master, &self.node]
            .into_iter()
            .filter(|unit| unit.is_running() || has_failed_trial(unit))
            .cloned()
            .collect()
    }
}

pub(crate) fn boot_id(system: &dyn System) -> String {
    system.text("/proc/sys/kernel/random/boot_id").trim().to_owned()
}

/// The facts that go with `units`, which were read before.
pub(crate) async fn observe(
    system: &dyn System,
    units: &Units,
    trial: Option<&Trial>,
    is_staging: bool,
) -> Result<Facts, String> {
    let boot_id = boot_id(system);
    let uptime = system.text("/proc/uptime").split('.').next().and_then(|seconds| seconds.parse().ok());
    let Some(uptime) = uptime.map(Duration::from_secs) else { return Err("failed to read /proc/uptime".to_owned()) };
    // An empty id would count as another boot.
    if boot_id.is_empty() {
        return Err("failed to read the id of this boot".to_owned());
    }
    let is_job_running = units.job.is_running();
    let may_crash_unguarded = matches!(trial, Some(Trial::Guarded | Trial::Confirmed)) && !is_job_running;
    Ok(Facts {
        boot_id,
        uptime,
        is_shutting_down: systemd::is_shutting_down(system).await,
        is_staging,
        is_job_running,
        // An unreadable record counts as a job without an outcome.
        job: files::read(system, files::JOB).unwrap_or_default(),
        has_trial_units: trial_units::exist(system),
        crash: if may_crash_unguarded { crash(system, units).await } else { None },
    })
}

async fn crash(system: &dyn System, units: &Units) -> Option<Failure> {
    if let Ok(Some(crash)) = files::read(system, files::CRASH) {
        return Some(crash);
    }
    let has_crashed = |unit: &&Unit| trial_units::has(system, &unit.name) && (unit.restarts > 0 || unit.has_exited());
    let unit = [&units.master, &units.node].into_iter().find(has_crashed)?;
    Some(describe_crash(system, unit).await)
}

pub(crate) async fn describe_crash(system: &dyn System, unit: &Unit) -> Failure {
    let message = format!("{} exited", unit.name);
    Failure { message, log: systemd::log(system, &unit.name).await }
}
