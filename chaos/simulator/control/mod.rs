//! The control plane of a run with nodes: the real registry, scheduler and controllers on the masters, and models of
//! those who call them.

pub mod administrator;
mod agent;
pub mod api;
mod connection;
pub mod manifests;
pub mod process;
mod revocations;
pub mod users;

use administrator::Goals;
use agent::Agent;
use connection::Connection;
use revocations::Revocations;

use crate::faults::Faults;
use crate::machine::Machine;
use crate::outcome::Checked;
use crate::plan::{Action, Settings};
use crate::shared::{now, random_stream};

/// What the spare node offers, in thousandths of a core: enough for all workloads.
const SPARE_CPU: u64 = 64_000;
const ADMINISTRATOR_EVERY: u64 = 250;
const ADMINISTRATOR_PATIENCE: u64 = 2_000;

/// The part of a run, as far as it matters to callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The first objects are created.
    Preparation,
    Steps,
    /// A large node joins and the quota is lifted, so that all replicas fit.
    Expansion,
}

/// The callers that do not run on a master.
pub struct Callers {
    pub phase: Phase,
    pub revocations: Revocations,
    agents: Vec<Agent>,
    spare: Agent,
    administrator: Connection,
}

impl Callers {
    pub fn new(settings: &Settings) -> Self {
        Self {
            phase: Phase::Preparation,
            revocations: Revocations::new(settings),
            agents: (1..=settings.nodes).map(|number| Agent::new(number, settings.node_cpu, settings)).collect(),
            spare: Agent::new(settings.nodes + 1, SPARE_CPU, settings),
            administrator: Connection::new(ADMINISTRATOR_PATIENCE, random_stream(settings.schedule, "administrator")),
        }
    }

    /// Makes the calls that are due.
    pub fn act(&mut self, machines: &[Machine], faults: &Faults) -> Checked {
        for (number, agent) in (1..).zip(&mut self.agents) {
            if !faults.nodes(Action::KillNode).any(|node| node == number) {
                agent.act(machines);
            }
        }
        if self.phase == Phase::Expansion {
            self.spare.act(machines);
        }
        if now().is_multiple_of(ADMINISTRATOR_EVERY) {
            let goals = Goals {
                creates_workloads: self.phase == Phase::Preparation,
                drained: faults.nodes(Action::Drain).map(manifests::node_key).collect(),
                lifts_quota: self.phase == Phase::Expansion,
            };
            self.administrator.call(machines, |registry| administrator::pursue(registry, goals));
        }
        if self.phase == Phase::Steps {
            self.revocations.revoke(machines);
        }
        self.revocations.follow(machines)
    }
}
