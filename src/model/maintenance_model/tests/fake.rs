//! A machine that carries out orders as a real one would, in virtual seconds.

use crate::observation::{Answer, NodeFacts};
use crate::orders::{AgentCheck, Allowed, Failure, Order, OrderState, Progress, Report, Task, Trial};
use crate::package::Format;
use crate::record::MachineId;

pub const OLD: &str = "0.5.0";
pub const NEW: &str = "0.6.0";

const RESTART_SECONDS: u64 = 8;
const BOOT_SECONDS: u64 = 90;
const GUARD_SECONDS: u64 = 240;

/// A defect of a machine, or of the new release on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    Exits,
    Hangs,
    ExitsAsLeader,
    Diverges,
    StopsContainers,
    FullDisk,
    PackageHeld,
    DoesNotBoot,
    /// It reports a reboot without making one.
    PretendsToReboot,
}

#[derive(Debug, Clone)]
pub struct Fake {
    pub name: String,
    pub is_master: bool,
    pub node: Option<NodeFacts>,
    pub report: Report,
    pub defect: Option<Defect>,
    /// The seconds until it answers again.
    pub down_for: u64,
    /// Whether its report is late, although it is up.
    pub misses_ask: bool,
    /// Whether a crash loop has ended the trial of the agent beside its master.
    pub has_old_agent: bool,
    /// The pods on its node. A drain removes one in each second.
    pub pods: u32,
    pub reboots: u32,
    pub restarts: u32,
    guard_left: u64,
}

impl Fake {
    /// A name that begins with `m` gives a master with a node, `c` a master alone, and any other a node.
    pub fn new(name: &str) -> Self {
        let is_master = name.starts_with(['m', 'c']);
        let has_node = !name.starts_with('c');
        let report = Report {
            boot_id: "0".to_owned(),
            release: OLD.to_owned(),
            installed_release: Some(OLD.to_owned()),
            architecture: "amd64".to_owned(),
            format: Some(Format::Deb),
            allowed: Allowed::All,
            node: (is_master && has_node).then(|| name.to_owned()),
            agent: has_node.then_some(AgentCheck::Passed),
            ..Report::default()
        };
        let node = has_node.then(NodeFacts::default);
        let name = name.to_owned();
        Self {
            name,
            is_master,
            node,
            report,
            defect: None,
            down_for: 0,
            misses_ask: false,
            has_old_agent: false,
            pods: 3,
            reboots: 0,
            restarts: 0,
            guard_left: 0,
        }
    }

    pub fn id(&self) -> MachineId {
        if self.is_master { MachineId::Master(self.name.clone()) } else { MachineId::Node(self.name.clone()) }
    }

    pub fn is_up(&self) -> bool {
        self.down_for == 0
    }

    /// Whether the new release runs, and has this defect.
    pub fn shows(&self, defect: Defect) -> bool {
        self.defect == Some(defect) && self.report.release == NEW
    }

    pub fn answer(&self) -> Answer {
        if !self.is_up() || self.misses_ask {
            return Answer::Silent;
        }
        let mut report = self.report.clone();
        if self.shows(Defect::StopsContainers) {
            report.agent = Some(AgentCheck::Failed { message: "it stopped a healthy container".to_owned() });
        }
        Answer::Report(Box::new(report))
    }

    /// The answer of the agent beside a master.
    pub fn agent_answer(&self) -> Answer {
        let mut answer = if self.is_master { self.answer() } else { Answer::Silent };
        if let Answer::Report(report) = &mut answer
            && self.has_old_agent
        {
            report.release = OLD.to_owned();
        }
        answer
    }

    pub fn node_facts(&self) -> Option<NodeFacts> {
        self.node.map(|facts| NodeFacts { is_ready: self.is_up(), ..facts })
    }

    pub fn tick(&mut self, is_leader: bool) {
        self.down_for = self.down_for.saturating_sub(1);
        if self.report.trial != Some(Trial::Guarded) {
            return;
        }
        self.guard_left -= 1;
        let exits = self.shows(Defect::Exits) || (is_leader && self.shows(Defect::ExitsAsLeader));
        if self.guard_left == 0 || (exits && self.is_up()) {
            self.report.trial = Some(Trial::Reverted(failure("the guard has reverted")));
            self.restart(OLD);
        }
    }

    pub fn lose_power(&mut self) {
        self.reboots += 1;
        self.report.boot_id = self.reboots.to_string();
        self.report.is_reboot_required = false;
        self.report.release = self.report.installed_release.clone().unwrap();
        self.report.trial = self.report.trial.as_ref().map(|_| Trial::Lost);
        self.down_for = if self.defect == Some(Defect::DoesNotBoot) { u64::MAX } else { BOOT_SECONDS };
    }

    pub fn begin(&mut self, order: Order) {
        if !self.is_up() || self.report.progress.as_ref().is_some_and(|progress| progress.id == order.id) {
            return;
        }
        let mut state = OrderState::Done;
        match (order.task, self.defect) {
            (Task::Reboot, Some(Defect::PretendsToReboot)) | (Task::Finish, _) => {}
            (Task::Reboot, _) => self.lose_power(),
            (Task::Restart, _) => self.restart(&self.report.installed_release.clone().unwrap()),
            (Task::Stage { .. }, Some(Defect::FullDisk)) => state = OrderState::Failed(failure("the disk is full")),
            (Task::Stage { .. }, _) => {}
            (Task::Try, _) => {
                self.restart(NEW);
                self.report.trial = Some(Trial::Guarded);
                self.guard_left = GUARD_SECONDS;
                if self.defect == Some(Defect::Hangs) {
                    self.down_for = u64::MAX;
                }
            }
            (Task::Confirm, _) => self.report.trial = Some(Trial::Confirmed),
            (Task::Return, _) => {
                self.report.trial = None;
                if self.report.release == NEW {
                    self.restart(OLD);
                }
            }
            (Task::Install, Some(Defect::PackageHeld)) => state = OrderState::Failed(failure("the package is held")),
            (Task::Install, _) => {
                self.report.trial = None;
                self.report.installed_release = Some(NEW.to_owned());
            }
        }
        self.report.progress = Some(Progress { id: order.id, state });
    }

    fn restart(&mut self, release: &str) {
        self.restarts += 1;
        self.has_old_agent = false;
        self.report.release = release.to_owned();
        self.down_for = RESTART_SECONDS;
    }
}

pub fn failure(message: &str) -> Failure {
    Failure { message: message.to_owned(), log: vec!["last\u{1b}line".to_owned()] }
}
