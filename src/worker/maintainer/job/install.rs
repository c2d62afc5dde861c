//! Installs the staged package, and ends its trial. The services keep running the staged program.

use std::time::Duration;

use maintenance_model::machine::{Job, failure};
use maintenance_model::orders::Failure;
use tokio::time::{Instant, sleep};

use crate::package_manager::{self, Installation};
use crate::system::System;
use crate::{files, trial_units};

/// How long another process may hold the package manager's lock, as unattended-upgrades does.
const LOCK_DEADLINE: Duration = Duration::from_secs(600);
const LOCK_PAUSE: Duration = Duration::from_secs(2);

pub(super) async fn run(system: &dyn System, job: &mut Job) -> Result<(), Failure> {
    let package = job.package.clone().ok_or_else(|| failure("no package is staged"))?;
    let start = Instant::now();
    while let Installation::Locked(tool) = package_manager::install(system, &package).await? {
        if start.elapsed() >= LOCK_DEADLINE {
            return Err(failure(format!(
                "another process has held the lock of {tool} for {} minutes: let it end, and resume",
                LOCK_DEADLINE.as_secs() / 60
            )));
        }
        if job.waits_for.is_none() {
            job.waits_for = Some(format!("the lock of {tool}"));
            files::write(system, files::JOB, job).await.map_err(failure)?;
        }
        sleep(LOCK_PAUSE).await;
    }
    trial_units::remove(system).await.map_err(failure)
}
