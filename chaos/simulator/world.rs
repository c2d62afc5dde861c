//! All machines of a run, and the step that advances them by one millisecond and checks the invariants.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use consensus::Leadership;
use identity::Authority;
use objects::records::removed_masters;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use crate::clients::{self, Clients};
use crate::control::{Callers, users};
use crate::damage::Damaged;
use crate::disk::{self, Image, Read};
use crate::faults::{Condition, Faults};
use crate::invariants::cluster::Cluster;
use crate::invariants::log::{Logs, is_quorum};
use crate::invariants::state::Reference;
use crate::machine::{self, Exit, Machine};
use crate::network::Network;
use crate::operator::Operator;
use crate::outcome::{Checked, Path, ensure, violation};
use crate::plan::{Action, Moment, Plan, Settings};
use crate::rollback::Rollback;
use crate::shared::{Shared, now, random_stream, tick};
use crate::steps::Script;
use crate::trace::{self, Detail};

/// Most machines of a run, with those that are retired.
pub const MACHINES_MAX: usize = 9;
/// How long a service manager waits before it restarts a master.
const RESTART_DELAY: u64 = 200;
/// Interval between the operator's attempts, and between the checks that need no event.
const ROUND: u64 = 50;
/// For how long a master may keep a connection whose other end is gone.
const DEAD_CONNECTION_MAX: u64 = 12_000;
/// The interval in which reads are counted, and how often a log entry and a snapshot may be read in it.
const READS_WINDOW: u64 = 8_000;
const ENTRY_READS_MAX: u32 = 90;
const SNAPSHOT_READS_MAX: u32 = 20;

pub struct World {
    pub settings: Settings,
    pub machines: Vec<Machine>,
    pub network: Shared<Network>,
    /// `None` while the cluster is being formed.
    pub clients: Option<Shared<Clients>>,
    /// The keys of a cluster with a control plane.
    pub authority: Option<Arc<Authority>>,
    /// Agents and the administrator, once such a cluster is formed.
    pub callers: Option<Callers>,
    pub operator: Operator,
    pub faults: Faults,
    pub script: Script,
    pub logs: Logs,
    pub reference: Reference,
    /// By master.
    pub rollbacks: BTreeMap<u64, Rollback>,
    /// By master.
    pub damaged: BTreeMap<u64, Damaged>,
    /// Until then a retired master whose state differed may keep the leader from sending snapshots.
    pub disputed_until: u64,
    /// Earlier contents of all disks with their times, if the plan rolls one back.
    pub copies: Option<VecDeque<(u64, Vec<Image>)>>,
    pub reached: BTreeSet<Path>,
    pub random: SmallRng,
    /// Whether there has been no fault since the latest clone was made, so that it must detect its original.
    pub must_detect_clone: bool,
    /// Whether the plan has a fault of the API address. Otherwise the cluster has none.
    pub has_api_address: bool,
    conditions: Vec<Condition>,
    /// Whether masters look for each other at both of their addresses.
    tries_both_addresses: bool,
    /// How many machines the steps of the plan can lead to.
    planned_machines: usize,
}

impl World {
    pub fn new(plan: &Plan) -> Self {
        let has = |action| plan.steps.iter().any(|step| step.action == action);
        let added =
            plan.steps.iter().filter(|step| matches!(step.action, Action::Add | Action::Replace | Action::Clone));
        Self {
            settings: plan.settings,
            machines: Vec::new(),
            network: Shared::new(Network::new(plan.settings)),
            clients: None,
            authority: None,
            callers: None,
            operator: Operator::default(),
            faults: Faults::default(),
            script: Script::default(),
            logs: Logs::default(),
            reference: Reference::new(plan.settings.has_control_plane().then(Cluster::default)),
            rollbacks: BTreeMap::new(),
            damaged: BTreeMap::new(),
            disputed_until: 0,
            copies: has(Action::RollBack).then(VecDeque::new),
            reached: BTreeSet::new(),
            random: random_stream(plan.settings.schedule, "world"),
            must_detect_clone: false,
            has_api_address: plan.steps.iter().any(|step| step.action.is_of_api_address()),
            conditions: Vec::new(),
            tries_both_addresses: has(Action::Move) && plan.settings.other_masters > 0,
            planned_machines: (plan.settings.masters as usize + added.count()).min(MACHINES_MAX),
        }
    }

    /// Adds a machine with this disk; it starts with the next step.
    pub fn add_machine(&mut self, image: Image) -> &mut Machine {
        let number = self.machines.len();
        self.machines.push(Machine::new(number, self.settings, self.network.clone(), image));
        self.apply_faults();
        &mut self.machines[number]
    }

    /// The machines that may run again, but for clones.
    pub fn masters(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| !machine.is_retired && !is_clone(machine))
    }

    /// The winner of the latest election.
    pub fn leader(&self) -> usize {
        self.logs.leaders.values().next_back().map_or(0, |id| *id as usize - 1)
    }

    /// Whether the removal of a master is in the state.
    pub fn is_removed(&self, id: u64) -> bool {
        self.reference.newest().get(&removed_masters::record_key(id)).is_some()
    }

    /// The ids of the masters that can be relied on for a quorum.
    pub fn usable(&self) -> BTreeSet<u64> {
        let is_rolled_back = |id| self.rollbacks.contains_key(&id);
        self.masters().map(|machine| machine.id).filter(|id| !is_rolled_back(*id) && !self.is_damaged(*id)).collect()
    }

    /// Whether these masters are a quorum, whichever of the membership changes under way takes effect.
    pub fn is_quorum(&self, masters: &BTreeSet<u64>) -> bool {
        let possible = self.logs.possible_voters(self.masters().map(|machine| machine.id));
        possible.iter().all(|voters| is_quorum(voters, masters))
    }

    /// Gives machines, links and clients the conditions that follow from the faults.
    pub fn apply_faults(&mut self) {
        self.conditions = (0..self.machines.len()).map(|number| self.faults.of_machine(number)).collect();
        for (machine, condition) in self.machines.iter().zip(&self.conditions) {
            machine.disk().lock().condition = condition.disk;
            machine.host.clock_offset_ms.store(condition.clock_offset_ms, Ordering::Relaxed);
            for other in 0..self.machines.len() {
                self.network.lock().set_condition(machine.number, other, self.faults.of_link(machine.number, other));
            }
        }
        if let Some(clients) = &self.clients {
            clients.lock().are_idle = self.faults.has(Action::Idle);
        }
    }

    /// Runs one millisecond.
    pub fn step(&mut self) -> Checked {
        tick();
        self.run_due_steps()?;
        for number in 0..self.machines.len() {
            self.machines[number].disk().lock().advance();
            self.observe_disk(number)?;
        }
        // Those that were triggered just now come before a master learns that its write has completed.
        self.run_due_steps()?;
        self.network.lock().advance();
        let mut order: [usize; MACHINES_MAX] = std::array::from_fn(|number| number);
        let order = &mut order[..self.machines.len()];
        order.shuffle(&mut self.random);
        order.iter().try_for_each(|number| self.step_machine(*number))?;
        if now().is_multiple_of(ROUND) { self.round() } else { Ok(()) }
    }

    /// Runs until `is_done`, for at most `time`; returns whether it is.
    pub fn run_until(&mut self, time: u64, mut is_done: impl FnMut(&mut Self) -> Checked<bool>) -> Checked<bool> {
        for _ in 0..time.div_ceil(ROUND) {
            if is_done(self)? {
                return Ok(true);
            }
            (0..ROUND).try_for_each(|_| self.step())?;
        }
        is_done(self)
    }

    fn step_machine(&mut self, number: usize) -> Checked {
        let (machine, condition) = (&mut self.machines[number], self.conditions[number]);
        if condition.is_frozen {
            machine.skip(!condition.is_paused);
            return Ok(());
        }
        if machine.process.is_none() {
            return if machine.is_retired || condition.is_down || now() < machine.start_at {
                Ok(())
            } else {
                self.start(number)
            };
        }
        let stepped = machine.step();
        if let Some(message) = crate::run::take_panic() {
            return Err(violation("panic", format_args!("m{}: {message}", number + 1)));
        }
        self.observe_disk(number)?;
        match stepped {
            Ok(has_started) => self.observe_master(number, has_started),
            Err(exit) => self.observe_exit(number, exit),
        }
    }

    fn start(&mut self, number: usize) -> Checked {
        // Also those that join later: one that moves before it has received the log cannot announce its address.
        let others = (0..self.machines.len().max(self.planned_machines))
            .filter(|other| self.tries_both_addresses && *other != number);
        let addresses = others.flat_map(|other| [false, true].map(|moved| machine::address(other, moved))).collect();
        trace::note(Some(number), format_args!("starts"));
        self.machines[number].start(addresses, self.authority.as_ref())
    }

    /// Ends the process of a machine, if it has one.
    pub fn end_process(&mut self, number: usize, cuts_power: bool) -> Checked {
        self.count_paths(number);
        self.close_lost_files(number);
        if cuts_power {
            self.machines[number].cut_power();
        } else {
            self.machines[number].kill();
        }
        if let Some(clients) = &self.clients {
            clients.lock().detach(number);
        }
        self.observe_disk(number)?;
        if cuts_power { self.logs.check_vote_survived(number as u64 + 1) } else { Ok(()) }
    }

    /// Notes the rare paths that the metrics of a master show.
    pub fn count_paths(&mut self, number: usize) {
        let metrics = self.machines[number].with_master(|master| master.consensus.metrics()).unwrap_or_default();
        for (name, path) in [("refills", Path::Refill), ("pipelined_appends", Path::Pipelining)] {
            let prefix = format!("barque_raft_{name}_total ");
            if metrics.lines().filter_map(|line| line.strip_prefix(&prefix)).any(|count| count != "0") {
                self.reached.insert(path);
            }
        }
    }

    pub fn observe_disk(&mut self, number: usize) -> Checked {
        let (machine, id) = (&self.machines[number], number as u64 + 1);
        let events = std::mem::take(&mut machine.disk().lock().events);
        if is_clone(machine) {
            return Ok(());
        }
        for event in events {
            match event {
                disk::Event::Reached(moment) => {
                    self.check_contagion(moment, id)?;
                    self.reach(moment, number);
                }
                disk::Event::Returned(mutations) => self.logs.record_return(id, &mutations)?,
                disk::Event::Durable(mutations) if !self.settings.checks_invariants() => {
                    self.logs.record_unchecked_write(id, &mutations)?;
                }
                disk::Event::Durable(mutations) => {
                    trace::hash((number, mutations.iter().map(|(_, mutation)| mutation.size()).sum::<usize>()));
                    let before = (self.logs.disk(id).vote, self.logs.disk(id).last());
                    let checked = self.logs.record_write(id, &mutations);
                    self.check_rolled_back_write(id, before)?;
                    checked?;
                    let vote = self.logs.disk(id).vote;
                    if vote != before.0 && vote.won && vote.master == id {
                        trace::note(Some(number), format_args!("wins term {}", vote.term));
                        self.reach(Moment::Elected, number);
                    }
                }
            }
        }
        Ok(())
    }

    fn observe_master(&mut self, number: usize, has_started: bool) -> Checked {
        if !self.settings.checks_invariants() {
            return Ok(());
        }
        let original = &self.machines[self.machines[number].id as usize - 1];
        let must_be_refused = self.must_detect_clone && !self.tries_both_addresses && original.process.is_some();
        let may_differ = self.may_differ(self.machines[number].id);
        let has_extra_object = self.has_extra_object(self.machines[number].id);
        if has_started && self.rollbacks.contains_key(&(number as u64 + 1)) {
            self.reach(Moment::Refill, number);
        }
        let machine = &mut self.machines[number];
        if has_started && is_clone(machine) {
            ensure!(!must_be_refused, "clone-started", "a clone of m{} runs beside its original", machine.id);
            // The original did not answer, so this one is taken for a master that has moved. It has sent nothing yet.
            machine.is_retired = true;
            machine.kill();
        }
        let Some(master) = machine.process.as_mut().and_then(|process| process.master.as_mut()) else { return Ok(()) };
        let has_applied = has_started || master.applied.has_changed().unwrap_or(false);
        let leadership =
            master.leadership.has_changed().unwrap_or(false).then(|| *master.leadership.borrow_and_update());
        let id = machine.id;
        if has_applied && let index @ 1.. = *master.applied.borrow_and_update() {
            trace::print(Detail::Writes, Some(number), format_args!("applies entry {index}"));
            self.logs.record_applied(id, index)?;
            self.reference.follow(&self.logs)?;
            if !has_extra_object {
                self.reference.check_served(id, index, &master.replica.shared())?;
            }
        }
        if has_started {
            if !may_differ {
                self.reference.check_stored(id, machine.disk().lock().durable())?;
            }
            if let Some(clients) = &self.clients {
                start_callers(clients, machine, &self.settings);
            }
        }
        if let Some(Leadership::Leader { token }) = leadership {
            let term = self.logs.applied.get(token.0 as usize).map_or(0, |entry| entry.term);
            self.logs.record_leader(term, id)?;
            self.reach(Moment::Tenure, number);
        }
        Ok(())
    }

    /// A process may end only for a reason that the plan has given it, and must name that reason.
    fn observe_exit(&mut self, number: usize, exit: Exit) -> Checked {
        let machine = &self.machines[number];
        trace::note(Some(number), format_args!("exits: {exit:?}"));
        let reason = if let Exit::Halted(error) = &exit { format!("Halted({error})") } else { format!("{exit:?}") };
        self.script.exits.insert(number, reason);
        let has_failed = machine.disk().lock().has_failed;
        let has_written_all = machine.disk().lock().has_written_all();
        let has_lost_files = machine.disk().lock().has_lost_files;
        let (is_expected, is_final) = match &exit {
            Exit::Stopped => (true, false),
            Exit::Failed(reason) => (has_failed && reason.contains(disk::INJECTED_ERROR), false),
            Exit::Removed => (self.is_removed(machine.id), true),
            // Such a plan shows what happens when an operator insists on starting a clone.
            Exit::Halted(_) if !self.settings.checks_invariants() => (true, !is_clone(machine)),
            Exit::Halted(error) => (is_clone(machine) && matches!(error, consensus::Error::Cloned(_)), true),
            Exit::Salvaged(_) => {
                machine.disk().lock().has_lost_files = false;
                (has_lost_files || self.is_damaged(machine.id), false)
            }
            Exit::Damaged(_) | Exit::Cleared(_) | Exit::NotRepaired => (self.is_damaged(machine.id), false),
        };
        ensure!(is_expected, "unexpected-exit", "m{}: {exit:?}", number + 1);
        if matches!(exit, Exit::Removed) {
            self.reached.insert(Path::Removal);
        }
        let machine = &mut self.machines[number];
        (machine.is_retired, machine.start_at) = (is_final, now() + RESTART_DELAY);
        self.end_process(number, false)?;
        match exit {
            Exit::Damaged(reason) => self.machines[number].found_damage = Some(reason),
            Exit::Salvaged(salvage) => self.rewrite(number, &salvage, has_written_all)?,
            Exit::Cleared(clearance) => self.repair(number, &clearance)?,
            _ => {}
        }
        Ok(())
    }

    fn round(&mut self) -> Checked {
        let leader = self.leader();
        self.operator.attempt(&self.machines[leader]);
        self.callers.iter_mut().try_for_each(|callers| callers.act(&self.machines, &self.faults))?;
        self.copy_disks();
        self.watch_rollback();
        self.watch_damage();
        self.report_announcing();
        for (number, last_contact) in self.network.lock().dead_connections() {
            let since = self.machines[number].process.as_ref().map_or(now(), |process| process.running_since);
            let age = now() - since.max(last_contact);
            ensure!(age < DEAD_CONNECTION_MAX, "dead-connection", "m{} keeps one open after {age} ms", number + 1);
        }
        for machine in self.machines.iter().filter(|_| now().is_multiple_of(READS_WINDOW)) {
            for (read, count) in std::mem::take(&mut machine.disk().lock().reads) {
                let most = if matches!(read, Read::Entry(_)) { ENTRY_READS_MAX } else { SNAPSHOT_READS_MAX };
                let number = machine.number + 1;
                ensure!(
                    count <= most,
                    "repeated-reads",
                    "m{number} has read {read:?} {count} times in {READS_WINDOW} ms"
                );
            }
        }
        Ok(())
    }
}

/// Starts the clients and the users of a master.
pub fn start_callers(clients: &Shared<Clients>, machine: &Machine, settings: &Settings) {
    clients::start(clients, machine, settings);
    if settings.has_control_plane() {
        users::start(clients, machine, settings);
    }
}

/// Whether a machine runs a copy of another one's master.
pub fn is_clone(machine: &Machine) -> bool {
    machine.id != machine.number as u64 + 1
}
