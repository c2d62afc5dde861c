//! Performs one group of runs from start to end: fetches their assignments from a master, does the work, reports its
//! progress and results, and cleans up. A *run* is a backup, a *drill* (trial restore) or a restore of one claim, and
//! its *assignment* has the details. A *group* is a single run, or the backups of one pod's claims.
//!
//! *Hooks* are commands that a pod defines for its backup. A pre hook typically locks a database, and a post hook
//! unlocks it.
//!
//! Masters *revoke* a run when it is cancelled or has timed out. The node learns that from a refused progress report,
//! and stops the whole group. The post hooks of its pods still run then, so that no database stays locked.

use std::time::Duration;

use backup_model::api::{Assignment, RUNS, Report};
use backup_model::schedule::REPORT_INTERVAL;
use backup_model::{JobError, Outcome, Progress, Task};
use base::Backoff;
use client::Call;
use http::Method;
use pods::events::{AgentEvent, Involved};
use serde_json::json;
use tokio::sync::{Notify, OwnedMutexGuard, watch};
use tokio::time::Instant;
use volumes::Scratch;

use super::backup::GroupBackup;
use super::hooks::HookRunner;
use super::slots::{GroupSlot, Slots};
use super::tasks::Work;
use crate::context::Context;

/// This is long because a master contacts the backup store before it answers.
const ASSIGNMENT_DEADLINE: Duration = Duration::from_secs(35);

/// The error of the other backups of a group when one of them is revoked.
const REVOKED: &str = "it was stopped with the backup of another claim of its pod, and is tried again";

/// One run of a group.
struct Run {
    name: String,
    /// The API path for the run's assignment and reports.
    path: String,
    progress: watch::Sender<Progress>,
}

/// The resources that a group's work has acquired. They are kept outside the work's future, which a revocation drops.
#[derive(Default)]
struct Resources {
    /// One for each run, in their order.
    assignments: Vec<Assignment>,
    /// The temporary directory of each run, in their order.
    scratches: Vec<Scratch>,
    /// Held by a group of backups while it may run hooks.
    namespace_lock: Option<OwnedMutexGuard<()>>,
}

/// The result of each run of a group, in their order.
type Results = Vec<Result<Outcome, JobError>>;

/// How the work of a group has ended.
enum Ending {
    Finished(Results),
    Revoked,
}

/// Performs the runs of a group until they have ended or one is revoked, and returns the group's name.
pub(super) async fn perform(context: &Context, slots: &Slots, group_name: String, run_names: Vec<String>) -> String {
    let mut runs = Vec::new();
    for name in run_names {
        runs.push(Run { path: format!("{RUNS}?run={name}"), name, progress: watch::Sender::default() });
    }
    let group = Group {
        context,
        name: &group_name,
        runs,
        slots,
        slot: GroupSlot::new(slots),
        hook_runner: HookRunner::new(context, &group_name),
        revoked: Notify::new(),
    };
    group.perform().await;
    group_name
}

struct Group<'a> {
    context: &'a Context,
    name: &'a str,
    runs: Vec<Run>,
    /// The node's few *slots*, which limit how many groups transfer data at once.
    slots: &'a Slots,
    /// This group's use of a slot. The group gives the slot up if a `wait_for_hook` takes long.
    slot: GroupSlot<'a>,
    hook_runner: HookRunner<'a>,
    /// Signalled when a master refuses a progress report.
    revoked: Notify,
}

impl Group<'_> {
    async fn perform(&self) {
        let mut resources = Resources::default();
        let ending = tokio::select! {
            ending = Box::pin(self.work_until_revoked(&mut resources)) => ending,
            // This future never ends. It is polled only to send the reports.
            never = self.report_progress() => match never {},
        };
        let Resources { assignments, scratches, namespace_lock } = resources;
        drop(namespace_lock);

        let results = match ending {
            Ending::Finished(results) => {
                for (assignment, result) in assignments.iter().zip(&results) {
                    record_event(self.context, assignment, result);
                }
                results
            }
            Ending::Revoked => self.fail_all(JobError::from(REVOKED.to_owned())),
        };

        // These run at once, so that the volume's snapshot is removed even while no master answers.
        let report = self.report_results(results);
        let cleanup = remove_scratches(self.context, scratches, &assignments);
        futures::future::join(Box::pin(report), Box::pin(cleanup)).await;
    }

    /// Does the work, and afterwards runs the post hooks that a failure or a revocation has left.
    async fn work_until_revoked(&self, resources: &mut Resources) -> Ending {
        let ending = tokio::select! {
            results = Box::pin(self.work(resources)) => {
                Ending::Finished(results.unwrap_or_else(|error| self.fail_all(error)))
            }
            () = self.revoked.notified() => Ending::Revoked,
        };
        self.slot.release();

        // Only a group with the namespace's lock can have run pre hooks. An error here is only logged: the failure or
        // the revocation is the error to report.
        if resources.namespace_lock.is_some()
            && let Err(error) = self.slot.wait_for_hook(self.hook_runner.run_post()).await
        {
            tracing::warn!(group = self.name, error = error.to_string(), "failed to run a post-backup hook");
        }
        ending
    }

    /// Returns the result of each run, or an error that fails them all.
    async fn work(&self, resources: &mut Resources) -> Result<Results, JobError> {
        let context = self.context;
        let asked_at = Instant::now();
        for run in &self.runs {
            resources.assignments.push(fetch_assignment(context, run).await?);
        }
        // All runs of a group have the same task and the same namespace.
        let Some(first) = resources.assignments.first() else { return Ok(Vec::new()) };

        match first.task {
            Task::Backup => {
                // One backup at a time runs hooks in a namespace. Otherwise the post hook of one backup could unlock a
                // database that the next has just locked.
                let lock = self.slots.lock_namespace(&first.claim.namespace);
                // The wait for the lock counts as a wait for hooks: those of the other backup.
                resources.namespace_lock = Some(self.slot.wait_for_hook(lock).await);
            }
            Task::Drill => {}
            // A restore may use an extra slot, because pods wait for it.
            _ => self.slot.allow_reserve(),
        }
        self.slot.acquire().await;
        for _ in &self.runs {
            resources.scratches.push(context.volumes.scratch()?);
        }

        let mut works = Vec::new();
        for ((run, assignment), scratch) in self.runs.iter().zip(&resources.assignments).zip(&resources.scratches) {
            works.push(Work { context, run_name: &run.name, assignment, scratch, progress: &run.progress });
        }
        if first.task == Task::Backup {
            let backup = GroupBackup { slot: &self.slot, hook_runner: &self.hook_runner, asked_at };
            return Box::pin(backup.run(&works)).await;
        }
        let mut results = Vec::new();
        for work in &works {
            results.push(Box::pin(work.restore_or_drill()).await);
        }
        Ok(results)
    }

    fn fail_all(&self, error: JobError) -> Results {
        vec![Err(error); self.runs.len()]
    }

    /// Reports the progress of each run periodically, and signals a revocation when a master refuses a report.
    async fn report_progress(&self) -> ! {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            for run in &self.runs {
                let progress = Progress { awaits_hook: self.slot.awaits_hook(), ..*run.progress.borrow() };
                if let Err(error) = send_report(self.context, run, &Report::Progress(progress)).await
                    && is_revocation(&error)
                {
                    self.revoked.notify_one();
                }
            }
        }
    }

    /// Sends each result until a master accepts or refuses it. Revoked runs report too: masters list a cancelled run as
    /// running until they get this report.
    async fn report_results(&self, results: Results) {
        for (run, result) in self.runs.iter().zip(results) {
            let report = Report::Finished(result);
            let mut backoff = Backoff::doubling(Duration::from_millis(200), REPORT_INTERVAL);
            while let Err(error) = send_report(self.context, run, &report).await
                && !is_revocation(&error)
            {
                backoff.wait().await;
            }
        }
    }
}

/// Removes the scratch directories. After a backup, also undoes its changes to the volume, such as the snapshot.
async fn remove_scratches(context: &Context, scratches: Vec<Scratch>, assignments: &[Assignment]) {
    for (scratch, assignment) in scratches.into_iter().zip(assignments) {
        let backed_up = if assignment.task == Task::Backup { Some(assignment.volume.as_str()) } else { None };
        context.volumes.end_run(scratch, backed_up).await;
    }
}

async fn fetch_assignment(context: &Context, run: &Run) -> Result<Assignment, JobError> {
    let answer = match context.client.json(Call::get(run.path.as_str()).deadline(ASSIGNMENT_DEADLINE)).await {
        Ok(answer) => answer,
        Err(client::Error::Api { message, .. }) => return Err(JobError::from(message)),
        Err(error) => return Err(JobError::from(format!("failed to reach the store through a master: {error}"))),
    };
    serde_json::from_value(answer)
        .map_err(|_| JobError::from("the agent is too old for this run: upgrade it".to_owned()))
}

async fn send_report(context: &Context, run: &Run, report: &Report) -> Result<(), client::Error> {
    let call = Call::new(Method::POST, run.path.as_str()).json(&json!(report)).repeatable();
    context.client.json(call).await?;
    Ok(())
}

/// Masters answer 409 Conflict to the report of a run that they have revoked.
fn is_revocation(error: &client::Error) -> bool {
    error.code() == Some(409)
}

/// Records an Event on the claim for a failed run, and for a completed restore.
fn record_event(context: &Context, assignment: &Assignment, result: &Result<Outcome, JobError>) {
    let (reason, message) = match (assignment.task, result) {
        (Task::Backup, Err(error)) => ("BackupFailed", error.to_string()),
        (Task::Drill, Err(error)) => ("DrillFailed", error.to_string()),
        (Task::Restore, Err(error)) => ("RestoreFailed", error.to_string()),
        (Task::Restore, Ok(Outcome::Salvaged(damage))) => {
            ("Restored", format!("The volume was restored from a damaged backup, without {damage}"))
        }
        (Task::Restore, Ok(_)) => ("Restored", "The volume was restored from a backup".to_owned()),
        _ => return,
    };
    let claim = assignment.claim.clone();
    let object =
        Involved { kind: "PersistentVolumeClaim", namespace: claim.namespace, name: claim.name, uid: claim.uid };
    context.events.record(AgentEvent {
        object,
        field_path: None,
        warning: result.is_err(),
        reason: reason.into(),
        message,
    });
}
