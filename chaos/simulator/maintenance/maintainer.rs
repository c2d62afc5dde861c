//! A machine's side of an operation: the real journal and the real verdicts of the guard, with a model of the jobs.

use std::time::Duration;

use maintenance_model::machine::guard::{self, Request, Verdict};
use maintenance_model::machine::{Action, Facts, Job, JobKind, JobOutcome, Journal, failure};
use maintenance_model::orders::{AgentCheck, Allowed, Order, OrderId, Report};
use maintenance_model::package::Format;

use super::Bug;
use super::machine::{Machine, NEVER, NEW, Power};
use super::scenario::{Context, Defect, Seconds};

/// The time from an agent's start until it has passed its check.
const AGENT_CHECK: Seconds = 4;
/// The time from a master's start until [`Defect::DeadlocksLate`] shows.
const DEADLOCK_AFTER: Seconds = 170;

/// The moment at which the operation stops a machine's services.
#[derive(Debug, Clone)]
pub enum Stop {
    Reboot(OrderId),
    Restart(OrderId),
    /// The leader has asked the guard to revert.
    Return,
    /// The guard reverts by itself.
    Revert,
}

/// The condition that the running job waits for.
#[derive(Debug, Clone)]
enum Activity {
    Guarding {
        since: Seconds,
    },
    /// The services have to become ready, and the job then ends with this outcome.
    Restarting(JobOutcome),
    Installing {
        until: Seconds,
    },
}

#[derive(Default)]
pub struct Maintainer {
    journal: Journal,
    /// The journal as it is on the disk, while that differs.
    synced: Option<Journal>,
    job: Option<Job>,
    activity: Option<Activity>,
    request: Option<Request>,
    staging_until: Option<Seconds>,
    /// When the machine could last read its orders, or was last not on trial.
    last_read: Seconds,
    /// Whether its next staging or installation fails, as on a full disk.
    pub fails_next_step: bool,
    /// Until when another program holds the lock of the package manager.
    pub locked_until: Seconds,
}

impl Maintainer {
    pub fn is_guarding(&self) -> bool {
        matches!(self.activity, Some(Activity::Guarding { .. }))
    }

    /// The answer of the process that carries out orders.
    pub fn report(&self, machine: &Machine, now: Seconds) -> Option<Report> {
        let is_agent = machine.master.is_none();
        Some(Report {
            release: machine.executor(now)?.release.to_owned(),
            node: (!is_agent && machine.agent.is_some()).then(|| machine.name.clone()),
            progress: self.journal.progress(),
            trial: self.journal.trial().cloned(),
            agent: if is_agent { agent_check(machine, now) } else { None },
            ..plain_report(machine)
        })
    }

    /// Takes an order that the leader has named, and that the machine has just read from the state.
    pub fn accept(&mut self, order: Order, machine: &Machine, context: &Context) {
        if context.bug == Some(Bug::JournalIsNotSynced) && !self.journal.has_begun(&order.id) {
            self.synced = Some(self.journal.clone());
        }
        let facts = self.facts(machine, context.now);
        self.journal.accept(order, Allowed::All, &facts);
    }

    /// Lets the job and the maintainer take a step each.
    pub fn tick(&mut self, machine: &mut Machine, context: &mut Context) -> Option<Stop> {
        if machine.is_off() {
            self.lose_power();
            return None;
        }
        if let Some(stop) = self.continue_job(machine, context) {
            return Some(stop);
        }
        if machine.executor(context.now).is_none() {
            self.staging_until = None;
            return None;
        }
        if self.staging_until.take_if(|until| *until <= context.now).is_some() {
            let result =
                if std::mem::take(&mut self.fails_next_step) { Err(failure("the disk is full")) } else { Ok(()) };
            self.journal.finish(result);
        }
        let action = self.journal.advance(Allowed::All, &self.facts(machine, context.now))?;
        self.perform(action, machine, context)
    }

    /// Returns a machine on trial that has been unable to read its orders for too long. That is no [`Stop`], because the
    /// machine has not been serving.
    pub fn watch_for_stall(&mut self, machine: &mut Machine, has_leader: bool, context: &mut Context) {
        let now = context.now;
        if !machine.has_trial_units || (has_leader && machine.executor(now).is_some()) {
            self.last_read = now;
        }
        if !machine.has_trial_units || self.activity.is_some() {
            return;
        }
        if context.scenario.defect() == Some(Defect::DeadlocksLate)
            && let Some(master) = &mut machine.master
            && master.ready_at.saturating_add(DEADLOCK_AFTER) <= now
        {
            context.trace(format_args!("the master of {} deadlocks", machine.name));
            master.ready_at = NEVER;
        }
        if now - self.last_read >= guard::STALL_LIMIT.as_secs() && context.bug != Some(Bug::StallIsIgnored) {
            context.trace(format_args!("{} has stalled, and returns", machine.name));
            machine.has_trial_units = false;
            machine.start_services(context);
            machine.crash = Some(failure("a service had no contact with the leader"));
        }
    }

    fn lose_power(&mut self) {
        if let Some(synced) = self.synced.take() {
            self.journal = synced;
        }
        self.job = None;
        self.activity = None;
        self.request = None;
        self.staging_until = None;
    }

    fn facts(&self, machine: &Machine, now: Seconds) -> Facts {
        Facts {
            boot_id: machine.boot.to_string(),
            uptime: Duration::from_secs(now - machine.booted_at),
            is_shutting_down: machine.power != Power::On,
            is_staging: self.staging_until.is_some(),
            is_job_running: self.activity.is_some(),
            job: self.job.clone(),
            has_trial_units: machine.has_trial_units,
            crash: machine.crash.clone(),
        }
    }

    fn perform(&mut self, action: Action, machine: &mut Machine, context: &mut Context) -> Option<Stop> {
        let order = self.journal.running()?.id.clone();
        match action {
            Action::Reboot => {
                machine.power = Power::ShuttingDown { until: context.after(2..12) };
                return Some(Stop::Reboot(order));
            }
            Action::Stage { .. } => self.staging_until = Some(context.after(2..20)),
            Action::Start(kind) => return self.start_job(order, kind, machine, context),
            Action::AskGuard(request) => self.request = Some(request),
            Action::Clean => {
                machine.has_trial_units = false;
                self.journal.finish(Ok(()));
            }
        }
        None
    }

    fn start_job(
        &mut self,
        order: OrderId,
        kind: JobKind,
        machine: &mut Machine,
        context: &mut Context,
    ) -> Option<Stop> {
        self.job = Some(Job::new(order.clone(), kind, self.journal.staged().cloned(), Vec::new()));
        self.request = None;
        self.activity = Some(match kind {
            JobKind::Guard => Activity::Guarding { since: context.now },
            JobKind::Restart => Activity::Restarting(JobOutcome::Succeeded),
            JobKind::Install => Activity::Installing { until: context.after(4..20).max(self.locked_until) },
        });
        if kind == JobKind::Install {
            return None;
        }
        machine.has_trial_units = kind == JobKind::Guard;
        machine.start_services(context);
        Some(Stop::Restart(order))
    }

    fn continue_job(&mut self, machine: &mut Machine, context: &mut Context) -> Option<Stop> {
        match self.activity.clone()? {
            Activity::Guarding { since } => return self.guard(since, machine, context),
            Activity::Restarting(outcome) if machine.is_ready(context.now) => self.end_job(outcome),
            Activity::Restarting(_) => {}
            Activity::Installing { .. } if std::mem::take(&mut self.fails_next_step) => {
                self.end_job(JobOutcome::Failed(failure("the package is held")));
            }
            Activity::Installing { until } if until <= context.now => {
                machine.installed = NEW;
                machine.has_trial_units = false;
                self.end_job(JobOutcome::Succeeded);
            }
            // After a loss of power from here on, the new release boots.
            Activity::Installing { until } if until <= context.now + 4 => machine.installed = NEW,
            Activity::Installing { .. } => {}
        }
        None
    }

    fn guard(&mut self, since: Seconds, machine: &mut Machine, context: &mut Context) -> Option<Stop> {
        let is_ready = machine.is_ready(context.now);
        self.job.as_mut()?.has_restarted |= is_ready;
        let watch = guard::Watch {
            elapsed: Duration::from_secs(context.now - since),
            has_master: machine.master.is_some(),
            exited: machine.crash.as_ref().map(|_| "a service".to_owned()),
            unready: (!is_ready).then(|| "a service".to_owned()),
            request: self.request,
        };
        match guard::verdict(&watch) {
            Verdict::Wait => None,
            Verdict::Keep => {
                self.end_job(JobOutcome::Succeeded);
                None
            }
            Verdict::Revert(reason) => {
                context.trace(format_args!("the guard of {} reverts: {reason}", machine.name));
                machine.has_trial_units = false;
                machine.start_services(context);
                self.activity = Some(Activity::Restarting(JobOutcome::Failed(failure(reason))));
                Some(if self.request == Some(Request::Return) { Stop::Return } else { Stop::Revert })
            }
        }
    }

    fn end_job(&mut self, outcome: JobOutcome) {
        self.activity = None;
        if let Some(job) = &mut self.job {
            job.outcome = Some(outcome);
        }
    }
}

/// The answer of an agent beside a master.
pub fn report_beside_master(machine: &Machine, now: Seconds) -> Option<Report> {
    let agent = machine.agent.filter(|agent| agent.is_ready(now))?;
    Some(Report {
        release: agent.release.to_owned(),
        unmanaged: Some("its master maintains the machine".to_owned()),
        agent: agent_check(machine, now),
        ..plain_report(machine)
    })
}

fn plain_report(machine: &Machine) -> Report {
    Report {
        boot_id: machine.boot.to_string(),
        installed_release: Some(machine.installed.to_owned()),
        architecture: "amd64".to_owned(),
        format: Some(Format::Deb),
        allowed: Allowed::All,
        ..Report::default()
    }
}

fn agent_check(machine: &Machine, now: Seconds) -> Option<AgentCheck> {
    let has_passed = machine.agent?.ready_at.saturating_add(AGENT_CHECK) <= now;
    Some(if has_passed { AgentCheck::Passed } else { AgentCheck::Pending })
}
