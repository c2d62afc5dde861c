//! The steps of nodes, links and masters in a random order, and the invariants.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use replica_model::api::Message;
use replica_model::drbd::DiskState;
use replica_model::{Action, Phase, REBUILD_AFTER, Record, Replication, Request, Version};

use super::Bug;
use super::drbd::{BLOCKS, Blocks};
use super::faults::Faults;
use super::machine::{DiskHealth, Machine};

pub const NODES: [&str; 3] = ["a", "b", "c"];
/// The masters' end of a link.
pub const MASTERS: usize = NODES.len();
const FAULTY_TICKS: u32 = 1_500;
/// The ticks in which a volume must recover.
const RECOVERY_TICKS: u32 = 1_000;
/// The ticks without a heartbeat after which a node is down.
const GRACE_TICKS: u32 = 15;
/// What a tick is to the leader. Its clock is this fast so that replicas are often rebuilt.
const TICK: Duration = Duration::from_secs(5);
/// The length of a tick on a node.
const NODE_TICK: Duration = Duration::from_secs(1);
const MESSAGES_MAX: usize = 12;

pub struct World {
    pub random: SmallRng,
    pub now: u32,
    pub machines: [Machine; NODES.len()],
    pub faults: Faults,
    pub epoch: u64,
    pub record: Record,
    /// Earlier records with their epochs: what lagging masters serve, and what backups contain.
    pub history: Vec<(u64, Record)>,
    pub acknowledged: Blocks,
    pub writes: usize,
    pub takeovers: usize,
    pub accepted_losses: usize,
    /// For each node with a complete copy that a promotion has replaced: the version of that promotion.
    pub replaced: [Option<Version>; NODES.len()],
    pub bug: Option<Bug>,
    /// They arrive in any order, also after their sender's death, or never.
    messages: Vec<(usize, Message)>,
    /// The node that has last started a pod.
    writer: usize,
    last_write: usize,
    traces: bool,
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>, traces: bool) -> Self {
        let (mut random, mut machines) = (SmallRng::seed_from_u64(seed), [0, 1, 2].map(Machine::new));
        machines[0].files.has_data = true;
        Self {
            faults: Faults::new(&mut random),
            random,
            now: 0,
            machines,
            epoch: 1,
            record: Record::new(1, NODES[0], NODES[1]),
            history: Vec::new(),
            acknowledged: Blocks::default(),
            writes: 0,
            takeovers: 0,
            accepted_losses: 0,
            replaced: [None; NODES.len()],
            bug,
            messages: Vec::new(),
            writer: 0,
            last_write: 0,
            traces,
        }
    }

    pub fn run(&mut self) -> Result<(), String> {
        while self.now < FAULTY_TICKS {
            self.disturb();
            self.tick()?;
        }
        self.heal();
        if let Err(violation) = self.recover()? {
            self.accept_loss().ok_or(violation)?;
            self.recover()??;
        }
        // Now it must survive the loss of any machine or disk for good.
        let lost = self.random.random_range(0..NODES.len());
        let disk =
            [DiskHealth::Good, DiskHealth::Dead, DiskHealth::Hung, DiskHealth::Full][self.random.random_range(0..4)];
        self.trace(format_args!("{} is lost, with a disk that is {disk:?}", NODES[lost]));
        self.machines[lost].disk_health = disk;
        if disk == DiskHealth::Good {
            self.machines[lost].lose_power();
        }
        self.recover()?
    }

    pub fn trace(&self, event: std::fmt::Arguments<'_>) {
        if self.traces {
            println!("{:>5} {event}", self.now);
        }
    }

    /// The numbers of the primary's and the secondary's node.
    pub fn replicas(&self) -> [usize; 2] {
        [&self.record.primary, &self.record.secondary]
            .map(|it| NODES.iter().take_while(|node| **node != it.node).count())
    }

    pub fn commit(&mut self, record: Record) {
        self.trace(format_args!("masters: {record:?}"));
        self.history.push((self.epoch, std::mem::replace(&mut self.record, record)));
    }

    pub fn is_complete(&self, blocks: &Blocks) -> bool {
        blocks.iter().zip(&self.acknowledged).all(|(found, acknowledged)| found >= acknowledged)
    }

    /// Whether the record is in sync, and both replicas are attached and connected as it says.
    pub fn is_redundant(&self) -> bool {
        let [primary, secondary] = self.replicas().map(|node| &self.machines[node]);
        let is_intact = |machine: &Machine| {
            machine.files.record.as_ref() == Some(&self.record)
                && machine.files.has_data
                && machine.device.has_disk()
                && machine.disk_health == DiskHealth::Good
        };
        matches!(self.record.phase, Phase::InSync(_))
            && self.record.is_verified(self.epoch)
            && primary.device.is_connected_to(&secondary.device)
            && is_intact(primary)
            && is_intact(secondary)
    }

    /// Runs until a pod has written for a while to two replicas. The inner error says that it has not.
    fn recover(&mut self) -> Result<Result<(), String>, String> {
        let mut writes = self.writes;
        for _ in 0..RECOVERY_TICKS {
            self.tick()?;
            if !self.is_redundant() || self.record.is_failing_over {
                writes = self.writes;
            } else if self.writes > writes + BLOCKS {
                return Ok(Ok(()));
            }
        }
        Ok(Err(format!("no recovery: {:?}", self.record)))
    }

    fn tick(&mut self) -> Result<(), String> {
        self.now += 1;
        self.machines.iter_mut().for_each(|machine| machine.tick(NODE_TICK));
        for _ in 0..12 {
            let node = self.random.random_range(0..NODES.len());
            match self.random.random_range(0..12) {
                0 | 1 => self.step_masters(),
                _ if !self.machines[node].is_running() => {}
                2..=5 => self.step_kernel(node),
                6 if self.machines[node].has_pod => {
                    self.last_write += 1;
                    self.machines[node].write(self.last_write);
                }
                _ if self.now >= self.machines[node].agent_returns => self.step_agent(node)?,
                _ => {}
            }
            self.acknowledge()?;
        }
        self.compare_replicas()
    }

    fn step_kernel(&mut self, node: usize) {
        let link = |other| (self.faults.path(node, other), self.random.random());
        let has_peer = Machine::exchange_blocks(&mut self.machines, node, link);
        match self.random.random_range(0..8) {
            0 if !has_peer => self.machines[node].device.lose_connection(),
            1 if self.machines[node].disk_health != DiskHealth::Hung => self.machines[node].device.flush(),
            _ => {}
        }
    }

    fn step_agent(&mut self, node: usize) -> Result<(), String> {
        let Some((action, version)) = self.machines[node].decided.take() else {
            self.read_record(node);
            let (machine, bug) = (&mut self.machines[node], self.bug);
            let action = machine.next_action(NODES[node]);
            let local = machine.observe();
            machine.decided = machine.files.record.as_ref().and_then(|record| {
                let action = action?;
                Some((bug.map_or(action, |bug| bug.change(action, record, &local)), record.version))
            });
            return Ok(());
        };
        self.trace(format_args!("{}: {action:?} at version {}", NODES[node], version.number));
        self.check_replaced_copy(node, action, version)?;
        if let Some(request) = self.machines[node].perform(action) {
            self.send(node, Some(request));
        }
        if action == Action::Publish && self.machines[node].has_pod {
            self.writer = node;
            if !self.is_complete(&self.machines[node].device.disk.blocks) {
                return Err(format!("lost write: a pod starts on {} without it", NODES[node]));
            }
        }
        Ok(())
    }

    /// Checks that a node does not let DRBD overwrite a copy that a promotion has replaced.
    fn check_replaced_copy(&mut self, node: usize, action: Action, version: Version) -> Result<(), String> {
        let machine = &self.machines[node];
        if !machine.files.has_data || !machine.device.has_complete_image() {
            self.replaced[node] = None;
        }
        if matches!(action, Action::Reset | Action::Connect(_))
            && self.replaced[node].is_some_and(|promotion| version >= promotion)
        {
            return Err(format!("destroyed copy: {} overwrites what a promotion has replaced", NODES[node]));
        }
        Ok(())
    }

    fn read_record(&mut self, node: usize) {
        if !self.faults.has_link(node, MASTERS) {
            return;
        }
        let lag = self.random.random_range(0..30_usize);
        let lagging = self.history.iter().rev().take(10).nth(lag).map(|(epoch, record)| (*epoch, record));
        let ((epoch, record), machine) = (lagging.unwrap_or((self.epoch, &self.record)), &mut self.machines[node]);
        // To this model's leader, a node that reports a lost disk is down. `failover_tests.rs` has the real leader.
        if machine.can_save() {
            machine.last_heartbeat = self.now;
        }
        if epoch < machine.files.epoch {
            return;
        }
        if machine.can_save() {
            machine.files.epoch = epoch;
        }
        if record.is_verified(epoch) {
            machine.learn(NODES[node], record);
        } else {
            self.send(node, None);
        }
    }

    fn send(&mut self, node: usize, request: Option<Request>) {
        if self.faults.has_link(node, MASTERS) && self.messages.len() < MESSAGES_MAX {
            self.messages.push((node, self.machines[node].message(request)));
        }
    }

    fn step_masters(&mut self) {
        if self.faults.lacks_quorum {
            return;
        }
        let position = self.random.random_range(0..=self.messages.len());
        let next = match (position < self.messages.len()).then(|| self.messages.swap_remove(position)) {
            Some((_, message)) if message.epoch != self.epoch => None,
            Some((node, message)) => {
                let (stored, holder) = (Replication::new("", self.record.clone()), &self.record.primary.node);
                let next = Replication::after(Some(&stored), holder, NODES[node], &message, 0).map(|it| it.record);
                self.takeovers += usize::from(next.is_some() && message.request == Some(Request::TakeOver));
                next
            }
            None => {
                let downtime = |name: &str| {
                    let silence = self.now - self.machines[NODES.iter().position(|it| *it == name)?].last_heartbeat;
                    silence.checked_sub(GRACE_TICKS).map(|ticks| TICK * ticks)
                };
                let spare =
                    NODES.into_iter().find(|node| self.record.replica(node).is_none() && downtime(node).is_none());
                let (record, wants_one_copy) = (&self.record, self.faults.wants_one_copy);
                let revived = (record.phase == Phase::Retired && !wants_one_copy)
                    .then(|| record.revived(&record.primary.node, spare.unwrap_or(&record.secondary.node)));
                let converted = revived.or_else(|| record.with_retirement(self.epoch, wants_one_copy));
                let ends_pairing = downtime(&record.secondary.node) >= Some(REBUILD_AFTER) && spare.is_some();
                let next = converted.or_else(|| record.supervise(self.epoch, downtime, spare));
                self.machines.iter_mut().for_each(|machine| machine.ends_pairing = ends_pairing);
                next
            }
        };
        if let Some(next) = next {
            self.commit(next);
        }
    }

    fn acknowledge(&mut self) -> Result<(), String> {
        for (node, name) in NODES.iter().enumerate() {
            let machine = &mut self.machines[node];
            let Some(write) = machine.device.completed.take().filter(|_| machine.has_pod) else { continue };
            self.acknowledged[write % BLOCKS] = write.max(self.acknowledged[write % BLOCKS]);
            self.writes += 1;
            if node != self.writer {
                return Err(format!(
                    "two writers: {name} acknowledges a write after a pod has started on {}",
                    NODES[self.writer]
                ));
            }
        }
        Ok(())
    }

    fn compare_replicas(&self) -> Result<(), String> {
        let [primary, secondary] = self.replicas().map(|node| &self.machines[node].device);
        let is_up_to_date = secondary.status().is_some_and(|status| status.disk == DiskState::UpToDate);
        if is_up_to_date && !primary.is_writing() && primary.disk.blocks != secondary.disk.blocks && self.is_redundant()
        {
            return Err("replicas differ, although they are in sync".to_owned());
        }
        Ok(())
    }
}
