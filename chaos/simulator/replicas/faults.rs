//! The faults of a seed. Each seed has its own rate and kinds, so that rare faults coincide.
//!
//! A rollback of a disk is not always noticed, so it is injected only where it is: see [`World::roll_back`].
//!
//! Machines lose power, shut down and pause, agents die, and links are cut. Disks fail, are deleted and are rolled
//! back. Masters lag, lose their quorum and are restored.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use replica_model::Phase;

use super::Bug;
use super::machine::{DiskHealth, Machine, Path, Power};
use super::world::{MASTERS, NODES, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    PowerCut,
    SitePowerCut,
    Shutdown,
    Pause,
    AgentDies,
    LinkIsCut,
    NodeIsCutOff,
    ConnectionIsReset,
    DiskFails,
    FilesAreDeleted,
    DiskIsRolledBack,
    QuorumIsLost,
    LeaderClockJumps,
    MastersAreRestored,
    LossIsAccepted,
    VolumeIsConverted,
    DiskDies,
    DiskHangs,
    DiskIsFull,
    BlockIsBad,
    LargePacketsAreDropped,
    BootsWithoutDrbd,
}

use Fault::*;

const ALL: [Fault; 22] = [
    PowerCut,
    SitePowerCut,
    Shutdown,
    Pause,
    AgentDies,
    LinkIsCut,
    NodeIsCutOff,
    ConnectionIsReset,
    DiskFails,
    FilesAreDeleted,
    DiskIsRolledBack,
    QuorumIsLost,
    LeaderClockJumps,
    MastersAreRestored,
    LossIsAccepted,
    VolumeIsConverted,
    DiskDies,
    DiskHangs,
    DiskIsFull,
    BlockIsBad,
    LargePacketsAreDropped,
    BootsWithoutDrbd,
];

#[derive(Default)]
pub struct Faults {
    pub lacks_quorum: bool,
    pub wants_one_copy: bool,
    kinds: Vec<Fault>,
    /// The mean ticks between two faults.
    interval: u32,
    is_cut: [[bool; MASTERS + 1]; MASTERS + 1],
    /// The nodes that get no large packets.
    has_wrong_mtu: [bool; NODES.len()],
    /// A secondary whose primary was rolled back, until it has taken over. It neither crashes nor loses its disk.
    sole_copy: Option<usize>,
    /// Whether a disk was damaged since the volume last had two intact replicas.
    has_damage: bool,
}

impl Faults {
    pub fn new(random: &mut SmallRng) -> Self {
        let mut kinds: Vec<Fault> = ALL.into_iter().filter(|_| random.random()).collect();
        // With a rollback, a restore can erase every trace of the newest record, and a conversion drops the intact copy.
        let omitted: &[Fault] =
            if random.random() { &[DiskIsRolledBack] } else { &[MastersAreRestored, VolumeIsConverted] };
        kinds.retain(|kind| !omitted.contains(kind));
        Self { kinds, interval: random.random_range(5..80), ..Self::default() }
    }

    pub fn has_link(&self, one: usize, other: usize) -> bool {
        !self.is_cut[one][other] && !self.is_cut[other][one]
    }

    pub fn path(&self, one: usize, other: usize) -> Path {
        if !self.has_link(one, other) {
            Path::Nothing
        } else if self.has_wrong_mtu[other] {
            Path::SmallPackets
        } else {
            Path::Everything
        }
    }
}

impl World {
    pub fn disturb(&mut self) {
        let (node, [primary, _]) = (self.random.random_range(0..NODES.len()), self.replicas());
        self.faults.sole_copy.take_if(|node| *node == primary);
        self.faults.has_damage &= !self.is_redundant();
        if self.random.random_ratio(3, self.faults.interval) {
            self.repair(node);
        } else if self.random.random_ratio(1, 50) {
            let machine = &mut self.machines[node];
            machine.snapshot = Some((machine.files.clone(), machine.device.disk.clone()));
        } else if self.random.random_ratio(1, self.faults.interval)
            && let Some(&fault) = self.faults.kinds.choose(&mut self.random)
            && self.inject(fault, node).is_some()
        {
            self.faults.has_damage |=
                matches!(fault, DiskFails | DiskDies | BlockIsBad | FilesAreDeleted | DiskIsRolledBack);
            self.trace(format_args!("FAULT {fault:?} {}", NODES[node]));
        }
    }

    pub fn heal(&mut self) {
        self.trace(format_args!("HEALED"));
        self.faults.wants_one_copy = false;
        (0..NODES.len()).for_each(|node| self.repair(node));
    }

    /// Chooses a remaining copy, as an administrator would; `None` unless a disk was damaged without an intact peer.
    pub fn accept_loss(&mut self) -> Option<()> {
        let ([primary, secondary], record) = (self.replicas().map(|node| &self.machines[node]), &self.record);
        let is_primary_lost =
            !primary.files.has_data && !primary.device.is_attached || primary.files.pairing < record.last_synced;
        let have_both_crashed =
            record.phase.pairing().is_some() && record.primary.has_crashed && record.secondary.has_crashed;
        let is_damaged = !secondary.files.has_data || secondary.device.status().is_some_and(|it| it.has_new_generation);
        let is_stuck = is_primary_lost && !record.expects_takeover() || have_both_crashed && is_damaged;
        let node = self.replicas()[usize::from(is_primary_lost && secondary.files.has_data)];
        (is_stuck && self.faults.has_damage).then_some(())?;
        // Without any copy, the administrator supplies one.
        self.machines[node].files.has_data = true;
        self.adopt(node)
    }

    /// Gives up the writes that this node lacks, and no others.
    fn adopt(&mut self, node: usize) -> Option<()> {
        self.commit(self.record.with_accepted_loss(self.epoch, NODES[node])?);
        let [_, other] = self.replicas();
        self.replaced[node] = None;
        self.replaced[other] = Some(self.record.version);
        let kept = self.machines[node].device.disk.durable;
        self.acknowledged = std::array::from_fn(|block| self.acknowledged[block].min(kept[block]));
        self.accepted_losses += 1;
        Some(())
    }

    fn repair(&mut self, node: usize) {
        (self.faults.is_cut[node], self.faults.lacks_quorum) = Default::default();
        self.faults.has_wrong_mtu[node] = false;
        let machine = &mut self.machines[node];
        machine.power = Power::On;
        machine.disk_health = DiskHealth::Good;
        machine.lacks_drbd = false;
    }

    /// Returns `None` if the fault is left out.
    fn inject(&mut self, fault: Fault, node: usize) -> Option<()> {
        let (may_crash, machine) = (self.faults.sole_copy != Some(node), &mut self.machines[node]);
        match fault {
            PowerCut if may_crash => machine.lose_power(),
            SitePowerCut if self.faults.sole_copy.is_none() => self.machines.iter_mut().for_each(Machine::lose_power),
            Shutdown if machine.is_running() => machine.power = Power::Stopping,
            Pause if machine.is_running() => machine.power = Power::Paused,
            AgentDies => {
                machine.kill_agent();
                machine.agent_returns = self.now + self.random.random_range(0..60);
            }
            LinkIsCut => self.faults.is_cut[node][self.random.random_range(0..=MASTERS)] = true,
            NodeIsCutOff => self.faults.is_cut[node] = [true; MASTERS + 1],
            ConnectionIsReset if machine.is_running() => machine.device.lose_connection(),
            DiskFails if may_crash && machine.device.has_disk() => machine.device.fail_disk(),
            DiskDies if may_crash => machine.disk_health = DiskHealth::Dead,
            DiskHangs => machine.disk_health = DiskHealth::Hung,
            DiskIsFull if may_crash => machine.disk_health = DiskHealth::Full,
            BlockIsBad if may_crash => machine.disk_health = DiskHealth::BadBlock,
            LargePacketsAreDropped => self.faults.has_wrong_mtu[node] = true,
            BootsWithoutDrbd if machine.power == Power::Off => {
                machine.power = Power::On;
                machine.lacks_drbd = true;
            }
            // An attached device keeps its deleted files open.
            FilesAreDeleted if self.random.random_ratio(1, 3) => machine.files.has_data = false,
            DiskIsRolledBack => self.roll_back(node)?,
            VolumeIsConverted => self.faults.wants_one_copy ^= true,
            QuorumIsLost => self.faults.lacks_quorum = true,
            LeaderClockJumps => machine.last_heartbeat = 0,
            MastersAreRestored => {
                let age = self.random.random_range(0..8_usize).pow(2);
                let (_, mut record) = self.history.iter().rev().nth(age)?.clone();
                if self.bug == Some(Bug::RestoredRecordIsTrusted) {
                    record.version.epoch = self.epoch + 1;
                }
                self.commit(record);
                self.epoch += 1;
                self.replaced = [None; NODES.len()];
            }
            LossIsAccepted
                if machine.files.has_data
                    && self.record.phase != Phase::Retired
                    && self.record.is_verified(self.epoch) =>
            {
                let is_off = |other: &usize| *other == node || self.machines[*other].power == Power::Off;
                self.replicas().iter().all(is_off).then(|| self.adopt(node))??;
            }
            _ => return None,
        }
        Some(())
    }

    /// Restores a snapshot of a node's disk, if the other replica is intact or the snapshot's age is noticed.
    fn roll_back(&mut self, node: usize) -> Option<()> {
        let ((files, disk), [primary, secondary]) = (self.machines[node].snapshot.clone()?, self.replicas());
        let (record, kept) = (&self.record, &self.machines[primary]);
        if node != primary {
            let is_intact = kept.device.has_disk() && kept.has_pod && !record.is_failing_over;
            is_intact.then_some(())?;
        } else if self.is_redundant() {
            self.faults.sole_copy = Some(secondary);
        } else if record.phase != Phase::Single || files.pairing >= record.last_synced {
            return None;
        }
        let machine = &mut self.machines[node];
        (machine.files, machine.device.disk) = (files, disk);
        machine.lose_power();
        self.replaced[node] = None;
        Some(())
    }
}
