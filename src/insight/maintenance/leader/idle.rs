//! What the leader does between operations: follows the schedule, and discards an operation that came from a backup.

use std::time::Duration;

use maintenance_model::decision::NodeChange;
use maintenance_model::record::Operation;
use maintenance_model::schedule::{self, ScheduleRecord, Window};
use maintenance_model::start;
use state::{Change, State};
use tracing::{info, warn};

use super::Leader;
use crate::{records, survey};

impl Leader {
    /// Returns how long to wait at most for a change of the records. `state` has no running operation of this cluster.
    pub(super) async fn idle(&self, state: &State) -> Result<Option<Duration>, String> {
        let cluster = &self.service.cluster;
        if let Some(foreign) = records::operation_of_any_cluster(state)
            && foreign.cluster != *cluster
        {
            self.discard(state, &foreign).await?;
        }

        let Some(record) = records::schedule(state, cluster) else { return Ok(None) };
        let now = self.service.environment.now();
        let last = records::operation(state, cluster);
        if last.as_deref().is_some_and(|last| record.has_outdated_problem(last)) {
            self.clear_problem(state, &record).await?;
            return Ok(Some(Duration::ZERO));
        }
        if let Some(window) = schedule::due(&record.schedule, last.as_deref(), now) {
            // A survey asks every machine, so even a failed one is not repeated at once.
            if let Err(error) = self.start_scheduled(state, &record, window).await {
                warn!(error, "failed to start the scheduled reboots, retrying");
            }
        }
        // The wall clock may jump, so no wait is longer than that between two surveys.
        let next = schedule::window(&record.schedule, now).filter(|window| window.opens > now);
        let until_next = next.map(|window| now.duration_until(window.opens).unsigned_abs());
        Ok(Some(until_next.map_or(schedule::RETRY, |time| time.min(schedule::RETRY))))
    }

    /// Starts an operation if machines ask for a reboot, and records why any of them gets none.
    async fn start_scheduled(&self, state: &State, record: &ScheduleRecord, window: Window) -> Result<(), String> {
        let service = &self.service;
        service.state_for_start().await.map_err(|status| status.message)?;
        let request = schedule::request(&record.schedule);
        let surveyed = survey::for_reboot(&*service.environment, state, &request).await;
        let (survey, _) = surveyed.map_err(|status| status.message)?;
        let last = records::operation(state, &service.cluster);
        let start = start::scheduled(&record.schedule, window, &survey, last.as_deref(), service.origin(None));

        let mut changes = Vec::new();
        let problem = start::schedule_problem(&start);
        // The success of the operation that starts now does not solve the problem of a machine that it leaves out.
        if problem != record.problem || (problem.is_some() && start.operation.is_some()) {
            let problem_follows = start.operation.as_ref().or(last.as_deref()).map(|operation| operation.id.clone());
            let changed = ScheduleRecord { problem, problem_follows, ..record.clone() };
            changes.push(records::put(records::schedule_key(), &changed));
        }
        if let Some(operation) = &start.operation {
            changes.push(records::put(records::operation_key(), operation));
        }
        let changes: Vec<Change> = changes.into_iter().collect::<Result<_, _>>().map_err(|status| status.message)?;
        if changes.is_empty() {
            return Ok(());
        }
        let unchanged = [records::schedule_key(), records::operation_key()].map(|key| records::unchanged(state, key));
        self.store.transact(unchanged.into(), changes).await.map_err(|error| error.to_string())?;
        if let Some(operation) = &start.operation {
            info!(operation = operation.id, "started the scheduled reboots");
        }
        Ok(())
    }

    async fn clear_problem(&self, state: &State, record: &ScheduleRecord) -> Result<(), String> {
        let cleared = ScheduleRecord { problem: None, problem_follows: None, ..record.clone() };
        let change = records::put(records::schedule_key(), &cleared).map_err(|status| status.message)?;
        let unchanged = records::unchanged(state, records::schedule_key());
        let written = self.store.transact(vec![unchanged], vec![change]).await;
        written.map(drop).map_err(|error| format!("failed to clear the problem of the schedule: {error}"))
    }

    /// Deletes the operation of another epoch. The backup that had it also has its cordons, which nobody else would lift.
    async fn discard(&self, state: &State, operation: &Operation) -> Result<(), String> {
        let unchanged = records::unchanged(state, records::operation_key());
        for machine in &operation.machines {
            if let Some(node) = &machine.node {
                self.change_node(node, NodeChange::Release, &operation.id, &unchanged).await?;
            }
        }
        let deletion = Change::Delete { key: records::operation_key() };
        let deleted = self.store.transact(vec![unchanged], vec![deletion]).await;
        deleted.map_err(|error| format!("failed to delete the operation from before the restore: {error}"))?;
        if !operation.has_ended() {
            warn!(operation = operation.id, "discarded an operation from before the cluster was restored or rebuilt");
        }
        Ok(())
    }
}
