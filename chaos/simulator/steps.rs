//! Carries out the steps of a plan, at their times or when their triggers fire.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Status;

use crate::clients;
use crate::disk::Image;
use crate::faults::Fault;
use crate::invariants::recovery;
use crate::operator::Request;
use crate::outcome::{Checked, Path, violation};
use crate::plan::{Action, Moment, Step, Target};
use crate::shared::{now, plan_time};
use crate::trace;
use crate::world::{MACHINES_MAX, World, is_clone};

/// The steps that are still to come.
#[derive(Default)]
pub struct Script {
    /// Those with a time, each with the machine that fired its trigger.
    timed: Vec<(Step, Option<usize>)>,
    /// Those that wait for their trigger.
    armed: Vec<Step>,
    /// What `copy-disk` has last copied of each machine.
    copies: BTreeMap<usize, Image>,
    /// Whether faults end when their time is over.
    is_running: bool,
    /// Snapshots that were installed meanwhile.
    pub installs: u64,
    /// Why a process of each machine has last ended by itself.
    pub exits: BTreeMap<usize, String>,
}

impl Script {
    pub fn new(steps: &[Step]) -> Self {
        let (armed, timed): (Vec<Step>, Vec<Step>) = steps.iter().cloned().partition(|step| step.trigger.is_some());
        let timed = timed.into_iter().map(|step| (step, None)).collect();
        Self { timed, armed, is_running: true, ..Self::default() }
    }
}

impl World {
    /// A machine has reached a moment of the protocol: fires the steps that wait for it.
    pub fn reach(&mut self, moment: Moment, machine: usize) {
        // An install can survive a power cut without ever completing.
        self.reached.extend((moment == Moment::BeforeInstall).then_some(Path::Install));
        self.script.installs += u64::from(moment == Moment::AfterInstall);
        let fires = |step: &Step| {
            let trigger = step.trigger.filter(|trigger| trigger.moment == moment && step.at <= plan_time());
            trigger.is_some_and(|trigger| self.resolve(trigger.of, None).contains(&machine))
        };
        let fired: Vec<usize> = (0..self.script.armed.len()).filter(|at| fires(&self.script.armed[*at])).collect();
        for (removed, at) in fired.into_iter().enumerate() {
            let step = self.script.armed.remove(at - removed);
            let at = plan_time() + step.trigger.map_or(0, |trigger| trigger.after);
            self.script.timed.push((Step { at, ..step }, Some(machine)));
        }
    }

    /// Ends the faults whose time is over, and carries out the steps that are due.
    pub fn run_due_steps(&mut self) -> Checked {
        while self.script.is_running
            && let Some(at) = self.faults.active.iter().position(|fault| fault.until <= now())
        {
            trace::note(None, format_args!("ends: {}", self.faults.active.remove(at).text));
            self.apply_faults();
        }
        while let Some(at) = self.script.timed.iter().position(|(step, _)| step.at <= plan_time()) {
            let (step, it) = self.script.timed.remove(at);
            self.run_step(&step, it)?;
        }
        Ok(())
    }

    pub fn resolve(&self, target: Target, it: Option<usize>) -> Vec<usize> {
        let (leader, all) = (self.leader(), self.masters().map(|machine| machine.number));
        let it = it.unwrap_or(leader);
        match target {
            Target::Master(number) => all.filter(|other| other + 1 == number).collect(),
            Target::Leader => all.filter(|other| *other == leader).collect(),
            Target::Follower(position) => all.filter(|other| *other != leader).skip(position - 1).take(1).collect(),
            Target::It => all.filter(|other| *other == it).collect(),
            Target::Others => all.filter(|other| *other != it).collect(),
            Target::Running => all.filter(|other| self.machines[*other].process.is_some()).collect(),
            Target::All => all.collect(),
        }
    }

    fn run_step(&mut self, step: &Step, it: Option<usize>) -> Checked {
        let mut machines: Vec<Vec<usize>> = step.targets.iter().map(|target| self.resolve(*target, it)).collect();
        if machines.iter().any(Vec::is_empty) {
            return Ok(());
        }
        let names = |numbers: &Vec<usize>| numbers.iter().map(|n| format!("m{}", n + 1)).collect::<Vec<_>>().join(",");
        let text = step.describe(machines.iter().map(names));
        let cause = step.trigger.map(|trigger| format!(" ({})", trigger.moment)).unwrap_or_default();
        trace::note(None, format_args!("STEP {text}{cause}"));
        self.must_detect_clone &= !step.action.shape().lasts && step.targets.len() < 2;
        match &mut machines[..] {
            [] => self.act(step.action),
            [targets] => {
                let mut affected = Vec::new();
                for number in targets.iter() {
                    affected.extend(self.act_on(*number, step)?.then_some(*number));
                }
                *targets = affected;
            }
            [from, to] if !step.action.shape().lasts => {
                let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
                pairs.for_each(|(from, to)| self.network.lock().reset(from, to, step.action == Action::Reset));
            }
            _ => {}
        }
        if step.action.shape().lasts {
            self.faults.active.push(Fault {
                action: step.action,
                machines,
                value: step.value,
                until: now() + step.duration,
                text,
            });
            self.apply_faults();
        }
        Ok(())
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Add => self.join(None),
            Action::RaiseLevel => self.operator.submit(Request::RaiseLevel),
            Action::Compact => self.operator.submit(Request::Compact),
            _ => {}
        }
    }

    /// Adds a master on a new machine, under its own name or that of another one.
    pub fn join(&mut self, name: Option<String>) {
        if self.machines.len() < MACHINES_MAX {
            let machine = self.add_machine(Image::default());
            machine.name = name.unwrap_or_else(|| machine.name.clone());
            let request = Request::Add(machine.id, machine.member());
            self.operator.submit(request);
        }
    }

    /// Does to one machine what a step does at its beginning; returns whether it was possible.
    fn act_on(&mut self, number: usize, step: &Step) -> Checked<bool> {
        let (machine, size) = (&self.machines[number], step.value as usize * 1_000);
        let is_joining =
            self.operator.pending().any(|request| matches!(request, Request::Add(id, _) if *id == machine.id));
        match step.action {
            Action::Kill => self.end_process(number, false)?,
            Action::PowerCut => self.end_process(number, true)?,
            Action::Stop => machine.stop(),
            Action::RollBack => return self.roll_back(number, step.value),
            Action::CopyDisk => {
                self.script.copies.insert(number, machine.disk().lock().durable().without_cache());
            }
            Action::RestoreDisk => {
                let image = self.script.copies.get(&number).map(Image::without_cache);
                let image =
                    image.ok_or_else(|| violation("simulator", "`restore-disk` needs an earlier `copy-disk`"))?;
                self.end_process(number, true)?;
                self.restore_disk(number, &image)?;
            }
            // An operator waits for a join before doing any of these.
            Action::Move | Action::Clone | Action::Remove if is_joining => return Ok(false),
            // Nothing is promised about these.
            Action::Move | Action::Clone | Action::Recover if self.is_damaged(machine.id) => return Ok(false),
            Action::CorruptDisk => return Ok(self.corrupt_disk(number, step.targets == [Target::All])),
            Action::LoseRow => return Ok(self.lose_row(number)),
            Action::Diverge | Action::GainObject => return self.diverge(number, step.action),
            Action::LoseFiles => machine.disk().lock().has_lost_files |= machine.status().is_some(),
            Action::Move if machine.disk().lock().has_lost_files => return Ok(false),
            Action::Move => {
                self.end_process(number, false)?;
                self.machines[number].has_moved ^= true;
                self.machines[number].has_ever_moved = true;
            }
            Action::Clone => self.clone_master(number),
            Action::DamageSnapshot => machine.disk().lock().damage_snapshot(),
            Action::LoseSnapshot => machine.disk().lock().lose_snapshots(),
            Action::Remove => self.operator.submit(Request::Remove(machine.id)),
            Action::Replace => self.replace(number)?,
            Action::Recover => {
                recovery::check(machine.id, machine.disk().lock().durable(), &self.reference, &self.logs.applied)?;
            }
            Action::WriteObject | Action::WriteEvent => {
                // The second is indexed twice, so its log entry is three times as large as the object.
                let field = if step.action == Action::WriteObject { "message" } else { "reportingComponent" };
                machine.spawn(|master| async move {
                    clients::write_event(&master, field, size).await;
                });
            }
            Action::Burst => {
                self.clients.iter().for_each(|all| clients::burst(all, machine, &self.settings, step.value))
            }
            _ => {}
        }
        Ok(true)
    }

    /// Starts a copy of a master's disk on another machine.
    fn clone_master(&mut self, number: usize) {
        let original = &self.machines[number];
        let (id, name, image) = (original.id, original.name.clone(), original.disk().lock().durable().without_cache());
        let has_clone = self.machines.iter().any(|machine| is_clone(machine) && !machine.is_retired);
        if self.machines.len() < MACHINES_MAX && !has_clone {
            // Until a new master has received the log, its disk does not say where it runs.
            let is_member = |own: Status| own.members.iter().any(|member| member.id == id);
            self.must_detect_clone = self.faults.active.is_empty() && original.status().is_some_and(is_member);
            let clone = self.add_machine(image);
            (clone.id, clone.name) = (id, name);
        }
    }

    /// Loses a machine for good, if the others are a quorum, and joins another one under its name.
    fn replace(&mut self, number: usize) -> Checked {
        let (id, name) = (self.machines[number].id, self.machines[number].name.clone());
        let others: BTreeSet<u64> = self.usable().into_iter().filter(|other| *other != id).collect();
        if self.machines.len() < MACHINES_MAX && self.is_quorum(&others) {
            self.end_process(number, true)?;
            self.machines[number].is_retired = true;
            self.operator.cancel_join(id);
            self.join(Some(name));
        }
        Ok(())
    }
}
