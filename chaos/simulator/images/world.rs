//! One run: the faults, the order of a step, and the checks of copies.

use std::collections::BTreeMap;
use std::time::Duration;

use image_model::{Digest, HOLDERS_WANTED, Import, Purpose, Reference};
use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::controller::Controller;
use super::machine::{Fetches, Machine, Power};
use super::records::{Records, Report};
use super::starts::{Attempt, Starts, image};
use super::{Bug, Checked};

const NODES: [&str; 4] = ["a1", "a2", "b1", "b2"];
/// The single replica runs the first.
const NAMES: [&str; 2] = ["web:1", "job:1"];
const STEP_SECONDS: i64 = 5;
const FAULTY_STEPS: usize = 300;
const CALM_STEP_SECONDS: i64 = 30;
/// Long enough for a stuck fetch to be given up, and for a failure to expire.
const CALM_STEPS: usize = 60;
const UNANSWERED_MAX: usize = 3;
const DISK_LOSS_INTERVAL_SECONDS: i64 = 120;

pub(super) struct World {
    random: SmallRng,
    bug: Option<Bug>,
    is_traced: bool,
    now: i64,
    machines: BTreeMap<&'static str, Machine>,
    records: Records,
    controller: Controller,
    starts: Starts,
    names: Vec<Reference>,
    /// What the administrator has last imported under each name.
    committed: BTreeMap<Reference, Digest>,
    /// The imports as of the previous step.
    earlier_imports: BTreeMap<Reference, Import>,
    /// Reports whose senders have given up on them, with the times of their arrival.
    late_reports: Vec<(i64, Report)>,
    /// The node on which the single replica runs.
    home: Option<&'static str>,
    disk_lost_at: i64,
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>, is_traced: bool) -> Self {
        let machines: BTreeMap<&str, Machine> = NODES.map(|node| (node, Machine::default())).into();
        let nodes = machines.iter().map(|(node, machine)| ((*node).to_owned(), machine.condition())).collect();
        let records = Records { nodes, ..Records::default() };
        Self {
            random: SmallRng::seed_from_u64(seed),
            bug,
            is_traced,
            now: 0,
            machines,
            controller: Controller::new(&records, bug),
            records,
            starts: Starts::default(),
            names: NAMES.iter().filter_map(|name| name.parse().ok()).collect(),
            committed: BTreeMap::new(),
            earlier_imports: BTreeMap::new(),
            late_reports: Vec::new(),
            home: None,
            disk_lost_at: 0,
        }
    }

    pub fn run(&mut self) -> Checked {
        for name in self.names.clone() {
            self.starts.push(&name, &mut self.random);
        }
        self.import(&self.names[0].clone());
        for _ in 0..FAULTY_STEPS {
            self.now += STEP_SECONDS;
            self.inject_fault();
            self.start_container()?;
            self.step(true)?;
        }

        // One machine never gets its fetches right.
        let broken = self.any_node();
        let fault = [Fetches::Fail, Fetches::Hang][self.random.random_range(0..2)];
        self.trace(format_args!("HEALED all but the fetches of {broken}, which {fault:?}"));
        for (node, machine) in &mut self.machines {
            machine.power = Power::On;
            machine.is_cordoned = false;
            machine.is_full = false;
            machine.fetches = if *node == broken { fault } else { Fetches::Succeed };
        }
        self.stay_calm()?;
        let versions = self.records.versions.clone();
        let standby = self.records.standby.clone();
        for _ in 0..CALM_STEPS {
            self.now += CALM_STEP_SECONDS;
            self.step(false)?;
            if self.records.versions != versions || self.records.standby != standby {
                return Err(format!("churn: the records still change: {:?}", self.records));
            }
        }
        self.check_copies()
    }

    fn stay_calm(&mut self) -> Checked {
        for _ in 0..CALM_STEPS {
            self.now += CALM_STEP_SECONDS;
            self.step(false)?;
        }
        Ok(())
    }

    fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:6} {event}", self.now);
        }
    }

    fn any_node(&mut self) -> &'static str {
        NODES[self.random.random_range(0..NODES.len())]
    }

    fn any_name(&mut self) -> Reference {
        self.names[self.random.random_range(0..NAMES.len())].clone()
    }

    fn machine(&mut self, node: &'static str) -> &mut Machine {
        self.machines.entry(node).or_default()
    }

    fn has_copy(&self, node: &str, digest: &Digest) -> bool {
        self.machines[node].copies.contains_key(digest)
    }

    fn inject_fault(&mut self) {
        let node = self.any_node();
        let name = self.any_name();
        let before = (self.machines[node].condition(), self.machines[node].fetches);
        match self.random.random_range(0..100) {
            0..2 => self.machine(node).stop(Power::Off),
            2 => self.machine(node).stop(Power::Rebooting),
            3..5 => self.lose_disk(node),
            5..18 => self.machine(node).power = Power::On,
            18..21 => self.machine(node).is_cordoned = true,
            21..26 => self.machine(node).is_cordoned = false,
            26..31 => self.machine(node).is_full = true,
            31..39 => self.machine(node).is_full = false,
            39..41 => self.machine(node).fetches = Fetches::Fail,
            41..43 => self.machine(node).fetches = Fetches::Hang,
            43..48 => self.machine(node).fetches = Fetches::Succeed,
            48 => {
                self.trace(format_args!("a new leader takes over"));
                self.controller = Controller::new(&self.records, self.bug);
            }
            49..53 => self.import(&name),
            53 => {
                self.trace(format_args!("{name} is removed"));
                self.committed.remove(&name);
                self.records.set_import(&name, None);
            }
            54..56 => self.starts.push(&name, &mut self.random),
            56..66 => self.starts.is_registry_down = !self.starts.is_registry_down,
            _ => {}
        }
        let after = (self.machines[node].condition(), self.machines[node].fetches);
        if after != before {
            self.trace(format_args!("{node} is {after:?}"));
        }
    }

    /// Destroys a machine's disk, if another node knows that it is to keep each of its imported images.
    fn lose_disk(&mut self, node: &'static str) {
        let is_kept_elsewhere = |digest: &Digest| {
            self.records.keepers(digest).iter().any(|other| {
                other != node
                    && self.has_copy(other, digest)
                    && self.records.holdings.contains(&(digest.clone(), other.clone()))
                    && self.machines[other.as_str()].assignments.get(digest) == Some(&Purpose::Import)
            })
        };
        let mut at_risk = self.committed.values().filter(|digest| self.has_copy(node, digest));
        if self.now < self.disk_lost_at + DISK_LOSS_INTERVAL_SECONDS || !at_risk.all(is_kept_elsewhere) {
            return;
        }
        self.trace(format_args!("{node} loses its disk"));
        self.disk_lost_at = self.now;
        *self.machine(node) = Machine::default();
        self.machine(node).stop(Power::Off);
    }

    /// Uploads one of a few images to two nodes, and commits it.
    fn import(&mut self, name: &Reference) {
        let image = image(&format!("release {}", self.random.random_range(0..4)));
        let first = self.random.random_range(0..NODES.len());
        let in_turn = NODES.into_iter().cycle().skip(first).take(NODES.len());
        let nodes: Vec<&str> = in_turn.filter(|node| self.machines[node].can_receive()).take(HOLDERS_WANTED).collect();
        if nodes.len() < HOLDERS_WANTED {
            return;
        }
        self.trace(format_args!("{name} is imported as {} onto {nodes:?}", image.digest.short()));
        let now = self.now;
        for node in nodes {
            self.machine(node).receive(&image.digest, now).record_upload(now);
            self.records.set_holding(&(image.digest.clone(), node.to_owned()), true);
        }
        self.committed.insert(name.clone(), image.digest.clone());
        let import = Import { name: name.clone(), images: vec![image], time: self.time(), user: String::new() };
        self.records.set_import(name, Some(import));
    }

    fn time(&self) -> Timestamp {
        Timestamp::from_second(self.now).unwrap_or_default()
    }

    /// Starts a container on some node, which also fetches the image on demand if it is imported.
    fn start_container(&mut self) -> Checked {
        let name = self.any_name();
        let is_stale = self.bug == Some(Bug::AnswerFromStaleState);
        let imports = if is_stale { &self.earlier_imports } else { &self.records.imports };
        let attempt = Attempt {
            name: &name,
            import: imports.get(&name),
            committed: self.committed.get(&name),
            time: self.time(),
            bug: self.bug,
        };
        self.starts.start(&attempt, &mut self.random)?;
        self.earlier_imports.clone_from(&self.records.imports);
        if self.random.random_bool(0.5) {
            self.starts.deliver_report(&mut self.random);
        }
        if let Some(digest) = self.committed.get(&name).cloned()
            && self.random.random_bool(0.02)
        {
            let node = self.any_node();
            self.fetch(node, &digest);
        }
        Ok(())
    }

    fn fetch(&mut self, node: &'static str, digest: &Digest) {
        let can_send = |peer: &String| self.machines[peer.as_str()].power == Power::On && self.has_copy(peer, digest);
        let has_source = self.records.sources(digest).any(can_send);
        if has_source && self.machines[node].power == Power::On && !self.has_copy(node, digest) {
            let now = self.now;
            self.machine(node).fetch(digest, now);
        }
    }

    fn step(&mut self, has_faults: bool) -> Checked {
        self.run_controller()?;
        for node in NODES {
            self.records.nodes.insert(node.to_owned(), self.machines[node].condition());
            self.run_agent(node, has_faults)?;
        }
        let now = self.now;
        for (_, report) in self.late_reports.extract_if(.., |(arrival, _)| *arrival <= now) {
            self.records.apply(&report);
        }
        self.run_single_replica();
        Ok(())
    }

    fn run_controller(&mut self) -> Checked {
        let now = Duration::from_secs(self.now.unsigned_abs());
        for digest in self.records.imported() {
            let before = self.records.keepers(&digest);
            let released = self.controller.place_import(&mut self.records, &digest, now);
            let keepers = self.records.keepers(&digest);
            if keepers != before {
                self.trace(format_args!("{} is assigned to {keepers:?}", digest.short()));
            }
            let is_on_any = |nodes: &[String]| nodes.iter().any(|node| self.has_copy(node, &digest));
            if is_on_any(&released) && !is_on_any(&keepers) {
                return Err(format!("last-holder-released: {released:?} had {}, {keepers:?} not", digest.short()));
            }
        }
        let image = self.committed.get(&self.names[0]);
        self.controller.place_standby(&mut self.records, self.home, image, now);
        self.controller.review_copies(&mut self.records, now);
        Ok(())
    }

    fn run_agent(&mut self, node: &'static str, has_faults: bool) -> Checked {
        if self.machines[node].power != Power::On {
            return Ok(());
        }
        let now = self.now;
        let bug = self.bug;
        for digest in self.machine(node).clean_up(now, bug) {
            self.trace(format_args!("{node} removes {}", digest.short()));
            let is_imported = self.committed.values().any(|committed| *committed == digest);
            if is_imported && !NODES.iter().any(|other| self.has_copy(other, &digest)) {
                return Err(format!("last-copy-removed: {node} removed {}", digest.short()));
            }
        }
        for digest in self.machines[node].assignments.clone().keys() {
            // A transfer takes some steps.
            if !has_faults || self.random.random_bool(0.3) {
                self.fetch(node, digest);
            }
        }

        let Some(report) = self.machines[node].due_report(node, self.records.version_of(node)) else { return Ok(()) };
        if has_faults && self.machines[node].unanswered < UNANSWERED_MAX && self.random.random_bool(0.4) {
            self.machine(node).unanswered += 1;
            // Without a delay, only the answer is lost.
            if let Some(delay) = [0, 5, 15].get(self.random.random_range(0..4)) {
                self.late_reports.push((now + delay, report));
            }
            return Ok(());
        }
        let instructions = self.records.apply(&report);
        self.machine(node).follow(instructions, now);
        Ok(())
    }

    /// Replaces the pod of the single replica when its node is not Ready, on the standby node if it can run there.
    fn run_single_replica(&mut self) {
        if self.home.is_some_and(|home| self.machines[home].power == Power::On) {
            return;
        }
        self.home = None;
        let Some(digest) = self.committed.get(&self.names[0]).cloned() else { return };
        let standby = self.records.standby.as_ref().and_then(|placed| NODES.into_iter().find(|node| *node == placed.1));
        for node in standby.into_iter().chain([self.any_node()]) {
            self.fetch(node, &digest);
            if self.machines[node].power == Power::On && self.has_copy(node, &digest) {
                self.trace(format_args!("the single replica runs on {node}"));
                self.home = Some(node);
                return;
            }
        }
    }

    fn check_copies(&self) -> Checked {
        for digest in self.committed.values() {
            let keepers = self.records.keepers(digest);
            if keepers.len() != HOLDERS_WANTED || !keepers.iter().all(|node| self.has_copy(node, digest)) {
                return Err(format!("too-few-copies: {} is assigned to {keepers:?}", digest.short()));
            }
        }
        let Some(digest) = self.committed.get(&self.names[0]) else { return Ok(()) };
        let standby = self.records.standby.as_ref().map(|placed| placed.1.as_str());
        if standby == self.home || !standby.is_some_and(|node| self.has_copy(node, digest)) {
            return Err(format!("too-few-copies: the replica on {:?} has the standby {standby:?}", self.home));
        }
        Ok(())
    }
}
