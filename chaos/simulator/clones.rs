//! Machines with one node's identity, with the real decisions about their claims and a model of the Node and its Lease.
//!
//! Agents crash, restart and lose responses, and their reads and writes interleave. A seed has one kind of [`History`].
//!
//! A single machine must never be refused. No copy of a disk may displace its original, or start pods while the
//! original runs. In the end one machine must run pods, and the claims must stop changing.

use std::net::IpAddr;
use std::time::Duration;

use objects::node_claims::{Claimant, Claims, Decision, Location, Presence, Registration};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const STEPS: usize = 200;
const MACHINES_MAX: usize = 4;
/// The rounds without faults in which the machines must agree.
const CALM_ROUNDS: usize = 12;

/// Runs `seeds` seeds, and returns whether all have passed.
pub fn search(from: u64, seeds: u64) -> bool {
    for seed in from..from.saturating_add(seeds) {
        let mut world = World::new(seed);
        if let Err(invariant) = world.run() {
            println!("seed {seed} violated: {invariant}: {world:#?}");
            return false;
        }
    }
    println!("{seeds} seeds passed");
    true
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum History {
    /// One machine moves and is restored from snapshots of its memory, and the cluster is restored too.
    NoClone,
    /// Copies of the disk start on other machines.
    DiskCopies,
    /// Copies of the running machine resume, and nothing tells them from the original.
    MemoryCopies,
}

#[derive(Debug, Clone)]
struct Machine {
    location: Location,
    agent: Option<Agent>,
    is_refused: bool,
}

#[derive(Debug, Clone)]
struct Agent {
    claimant: Claimant,
    runs_pods: bool,
    /// A write in flight, with the version of the Node that it requires.
    write: Option<(u64, Claims)>,
    lease_version: u64,
}

#[derive(Debug)]
struct World {
    random: SmallRng,
    history: History,
    /// The original is the first.
    machines: Vec<Machine>,
    claims: Claims,
    node_version: u64,
    lease_version: u64,
    registered: IpAddr,
}

type Checked = Result<(), &'static str>;

fn require(holds: bool, invariant: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(invariant) }
}

fn machine(number: u8) -> Machine {
    let location = Location { hardware: number.to_string(), dir: "/data".into(), address: [10, 0, 0, number].into() };
    Machine { location, agent: None, is_refused: false }
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            random: SmallRng::seed_from_u64(seed),
            history: [History::NoClone, History::DiskCopies, History::MemoryCopies][(seed % 3) as usize],
            machines: vec![machine(0)],
            claims: Claims::default(),
            node_version: 0,
            lease_version: 0,
            registered: machine(0).location.address,
        }
    }

    fn run(&mut self) -> Checked {
        self.calm_round()?;
        let mut snapshot = self.machines[0].clone();
        let mut backup = self.claims.clone();
        for _ in 0..STEPS {
            let count = self.machines.len();
            let chosen = self.random.random_range(0..count);
            match (self.random.random_range(0..24), self.history) {
                (0, _) => self.machines[chosen].agent = None,
                (1, _) => snapshot = self.machines[0].clone(),
                (2, History::NoClone) => self.machines[0] = snapshot.clone(),
                (3, History::NoClone) => {
                    self.machines[0] = machine(self.random.random_range(0..3));
                    snapshot = self.machines[0].clone();
                }
                (4, History::NoClone) => backup = self.claims.clone(),
                (5, History::NoClone) => self.store(backup.clone()),
                (2, History::DiskCopies) if count < MACHINES_MAX => self.machines.push(machine(count as u8)),
                (2, History::MemoryCopies) if count < MACHINES_MAX => self.machines.push(snapshot.clone()),
                // The original is never away for a whole probation.
                (6, _) => self.read(0, true)?,
                (7 | 8, _) => self.renew_lease(chosen),
                (9, _) => self.write(chosen, false),
                (10..=15, _) => self.write(chosen, true),
                _ => self.read(chosen, false)?,
            }
        }
        for _ in 0..CALM_ROUNDS {
            self.calm_round()?;
        }
        let agents: Vec<&Agent> = self.machines.iter().filter_map(|machine| machine.agent.as_ref()).collect();
        require(
            agents.len() == 1 && agents[0].runs_pods,
            "in the end, one machine runs pods and the others are refused",
        )?;
        let version = self.node_version;
        self.calm_round()?;
        require(self.node_version == version, "nothing is written while nothing changes")
    }

    fn calm_round(&mut self) -> Checked {
        for index in 0..self.machines.len() {
            self.renew_lease(index);
            self.read(index, false)?;
            self.write(index, true);
        }
        Ok(())
    }

    fn new_id(&mut self) -> String {
        self.random.random::<u64>().to_string()
    }

    fn store(&mut self, claims: Claims) {
        self.claims = claims;
        self.node_version += 1;
    }

    fn runs_pods(&self, index: usize) -> bool {
        self.machines[index].agent.as_ref().is_some_and(|agent| agent.runs_pods)
    }

    /// The agent of a machine starts if it is down, reads the Node, and decides.
    fn read(&mut self, index: usize, ends_probation: bool) -> Checked {
        let id = self.new_id();
        let original_runs = self.runs_pods(0) && self.registered == self.machines[0].location.address;
        let is_alive = (0..self.machines.len()).any(|other| self.runs_pods(other));
        let presence = if is_alive { Presence::Alive } else { Presence::Gone };
        let node = Registration { address: Some(self.registered), is_of_other_boot: true, presence };
        let machine = &mut self.machines[index];
        if machine.is_refused {
            return Ok(());
        }
        let claimant = Claimant::new(id, machine.location.clone());
        let agent = machine.agent.get_or_insert(Agent { claimant, runs_pods: false, write: None, lease_version: 0 });
        let Decision::Claim(mut claims) = agent.claimant.decide(&self.claims, node.address) else {
            machine.agent = None;
            machine.is_refused = true;
            require(self.history != History::NoClone, "a machine without a clone is never refused")?;
            return require(
                index > 0 || self.history != History::DiskCopies,
                "no copy of its disk displaces the original",
            );
        };
        if ends_probation && agent.runs_pods && claims == self.claims {
            claims = claims.settled();
        }
        if !agent.runs_pods && agent.claimant.may_start(&claims, &node, true, Duration::MAX) {
            let is_beside_original = original_runs && self.history == History::DiskCopies;
            require(!is_beside_original, "no copy of the disk starts pods while the original runs")?;
            agent.runs_pods = true;
            self.registered = machine.location.address;
        }
        if claims == self.claims {
            agent.claimant.confirm();
            agent.write = None;
        } else {
            agent.write = Some((self.node_version, claims));
        }
        Ok(())
    }

    fn write(&mut self, index: usize, is_answered: bool) {
        let Some(agent) = &mut self.machines[index].agent else { return };
        let Some((version, claims)) = agent.write.take() else { return };
        if version == self.node_version {
            if is_answered {
                agent.claimant.confirm();
            }
            self.store(claims);
        }
    }

    fn renew_lease(&mut self, index: usize) {
        let id = self.new_id();
        let Some(agent) = &mut self.machines[index].agent else { return };
        if !agent.runs_pods || agent.write.is_some() {
            return;
        }
        if agent.lease_version != self.lease_version {
            agent.claimant.change_id(id);
        }
        self.lease_version += 1;
        agent.lease_version = self.lease_version;
    }
}
