//! Ends the trial of a service that runs, but could no longer carry out a return.
//!
//! After its guard has ended, a service returns only when the leader's ask reaches it and it can read its order. In a release
//! with a deadlock in Raft, the API server or the leader's loop, that never happens, and systemd's watchdog sees nothing while
//! other tasks run. So a service on trial probes those steps, and restarts with the installed release if they keep failing.
//! It cannot tell a deadlock from a partition or a lost quorum, and returns in those cases too.

use std::sync::Arc;
use std::time::Duration;

use maintenance_model::Standing;
use maintenance_model::machine::guard::STALL_LIMIT;
use maintenance_model::orders::Failure;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::facts::Units;
use crate::system::System;
use crate::worker::Question;
use crate::{Cluster, Role, crash_loop, systemd, trial_units};

/// The pause between two probes, and the deadline of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Watches the service of this process.
pub(crate) struct StallWatch {
    pub system: Arc<dyn System>,
    pub role: Role,
    pub cluster: Arc<dyn Cluster>,
    /// The queue of the maintainer's worker.
    pub questions: mpsc::Sender<Question>,
    /// When the maintainer last answered an ask of the leader.
    pub last_answer: watch::Receiver<Instant>,
}

impl StallWatch {
    /// Runs for as long as the service is on trial, so usually it returns at once.
    pub async fn run(self) {
        let mut last_contact = Instant::now();
        while trial_units::has(&*self.system, self.role.unit()) {
            if last_contact.elapsed() >= STALL_LIMIT && self.may_end_trial().await {
                return self.restart_with_installed_release().await;
            }
            sleep(PROBE_INTERVAL).await;
            match self.probe().await {
                Some(Standing::Watched) => last_contact = last_contact.max(*self.last_answer.borrow()),
                Some(Standing::Unwatched) => last_contact = Instant::now(),
                // The cluster's level may now be raised beyond that of the installed release.
                Some(Standing::Abandoned) => return,
                None => {}
            }
        }
    }

    /// Asks the worker and the cluster, in a task of its own because a deadlock may block its thread.
    async fn probe(&self) -> Option<Standing> {
        let cluster = Arc::clone(&self.cluster);
        let questions = self.questions.clone();
        let steps = async move {
            let (reply, report) = oneshot::channel();
            questions.send(Question { begin: None, asked_at: Instant::now(), reply }).await.ok()?;
            report.await.ok()?;
            cluster.standing().await.ok()
        };
        let (done, standing) = oneshot::channel();
        let task = base::task::spawn("trial probe", async move {
            // Nobody waits for a late result.
            let _ = done.send(steps.await);
        });
        let result = timeout(PROBE_INTERVAL, standing).await;
        task.abort();
        result.ok()?.ok()?
    }

    /// Whether this process is the service, unlike one of a local cluster, and no job is about to end the trial.
    async fn may_end_trial(&self) -> bool {
        let Ok(units) = Units::read(&*self.system).await else { return false };
        let own = if self.role == Role::Master { &units.master } else { &units.node };
        own.main_pid == Some(self.system.process_id()) && !units.job.is_running()
    }

    /// Only systemd kills a process that does not stop: a master may be writing the only copy of its data.
    async fn restart_with_installed_release(&self) {
        let system = &*self.system;
        let unit = self.role.unit();
        let message = format!("{unit} had no contact with the leader for {} minutes", STALL_LIMIT.as_secs() / 60);
        warn!(reason = message, "returning to the installed release");
        let cause = Failure { message, log: systemd::log(system, unit).await };
        loop {
            let restart = async {
                crash_loop::end_trial(system, unit, &cause).await?;
                systemd::queue_restart(system, unit).await
            };
            let Err(error) = restart.await else { return };
            warn!(error, "failed to end the trial of a stalled service, retrying");
            sleep(PROBE_INTERVAL).await;
        }
    }
}
