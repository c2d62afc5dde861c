//! The one task that reads and writes the journal. Each pass observes the machine, lets the journal decide, saves it, and acts.
//!
//! It makes a pass at its start, for each ask, and continually while an order or a guard runs.

use std::sync::Arc;
use std::time::Duration;

use base::LogLimit;
use futures::future::{BoxFuture, OptionFuture};
use maintenance_model::machine::{Action, Facts, Job, JobKind, Journal, failure};
use maintenance_model::orders::{Order, OrderId, Report, Task, Trial};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::facts::{self, Units};
use crate::installed::Installed;
use crate::reboot_required::RebootRequired;
use crate::stage::{ARCHITECTURE, Staging};
use crate::system::System;
use crate::{Cluster, Options, Role, Settings, actions, cleanup, files, systemd, unmanaged};

/// The pause between two passes while an order or a guard runs, or after a failure.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two looks for staged programs that no longer run.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);
const ORDER_DEADLINE: Duration = Duration::from_secs(5);
/// How long an ask can begin an order. After that, the leader's decision that the machine may stop is too old.
const ASK_LIFETIME: Duration = Duration::from_secs(10);

/// An ask that waits for its report.
pub(crate) struct Question {
    pub begin: Option<OrderId>,
    pub asked_at: Instant,
    pub reply: oneshot::Sender<Report>,
}

pub(crate) struct Worker {
    system: Arc<dyn System>,
    options: Options,
    cluster: Arc<dyn Cluster>,
    questions: mpsc::Receiver<Question>,
    journal: Journal,
    /// The journal as it is on disk; `None` until it is read.
    saved: Option<Journal>,
    staging: Option<BoxFuture<'static, Result<(), String>>>,
    installed: Installed,
    reboot_required: RebootRequired,
    cleanup_due: Instant,
    errors: LogLimit,
}

impl Worker {
    pub fn new(
        system: Arc<dyn System>,
        options: Options,
        cluster: Arc<dyn Cluster>,
        questions: mpsc::Receiver<Question>,
    ) -> Self {
        Self {
            system,
            options,
            cluster,
            questions,
            journal: Journal::default(),
            saved: None,
            staging: None,
            installed: Installed::default(),
            reboot_required: RebootRequired::default(),
            cleanup_due: Instant::now(),
            errors: LogLimit::default(),
        }
    }

    pub async fn run(mut self) {
        let mut questions: Vec<Question> = Vec::new();
        loop {
            let outcome = self.pass(&questions).await;
            for question in questions.drain(..) {
                if let Ok(report) = &outcome {
                    let _ = question.reply.send(report.clone());
                }
            }
            if let Err(error) = &outcome {
                self.errors.line(|left_out| warn!(error, left_out, "failed to read the state of the machine"));
            }
            let is_busy = outcome.is_err() || self.is_busy();
            tokio::select! {
                Some(question) = self.questions.recv() => questions.push(question),
                Some(result) = OptionFuture::from(self.staging.as_mut()) => {
                    self.staging = None;
                    self.journal.finish(result.map_err(failure));
                }
                () = sleep(if is_busy { BUSY_INTERVAL } else { CLEANUP_INTERVAL }) => {}
            }
            while let Ok(question) = self.questions.try_recv() {
                questions.push(question);
            }
        }
    }

    fn is_busy(&self) -> bool {
        self.journal.running().is_some() || self.journal.trial() == Some(&Trial::Guarded)
    }

    async fn pass(&mut self, questions: &[Question]) -> Result<Report, String> {
        let system = Arc::clone(&self.system);
        let system = &*system;
        let role = self.options.role;
        let settings = self.options.read_settings.as_ref().map(|read| read()).unwrap_or_default();
        let mut report = self.report_of_process(&settings);
        if self.options.read_settings.is_none() || !unmanaged::is_in_unit(system, role.unit()) {
            return Ok(self.as_unmanaged(report, unmanaged::not_the_service(role)));
        }
        let order = self.named_order(questions).await;
        let units = Units::read(system).await?;
        if !units.node.is_running() && !units.node.is_enabled {
            report.allowed = settings.allowed_without_agent;
        }
        if let Some(reason) = unmanaged::reason(role, system.process_id(), &units.master, &units.node) {
            return Ok(self.as_unmanaged(report, reason));
        }
        if self.saved.is_none() {
            match files::read_journal(system) {
                Ok(journal) => self.journal = journal,
                Err(error) => return Ok(self.as_unmanaged(report, format!("{error}. Remove that file"))),
            }
            self.saved = Some(self.journal.clone());
        }
        let facts = facts::observe(system, &units, self.journal.trial(), self.staging.is_some()).await?;
        let mut action = self.journal.advance(report.allowed, &facts);
        if self.staging.is_some() && self.journal.running().is_none() {
            // The machine has opted out meanwhile.
            self.staging = None;
            self.cleanup_due = Instant::now();
        }
        if let Some(order) = order
            && matches!(action, None | Some(Action::AskGuard(_)))
        {
            self.journal.accept(order, report.allowed, &facts);
            action = self.journal.advance(report.allowed, &facts);
        }
        let saved = self.save().await;
        if let Some(action) = action {
            self.perform(action, saved, &units).await;
            // A failure was logged, and the next pass tries again.
            let _ = self.save().await;
        }
        self.clean_up(&facts);
        if !questions.is_empty() {
            self.complete(&mut report).await;
        }
        Ok(report)
    }

    /// The part of a report that every process has.
    fn report_of_process(&self, settings: &Settings) -> Report {
        Report {
            boot_id: facts::boot_id(&*self.system),
            release: self.system.release(),
            architecture: ARCHITECTURE.to_owned(),
            allowed: settings.allowed,
            node: if self.options.role == Role::Master { settings.node.clone() } else { None },
            ..Report::default()
        }
    }

    /// Adds what only the process that maintains the machine reports.
    async fn complete(&mut self, report: &mut Report) {
        self.installed.refresh(&*self.system, self.options.role).await;
        if !self.is_busy() && self.journal.trial().is_none() {
            self.reboot_required.refresh(&*self.system).await;
        }
        report.installed_release.clone_from(&self.installed.release);
        report.format = self.installed.format;
        report.is_reboot_required = self.reboot_required.get(&*self.system);
        report.progress = self.journal.progress();
        report.trial = self.journal.trial().cloned();
    }

    /// Lets go of the journal, which another process may write from now on.
    fn as_unmanaged(&mut self, report: Report, reason: String) -> Report {
        self.journal = Journal::default();
        self.saved = None;
        self.staging = None;
        Report { unmanaged: Some(reason), ..report }
    }

    /// The order that the last ask names, if it has not begun and the cluster still has it.
    async fn named_order(&mut self, questions: &[Question]) -> Option<Order> {
        let question = questions.iter().rfind(|question| question.begin.is_some())?;
        let id = question.begin.as_ref()?;
        if self.journal.has_begun(id) {
            return None;
        }
        let read = base::within(ORDER_DEADLINE, "the read", self.cluster.order()).await;
        match read.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            Ok(order) => order.filter(|order| order.id == *id && question.asked_at.elapsed() < ASK_LIFETIME),
            Err(error) => {
                self.errors.line(|left_out| warn!(error, left_out, "failed to read the machine's order"));
                None
            }
        }
    }

    async fn save(&mut self) -> Result<(), String> {
        if self.saved.as_ref() == Some(&self.journal) {
            return Ok(());
        }
        if let Err(error) = files::write_journal(&*self.system, &self.journal).await {
            self.errors.line(|left_out| warn!(error, left_out, "failed to save the journal of maintenance"));
            return Err(format!("failed to record the step on disk: {error}"));
        }
        if let Some(progress) = self.journal.progress() {
            let OrderId { operation, sequence } = progress.id;
            info!(operation, sequence, state = ?progress.state, "maintenance order changed");
        }
        self.saved = Some(self.journal.clone());
        Ok(())
    }

    /// Performs an action. `saved` says whether the journal with its order is on disk.
    async fn perform(&mut self, action: Action, saved: Result<(), String>, units: &Units) {
        let system = Arc::clone(&self.system);
        let Some(order) = self.journal.running().cloned() else { return };
        match (action, saved) {
            (Action::Reboot | Action::Stage { .. }, Err(error)) => self.journal.finish(Err(failure(error))),
            // A return is harmless after a reboot, so it needs no disk.
            (Action::Start(kind), Err(error)) if order.task != Task::Return => {
                actions::fail_job(&*system, self.job(order.id, kind, units), error).await;
            }
            (Action::Start(kind), _) => {
                actions::start_job(&*system, self.options.role, self.job(order.id, kind, units)).await;
            }
            (Action::Reboot, Ok(())) => {
                info!(operation = order.id.operation, "rebooting the machine");
                if let Err(error) = systemd::reboot(&*system).await {
                    self.journal.finish(Err(failure(error)));
                }
            }
            (Action::Stage { package, level }, Ok(())) => {
                self.installed.refresh(&*system, self.options.role).await;
                let installed = self.installed.clone();
                let staging = Staging { package, level, installed, services: units.services(&*system) };
                let cluster = Arc::clone(&self.cluster);
                self.staging = Some(Box::pin(async move { staging.run(&*system, &*cluster).await }));
            }
            (Action::AskGuard(request), _) => {
                if let Err(error) = files::write(&*system, files::REQUEST, &request).await {
                    self.errors.line(|left_out| warn!(error, left_out, "failed to pass a request to the guard"));
                }
            }
            (Action::Clean, _) => self.journal.finish(actions::clean(&*system).await.map_err(failure)),
        }
    }

    fn job(&self, order: OrderId, kind: JobKind, units: &Units) -> Job {
        let services = units.services(&*self.system).into_iter().map(|unit| unit.name).collect();
        Job::new(order, kind, self.journal.staged().cloned(), services)
    }

    /// Removes staged programs that have ended since the last upgrade.
    fn clean_up(&mut self, facts: &Facts) {
        if self.is_busy() || facts.is_job_running || Instant::now() < self.cleanup_due {
            return;
        }
        self.cleanup_due = Instant::now() + CLEANUP_INTERVAL;
        if let Err(error) = cleanup::remove_unused(&*self.system, self.journal.staged()) {
            warn!(error, "failed to remove staged files");
        }
    }
}
