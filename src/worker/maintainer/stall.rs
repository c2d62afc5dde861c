//! Ends the trial of a service that runs, but could no longer carry out a return.
//!
//! After its guard has ended, a service returns only when it reads an order. A release whose Raft, client or maintainer is
//! deadlocked never does, and systemd's watchdog sees nothing while other tasks run. If all masters have that defect, there
//! is not even a leader. So a service on trial keeps reading its order, and restarts with the installed release if that
//! keeps failing. It cannot tell a deadlock from a partition or a lost quorum, and returns in those cases too.

use std::sync::Arc;
use std::time::Duration;

use base::task::Ending;
use maintenance_model::machine::guard::STALL_LIMIT;
use maintenance_model::orders::{Ask, Failure};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::facts::Units;
use crate::job::restart::TRIAL_STOP_GRACE;
use crate::system::System;
use crate::{Cluster, Maintainer, Role, crash_loop, systemd, trial_units};

/// The pause between two probes, and the deadline of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Watches the service of this process.
pub(crate) struct StallWatch {
    pub system: Arc<dyn System>,
    pub role: Role,
    pub cluster: Arc<dyn Cluster>,
}

impl StallWatch {
    /// Runs for as long as the service is on trial, so usually it returns at once.
    pub async fn run(self, maintainer: Maintainer) {
        let system = &*self.system;
        let mut last_success = Instant::now();
        while trial_units::has(system, self.role.unit()) {
            if last_success.elapsed() >= STALL_LIMIT {
                match self.give_up().await {
                    Ok(()) => return,
                    Err(error) => warn!(error, "failed to end the trial of a stalled service, retrying"),
                }
            }
            sleep(PROBE_INTERVAL).await;
            if self.probe(&maintainer).await {
                last_success = Instant::now();
            }
        }
    }

    /// Whether the steps of a return work. They run in a task of their own, because a deadlock may block its thread.
    async fn probe(&self, maintainer: &Maintainer) -> bool {
        let (cluster, maintainer) = (Arc::clone(&self.cluster), maintainer.clone());
        let task = base::task::spawn("trial probe", async move {
            let steps = async {
                maintainer.answer(Ask::default()).await;
                cluster.order().await.map(drop)
            };
            timeout(PROBE_INTERVAL, steps).await.map_err(|_| "the order was not read in time".to_owned())?
        });
        matches!(timeout(PROBE_INTERVAL, task.join()).await, Ok(Ending::Finished))
    }

    /// Restarts this service with the installed release.
    async fn give_up(&self) -> Result<(), String> {
        let system = &*self.system;
        let unit = self.role.unit();
        let units = Units::read(system).await?;
        let own = if self.role == Role::Master { &units.master } else { &units.node };
        if own.main_pid != Some(system.process_id()) {
            // The trial is that of the machine's service, and this process belongs to a local cluster.
            return Ok(());
        }
        if units.job.is_running() {
            return Err("a guard, a return or an installation is running".to_owned());
        }

        let message = format!("{unit} could not read from the cluster for {} minutes", STALL_LIMIT.as_secs() / 60);
        warn!(reason = message, "returning to the installed release");
        let cause = Failure { message, log: systemd::log(system, unit).await };
        crash_loop::end_trial(system, unit, &cause).await?;

        // The stop of the service drops the future that runs this watch, so the rest needs a task of its own.
        let (system, pid) = (Arc::clone(&self.system), system.process_id());
        base::task::spawn("end of the trial", async move {
            if let Err(error) = systemd::queue_restart(&*system, unit).await {
                warn!(error, "failed to restart the service");
            }
            sleep(TRIAL_STOP_GRACE).await;
            if system.process_id() == pid {
                system.kill(pid);
            }
        });
        Ok(())
    }
}
