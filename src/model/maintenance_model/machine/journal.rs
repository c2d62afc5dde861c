//! The journal: what a machine keeps on disk about its last order and its trial, and the decisions that follow from it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::guard::Request;
use super::{Job, JobKind, JobOutcome, failure};
use crate::orders::{Allowed, Failure, Order, OrderId, OrderState, Progress, Task, Trial};
use crate::package::Package;

/// How long after its request a reboot must have begun. Programs can delay it through logind.
const REBOOT_BEGINS_WITHIN: Duration = Duration::from_secs(300);
/// How often an interrupted order is begun in all, if it can be repeated.
const ATTEMPTS_MAX: u32 = 3;

/// A machine's journal. Two releases write it in turn, so unknown fields are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Journal {
    last: Option<Entry>,
    staged: Option<Package>,
    trial: Option<TrialEntry>,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// The last order that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    order: Order,
    state: OrderState,
    /// The boot in which the order began.
    boot_id: String,
    /// The uptime at which the order began.
    uptime_seconds: u64,
    /// How often its action was started.
    attempts: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TrialEntry {
    /// The order `Try`.
    order: OrderId,
    boot_id: String,
    state: Trial,
}

/// A machine's observations of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// Changes with each boot.
    pub boot_id: String,
    /// The time since the boot.
    pub uptime: Duration,
    /// Whether the system is shutting down.
    pub is_shutting_down: bool,
    /// Whether this process is performing [`Action::Stage`].
    pub is_staging: bool,
    /// Whether the unit of jobs is active. It must be read before `job`, so that the record of an ended job is final.
    pub is_job_running: bool,
    /// The record of the last job of this boot.
    pub job: Option<Job>,
    /// Whether the units of a trial are in place.
    pub has_trial_units: bool,
    /// Set if a service has exited by itself since its last orderly start.
    pub crash: Option<Failure>,
}

/// A machine's action after it has saved its journal. It passes the results of `Stage` and `Clean`, and a refused `Reboot`, to
/// [`Journal::finish`]. Everything else shows in later facts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Ask systemd for a reboot.
    Reboot,
    /// Download, unpack and check a package.
    Stage {
        /// The package.
        package: Package,
        /// The cluster's level.
        level: u32,
    },
    /// Start a job.
    Start(JobKind),
    /// Pass a request to the guard. It is repeated until the guard has ended.
    AskGuard(Request),
    /// Remove the units of a trial, and the staged files that no process needs.
    Clean,
}

/// The next step of a running order.
enum Step {
    Wait,
    Act(Action),
    End(Result<(), Failure>),
}

impl Journal {
    /// The last order that has begun, for a report.
    pub fn progress(&self) -> Option<Progress> {
        self.last.as_ref().map(|entry| Progress { id: entry.order.id.clone(), state: entry.state.clone() })
    }

    /// The trial, for a report.
    pub fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref().map(|trial| &trial.state)
    }

    /// The package that is unpacked and checked.
    pub fn staged(&self) -> Option<&Package> {
        self.staged.as_ref()
    }

    /// The order that is under way.
    pub fn running(&self) -> Option<&Order> {
        let entry = self.last.as_ref()?;
        matches!(entry.state, OrderState::Running { .. }).then_some(&entry.order)
    }

    /// Whether this order, or a later one of its operation, has begun.
    pub fn has_begun(&self, id: &OrderId) -> bool {
        let last = self.last.as_ref().map(|entry| &entry.order.id);
        last.is_some_and(|last| last.operation == id.operation && last.sequence >= id.sequence)
    }

    /// Begins an order that the leader has named and that a linearizable read has just returned. Nothing changes if it has
    /// begun before, or has to wait for an earlier one. An order that the machine refuses fails at once.
    pub fn accept(&mut self, order: Order, allowed: Allowed, facts: &Facts) {
        if self.has_begun(&order.id) || self.must_wait(&order.task, facts) {
            return;
        }
        let state = match self.refusal(&order.task, allowed) {
            Some(reason) => OrderState::Failed(failure(reason)),
            None => OrderState::Running { waits_for: None },
        };
        let boot_id = facts.boot_id.clone();
        self.last = Some(Entry { order, state, boot_id, uptime_seconds: facts.uptime.as_secs(), attempts: 0 });
    }

    /// Draws the conclusions from the facts, and returns what to do once the journal is saved.
    ///
    /// The setting may have changed since the order began. It then prevents the next action, and ends a staging, which the
    /// caller must drop. A job that runs is never interrupted.
    pub fn advance(&mut self, allowed: Allowed, facts: &Facts) -> Option<Action> {
        self.observe_trial(facts);
        let prohibition = prohibition(&self.running()?.task, allowed);
        let mut step = self.next_step(self.last.as_ref()?, facts);
        if let Some(reason) = prohibition
            && (facts.is_staging || matches!(step, Step::Act(_)))
        {
            step = Step::End(Err(failure(reason)));
        }
        match step {
            Step::Wait => {
                let entry = self.last.as_mut()?;
                let waits_for = job_of(&entry.order.id, facts).and_then(|job| job.waits_for.clone());
                entry.state = OrderState::Running { waits_for };
                None
            }
            Step::Act(action) => {
                self.note_attempt(&action, facts);
                Some(action)
            }
            Step::End(result) => {
                self.finish(result);
                None
            }
        }
    }

    /// Ends the running order.
    pub fn finish(&mut self, result: Result<(), Failure>) {
        let Some(task) = self.running().map(|order| order.task.clone()) else { return };
        if result.is_ok() {
            match task {
                Task::Stage { package, .. } => self.staged = Some(package),
                Task::Restart | Task::Return | Task::Install | Task::Finish => self.trial = None,
                Task::Reboot | Task::Try | Task::Confirm => {}
            }
        }
        if let Some(entry) = &mut self.last {
            entry.state = result.map_or_else(OrderState::Failed, |()| OrderState::Done);
        }
    }

    fn must_wait(&self, task: &Task, facts: &Facts) -> bool {
        let running = self.running().map(|order| &order.task);
        let is_guarded = self.trial() == Some(&Trial::Guarded);
        match task {
            Task::Return if is_guarded => !matches!(running, None | Some(Task::Try | Task::Confirm)),
            Task::Confirm if is_guarded => running.is_some(),
            _ => running.is_some() || facts.is_job_running || facts.is_shutting_down,
        }
    }

    fn refusal(&self, task: &Task, allowed: Allowed) -> Option<&'static str> {
        if let Some(reason) = prohibition(task, allowed) {
            return Some(reason);
        }
        match task {
            Task::Try | Task::Install if self.staged.is_none() => {
                Some("no package is staged on the machine: cancel the upgrade, and start it again")
            }
            _ => None,
        }
    }

    fn observe_trial(&mut self, facts: &Facts) {
        let Some(trial) = &mut self.trial else { return };
        if trial.boot_id != facts.boot_id && !matches!(trial.state, Trial::Reverted(_)) {
            trial.state = Trial::Lost;
        }
        // A shutdown ends the guard too, and the next boot finds the trial lost.
        if trial.state == Trial::Guarded && !facts.is_job_running && !facts.is_shutting_down {
            let outcome = job_of(&trial.order, facts).and_then(|job| job.outcome.clone());
            let outcome = outcome.unwrap_or_else(|| JobOutcome::Failed(failure("the guard ended without a verdict")));
            trial.state = match outcome {
                JobOutcome::Succeeded => Trial::Confirmed,
                JobOutcome::Failed(cause) if facts.has_trial_units => Trial::Crashed(cause),
                JobOutcome::Failed(cause) => Trial::Reverted(cause),
            };
        }
        if trial.state == Trial::Confirmed
            && let Some(crash) = &facts.crash
        {
            trial.state = Trial::Crashed(crash.clone());
        }
    }

    fn next_step(&self, entry: &Entry, facts: &Facts) -> Step {
        let is_new_boot = entry.boot_id != facts.boot_id;
        match &entry.order.task {
            Task::Reboot | Task::Restart | Task::Return if is_new_boot => Step::End(Ok(())),
            Task::Reboot => reboot_step(entry, facts),
            Task::Restart => job_step(entry, JobKind::Restart, 1, facts),
            Task::Stage { .. } if facts.is_staging => Step::Wait,
            Task::Stage { package, level } => {
                attempt(entry, ATTEMPTS_MAX, Action::Stage { package: package.clone(), level: *level })
            }
            Task::Try if entry.attempts == 0 => Step::Act(Action::Start(JobKind::Guard)),
            Task::Try if self.trial() == Some(&Trial::Guarded) => {
                let has_restarted = job_of(&entry.order.id, facts).is_some_and(|job| job.has_restarted);
                if has_restarted { Step::End(Ok(())) } else { Step::Wait }
            }
            Task::Try | Task::Confirm => self.confirmation_step(),
            Task::Return => self.return_step(entry, facts),
            Task::Install => job_step(entry, JobKind::Install, ATTEMPTS_MAX, facts),
            Task::Finish => attempt(entry, ATTEMPTS_MAX, Action::Clean),
        }
    }

    fn confirmation_step(&self) -> Step {
        match self.trial() {
            Some(Trial::Guarded) => Step::Act(Action::AskGuard(Request::Confirm)),
            Some(Trial::Confirmed) => Step::End(Ok(())),
            Some(Trial::Crashed(cause) | Trial::Reverted(cause)) => Step::End(Err(cause.clone())),
            Some(Trial::Lost) => Step::End(Err(failure("the machine rebooted during the trial"))),
            None => Step::End(Err(failure("no release is on trial on the machine"))),
        }
    }

    fn return_step(&self, entry: &Entry, facts: &Facts) -> Step {
        let runs_trial = matches!(self.trial(), Some(Trial::Confirmed | Trial::Crashed(_))) || facts.has_trial_units;
        if self.trial() == Some(&Trial::Guarded) {
            Step::Act(Action::AskGuard(Request::Return))
        } else if runs_trial || entry.attempts > 0 {
            job_step(entry, JobKind::Restart, ATTEMPTS_MAX, facts)
        } else {
            Step::End(Ok(()))
        }
    }

    fn note_attempt(&mut self, action: &Action, facts: &Facts) {
        let Some(entry) = &mut self.last else { return };
        match action {
            Action::AskGuard(_) => return,
            Action::Start(JobKind::Guard) => {
                let order = entry.order.id.clone();
                self.trial = Some(TrialEntry { order, boot_id: facts.boot_id.clone(), state: Trial::Guarded });
            }
            Action::Stage { .. } => {
                self.staged = None;
                // What remains of an earlier operation's trial must not count against this one.
                if !facts.has_trial_units {
                    self.trial = None;
                }
            }
            Action::Clean => self.staged = None,
            Action::Reboot | Action::Start(_) => {}
        }
        entry.attempts += 1;
    }
}

/// Why the machine's setting forbids a task, if it does. It never forbids a return.
fn prohibition(task: &Task, allowed: Allowed) -> Option<&'static str> {
    match task {
        Task::Reboot | Task::Restart if allowed < Allowed::Restart => {
            Some("the machine allows no restarts: set `maintenance: restart` in its configuration, or skip it")
        }
        Task::Stage { .. } | Task::Try | Task::Install if allowed < Allowed::All => Some(
            "the machine allows no uploaded programs: set `maintenance: all` in its configuration, or install the \
             package on it and use `barque upgrade apply --installed`",
        ),
        _ => None,
    }
}

fn reboot_step(entry: &Entry, facts: &Facts) -> Step {
    if entry.attempts == 0 {
        return Step::Act(Action::Reboot);
    }
    let waited = facts.uptime.saturating_sub(Duration::from_secs(entry.uptime_seconds));
    if facts.is_shutting_down || waited < REBOOT_BEGINS_WITHIN {
        return Step::Wait;
    }
    Step::End(Err(failure("the machine did not begin to reboot: see `systemd-inhibit --list` on it")))
}

/// The step of an order that consists of one job.
fn job_step(entry: &Entry, kind: JobKind, attempts_max: u32, facts: &Facts) -> Step {
    // A shutdown ends the job, which the next boot repeats.
    if facts.is_job_running || facts.is_shutting_down {
        return Step::Wait;
    }
    match job_of(&entry.order.id, facts).and_then(|job| job.outcome.clone()) {
        Some(JobOutcome::Succeeded) => Step::End(Ok(())),
        Some(JobOutcome::Failed(cause)) => Step::End(Err(cause)),
        None => attempt(entry, attempts_max, Action::Start(kind)),
    }
}

fn attempt(entry: &Entry, attempts_max: u32, action: Action) -> Step {
    if entry.attempts < attempts_max {
        return Step::Act(action);
    }
    Step::End(Err(failure("the step was interrupted on the machine: see `journalctl -u 'barque-*'` on it")))
}

fn job_of<'a>(order: &OrderId, facts: &'a Facts) -> Option<&'a Job> {
    facts.job.as_ref().filter(|job| job.order == *order)
}
