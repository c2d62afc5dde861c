//! Orders from their beginning to their end, across restarts and boots.

use std::time::Duration;

use super::guard::Request;
use super::*;
use crate::orders::{Allowed, Order, OrderId, OrderState, Task, Trial};
use crate::package::{Format, Package};

/// A journal with its facts. The journal passes through JSON at each step, as it does between two processes.
#[derive(Default)]
struct Machine {
    journal: Journal,
    facts: Facts,
    sequence: u32,
    /// Whether the setting has changed to `none` since the last order was accepted.
    has_opted_out: bool,
}

impl Machine {
    fn staged() -> Self {
        let mut machine = Self::default();
        machine.order(stage());
        machine.journal.finish(Ok(()));
        machine
    }

    fn guarded() -> Self {
        let mut machine = Self::staged();
        assert_eq!(machine.order(Task::Try), Some(Action::Start(JobKind::Guard)));
        machine.start_job(JobKind::Guard);
        machine.facts.has_trial_units = true;
        machine
    }

    fn confirmed() -> Self {
        let mut machine = Self::guarded();
        machine.end_job(JobOutcome::Succeeded);
        machine
    }

    fn id(&self) -> OrderId {
        OrderId { operation: "o".into(), sequence: self.sequence }
    }

    fn order(&mut self, task: Task) -> Option<Action> {
        self.sequence += 1;
        self.journal.accept(Order { id: self.id(), task }, Allowed::All, &self.facts);
        self.advance()
    }

    fn advance(&mut self) -> Option<Action> {
        self.journal = serde_json::from_str(&serde_json::to_string(&self.journal).unwrap()).unwrap();
        self.journal.advance(if self.has_opted_out { Allowed::None } else { Allowed::All }, &self.facts)
    }

    fn start_job(&mut self, kind: JobKind) {
        self.facts.is_job_running = true;
        self.facts.job = Some(Job::new(self.id(), kind, None, Vec::new()));
    }

    fn end_job(&mut self, outcome: JobOutcome) -> Option<Action> {
        self.facts.is_job_running = false;
        self.facts.job.as_mut().unwrap().outcome = Some(outcome);
        self.advance()
    }

    fn boot(&mut self) -> Option<Action> {
        self.facts = Facts { boot_id: format!("{}+", self.facts.boot_id), ..Facts::default() };
        self.advance()
    }

    fn state(&self) -> OrderState {
        self.journal.progress().unwrap().state
    }

    fn has_failed(&self) -> bool {
        matches!(self.state(), OrderState::Failed(_))
    }
}

fn stage() -> Task {
    let package = Package {
        version: "0.6.0".into(),
        architecture: "amd64".into(),
        format: Format::Deb,
        sha256: "0".repeat(64),
        bytes: 1,
    };
    Task::Stage { package, level: 4 }
}

#[test]
fn reboot_is_requested_once_and_done_in_the_next_boot() {
    let mut machine = Machine::default();
    assert_eq!(machine.order(Task::Reboot), Some(Action::Reboot));
    assert_eq!(machine.advance(), None);
    assert_eq!(machine.boot(), None);
    assert_eq!(machine.state(), OrderState::Done);
    machine.sequence -= 1;
    assert_eq!(machine.order(Task::Reboot), None, "the same order again");
}

#[test]
fn reboot_fails_only_if_no_shutdown_has_begun() {
    let mut machine = Machine::default();
    machine.order(Task::Reboot);
    machine.facts.uptime = Duration::from_secs(1000);
    machine.facts.is_shutting_down = true;
    machine.advance();
    assert!(!machine.has_failed());
    machine.facts.is_shutting_down = false;
    machine.advance();
    assert!(machine.has_failed());
}

#[test]
fn setting_limits_the_orders_but_never_a_return() {
    for (task, least) in [
        (Task::Reboot, Allowed::Restart),
        (Task::Restart, Allowed::Restart),
        (stage(), Allowed::All),
        (Task::Try, Allowed::All),
        (Task::Install, Allowed::All),
        (Task::Return, Allowed::None),
        (Task::Finish, Allowed::None),
    ] {
        for allowed in [Allowed::None, Allowed::Restart, Allowed::All] {
            let mut machine = Machine::confirmed();
            machine.sequence += 1;
            machine.journal.accept(Order { id: machine.id(), task: task.clone() }, allowed, &machine.facts);
            assert_eq!(machine.advance().is_some(), allowed >= least, "{task:?} with {allowed:?}");
            assert_eq!(machine.has_failed(), allowed < least, "{task:?} with {allowed:?}");
        }
    }
}

#[test]
fn later_opt_out_ends_a_staging_and_prevents_repetitions_but_not_a_return() {
    let mut machine = Machine::default();
    machine.order(stage());
    machine.facts.is_staging = true;
    machine.has_opted_out = true;
    assert_eq!(machine.advance(), None);
    assert!(machine.has_failed());

    for task in [stage(), Task::Install] {
        let mut machine = Machine::confirmed();
        assert!(machine.order(task.clone()).is_some());
        machine.has_opted_out = true;
        assert_eq!(machine.boot(), None, "{task:?}");
        assert!(machine.has_failed(), "{task:?}");
    }

    let mut machine = Machine::confirmed();
    machine.order(Task::Install);
    machine.start_job(JobKind::Install);
    machine.has_opted_out = true;
    machine.advance();
    machine.end_job(JobOutcome::Succeeded);
    assert_eq!(machine.state(), OrderState::Done, "a running job is not interrupted");

    let mut machine = Machine::confirmed();
    machine.has_opted_out = true;
    assert_eq!(machine.order(Task::Return), Some(Action::Start(JobKind::Restart)));
}

#[test]
fn confirmation_is_done_only_when_the_guard_has_ended() {
    let mut machine = Machine::guarded();
    machine.facts.job.as_mut().unwrap().has_restarted = true;
    machine.advance();
    assert_eq!(machine.state(), OrderState::Done);
    assert_eq!(machine.order(Task::Install), None, "the guard still runs");
    assert_eq!(machine.order(Task::Confirm), Some(Action::AskGuard(Request::Confirm)));
    machine.facts.job.as_mut().unwrap().outcome = Some(JobOutcome::Succeeded);
    machine.advance();
    assert_eq!(machine.journal.trial(), Some(&Trial::Guarded));
    machine.end_job(JobOutcome::Succeeded);
    assert_eq!(machine.state(), OrderState::Done);
    assert_eq!(machine.journal.trial(), Some(&Trial::Confirmed));
}

#[test]
fn revert_fails_the_trial_and_its_cause_survives_a_boot() {
    let mut machine = Machine::guarded();
    machine.facts.has_trial_units = false;
    machine.end_job(JobOutcome::Failed(failure("exited")));
    assert_eq!(machine.state(), OrderState::Failed(failure("exited")));
    machine.boot();
    assert_eq!(machine.journal.trial(), Some(&Trial::Reverted(failure("exited"))));
    assert_eq!(machine.order(Task::Return), None, "nothing restarts");
    assert_eq!(machine.state(), OrderState::Done);
    assert_eq!(machine.journal.trial(), None);
}

#[test]
fn boot_loses_the_trial_but_not_the_staged_package() {
    let mut machine = Machine::guarded();
    assert_eq!(machine.boot(), None);
    assert_eq!(machine.journal.trial(), Some(&Trial::Lost));
    assert!(machine.has_failed());
    assert_eq!(machine.order(Task::Try), Some(Action::Start(JobKind::Guard)));
}

#[test]
fn return_restarts_by_itself_if_the_guard_has_just_kept_the_trial() {
    let mut machine = Machine::guarded();
    assert_eq!(machine.order(Task::Return), Some(Action::AskGuard(Request::Return)));
    assert_eq!(machine.end_job(JobOutcome::Succeeded), Some(Action::Start(JobKind::Restart)));
    machine.start_job(JobKind::Restart);
    machine.facts.has_trial_units = false;
    machine.advance();
    assert!(machine.journal.running().is_some());
    machine.end_job(JobOutcome::Succeeded);
    assert_eq!(machine.state(), OrderState::Done);
    assert_eq!(machine.journal.trial(), None);
}

#[test]
fn guard_without_a_verdict_and_a_later_exit_count_as_crashes() {
    let mut machine = Machine::guarded();
    machine.facts.is_job_running = false;
    machine.advance();
    assert!(matches!(machine.journal.trial(), Some(Trial::Crashed(_))));

    let mut machine = Machine::confirmed();
    machine.facts.crash = Some(failure("exited"));
    machine.advance();
    assert_eq!(machine.journal.trial(), Some(&Trial::Crashed(failure("exited"))));
}

#[test]
fn installation_is_repeated_after_a_boot_but_not_for_ever() {
    let mut machine = Machine::confirmed();
    let install = Some(Action::Start(JobKind::Install));
    assert_eq!(machine.order(Task::Install), install);
    assert_eq!(machine.boot(), install);
    assert_eq!(machine.boot(), install);
    assert_eq!(machine.boot(), None);
    assert!(machine.has_failed());
}

#[test]
fn unknown_fields_are_kept() {
    let journal: Journal = serde_json::from_str(r#"{"later":1}"#).unwrap();
    assert_eq!(serde_json::to_value(journal).unwrap()["later"], 1);
}
