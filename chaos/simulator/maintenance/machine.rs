//! One machine: its power, its installed release, and the processes of its master and agent.

use maintenance_model::machine::failure;
use maintenance_model::orders::Failure;
use maintenance_model::record::MachineId;

use super::scenario::{Context, Defect, Seconds};

pub const OLD: &str = "0.5.0";
pub const NEW: &str = "0.6.0";

/// Stands for an event that never comes.
pub const NEVER: Seconds = Seconds::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    On,
    ShuttingDown { until: Seconds },
    Off { until: Seconds },
}

/// The process of a master or an agent.
#[derive(Debug, Clone, Copy)]
pub struct Process {
    pub release: &'static str,
    pub ready_at: Seconds,
    /// The last time at which it was ready.
    pub last_ready: Seconds,
}

impl Process {
    pub fn is_ready(&self, now: Seconds) -> bool {
        self.ready_at <= now
    }
}

pub struct Machine {
    /// The name of its master and of its node.
    pub name: String,
    pub master: Option<Process>,
    pub agent: Option<Process>,
    pub power: Power,
    /// Counts its boots.
    pub boot: u32,
    pub booted_at: Seconds,
    /// How long its next boot takes, if that is unusual.
    pub slow_boot: Option<Seconds>,
    pub installed: &'static str,
    pub has_trial_units: bool,
    /// Set if a service has exited by itself since its last orderly start.
    pub crash: Option<Failure>,
    /// Whether it was taken out of the cluster.
    pub is_removed: bool,
}

impl Machine {
    pub fn new(name: String, has_master: bool, has_agent: bool) -> Self {
        let process = Process { release: OLD, ready_at: 0, last_ready: 0 };
        Self {
            name,
            master: has_master.then_some(process),
            agent: has_agent.then_some(process),
            power: Power::On,
            boot: 0,
            booted_at: 0,
            slow_boot: None,
            installed: OLD,
            has_trial_units: false,
            crash: None,
            is_removed: false,
        }
    }

    pub fn id(&self) -> MachineId {
        if self.master.is_some() { MachineId::Master(self.name.clone()) } else { MachineId::Node(self.name.clone()) }
    }

    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.master.iter().chain(&self.agent)
    }

    /// The process that carries out orders, if it is ready.
    pub fn executor(&self, now: Seconds) -> Option<&Process> {
        self.processes().next().filter(|process| process.is_ready(now))
    }

    pub fn is_master_ready(&self, now: Seconds) -> bool {
        self.master.is_some_and(|master| master.is_ready(now))
    }

    pub fn is_agent_ready(&self, now: Seconds) -> bool {
        self.agent.is_some_and(|agent| agent.is_ready(now))
    }

    pub fn is_ready(&self, now: Seconds) -> bool {
        self.processes().all(|process| process.is_ready(now))
    }

    pub fn is_off(&self) -> bool {
        matches!(self.power, Power::Off { .. })
    }

    pub fn is_dead(&self) -> bool {
        self.power == Power::Off { until: NEVER }
    }

    pub fn runs(&self, release: &str) -> bool {
        !self.is_off() && self.processes().any(|process| process.release == release)
    }

    /// Starts or restarts all services, as systemd would.
    pub fn start_services(&mut self, context: &mut Context) {
        self.crash = None;
        let release = self.release_of_units();
        let mut ready_at = context.now;
        for process in self.master.iter_mut().chain(&mut self.agent) {
            // The agent starts after the master.
            ready_at = ready_at.max(context.after(2..10));
            if release == NEW && context.scenario.defect() == Some(Defect::Hangs) {
                ready_at = NEVER;
            }
            process.release = release;
            process.ready_at = ready_at;
        }
    }

    fn release_of_units(&self) -> &'static str {
        if self.has_trial_units { NEW } else { self.installed }
    }

    pub fn power_off(&mut self, until: Seconds) {
        self.power = Power::Off { until };
        self.has_trial_units = false;
        for process in self.master.iter_mut().chain(&mut self.agent) {
            process.ready_at = NEVER;
        }
    }

    /// Lets time pass. `leads` says whether its master is the leader.
    pub fn tick(&mut self, context: &mut Context, leads: bool) {
        match self.power {
            Power::ShuttingDown { until } if until <= context.now => {
                let usual = context.after(10..60);
                let until = self.slow_boot.take().map_or(usual, |duration| context.now.saturating_add(duration));
                self.power_off(until);
            }
            Power::Off { until } if until <= context.now => {
                context.trace(format_args!("{} boots", self.name));
                self.power = Power::On;
                self.boot += 1;
                self.booted_at = context.now;
                self.start_services(context);
            }
            _ => {}
        }
        let has_master = self.master.is_some();
        let restarts_with = self.release_of_units();
        for (process, is_master) in [(&mut self.master, true), (&mut self.agent, false)] {
            let Some(process) = process.as_mut().filter(|process| process.is_ready(context.now)) else { continue };
            process.last_ready = context.now;
            let age = context.now - process.ready_at;
            let exits = match context.scenario.defect() {
                Some(Defect::Exits) => age >= 8,
                Some(Defect::ExitsLate) => age >= 170,
                Some(Defect::ExitsAsLeader) => is_master && leads,
                Some(Defect::ExitsOnNodes) => !has_master && age >= 8,
                _ => false,
            };
            if exits && process.release == NEW {
                context.trace(format_args!("a process of {} exits", self.name));
                self.crash = Some(failure("a service has exited"));
                process.release = restarts_with;
                process.ready_at = context.after(4..10);
            }
        }
    }
}
