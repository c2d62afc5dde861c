//! Ends the trial of a service that keeps exiting after its guard has ended.
//!
//! Such a service may never run long enough to carry out a return. So each exit on trial starts the installed program, which
//! removes the trial's unit of that service. It stops nothing: systemd's next restart runs the installed release, which
//! reports the crash to the leader.

use maintenance_model::orders::Failure;
use tracing::warn;

use crate::facts::{self, Units};
use crate::system::{Linux, System};
use crate::{EXIT_COMMAND, files, trial_units, unmanaged};

/// The transient unit that runs after an exit.
pub(crate) const EXIT_UNIT: &str = "barque-maintenance-exit.service";
/// After this many restarts by systemd, a service is not expected to return by itself.
const RESTARTS_MAX: u32 = 2;

/// The end of a trial's unit. The work is in a unit of its own, because an agent's restart must not be delayed: it has to
/// stop the pods whose failover lease has expired. No exit status prevents a restart: whether the service has to stay down is
/// for the installed release to say. A start that hangs for longer than any guard waits counts as an exit.
pub(crate) fn hook(installed_program: &str) -> String {
    format!(
        "\n[Service]\nRestartPreventExitStatus=\nTimeoutStartSec=300\nExecStopPost=-/usr/bin/systemd-run --quiet --no-block --collect --unit={EXIT_UNIT} \
         {installed_program} {EXIT_COMMAND}\n"
    )
}

/// Ends the trial of each service that is in a crash loop.
///
/// # Errors
/// If this process is not in its unit, or the trial's unit cannot be removed. The next exit tries again.
pub async fn handle_exit() -> Result<(), String> {
    run(&Linux).await
}

pub(crate) async fn run(system: &dyn System) -> Result<(), String> {
    if !unmanaged::is_in_unit(system, EXIT_UNIT) {
        return Err(format!("this command runs only as {EXIT_UNIT}: use `barque maintenance cancel`"));
    }
    let units = Units::read(system).await?;
    // A guard, a return and an installation all end the trial by themselves.
    if units.job.is_running() {
        return Ok(());
    }
    for unit in [&units.master, &units.node] {
        if unit.restarts < RESTARTS_MAX || !trial_units::has(system, &unit.name) {
            continue;
        }
        warn!(unit = unit.name, "ending the trial of a service that keeps exiting");
        end_trial(system, &unit.name, &facts::describe_crash(system, unit).await).await?;
    }
    Ok(())
}

/// Makes the next start of one service run the installed release, which then reports `cause`.
pub(crate) async fn end_trial(system: &dyn System, unit: &str, cause: &Failure) -> Result<(), String> {
    // Without this file the leader still notices the old release.
    if let Err(error) = files::write(system, files::CRASH, cause).await {
        warn!(error, "failed to record why the trial has ended");
    }
    trial_units::remove_of(system, &[unit]).await
}
