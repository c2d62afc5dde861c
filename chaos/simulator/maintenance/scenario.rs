//! What a seed runs, and the clock and the dice that all parts of a run share.

use std::fmt;
use std::ops::Range;

use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::Bug;

/// A time in seconds since the start of a run, or a duration.
pub type Seconds = u64;

/// The time between two passes of the leader, and of everything else.
pub const TICK: Seconds = 2;

/// The operation of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    Reboot,
    /// An upgrade with packages, whose release may have a defect.
    Upgrade(Option<Defect>),
    /// An upgrade to a release that is installed already.
    Restart,
}

/// The defect of the new release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    Exits,
    /// The release's processes exit after some minutes, usually when their guards have ended.
    ExitsLate,
    Hangs,
    /// The release's masters stop serving some minutes after their start, when their guards have ended.
    DeadlocksLate,
    ExitsAsLeader,
    /// Only agents on machines without a master exit.
    ExitsOnNodes,
    Diverges,
    /// Masters compute another state only once two of them run it.
    DivergesOnTwo,
}

const DEFECTS: [Defect; 8] = [
    Defect::Exits,
    Defect::ExitsLate,
    Defect::Hangs,
    Defect::DeadlocksLate,
    Defect::ExitsAsLeader,
    Defect::ExitsOnNodes,
    Defect::Diverges,
    Defect::DivergesOnTwo,
];

/// The choices of a seed.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub goal: Goal,
    pub masters: usize,
    /// The machines without a master.
    pub nodes: usize,
    /// When the faults end. Zero in a run that has none besides the release's defect.
    pub faults_until: Seconds,
    /// The mean number of ticks between two faults.
    pub ticks_per_fault: u32,
    /// The mean number of ticks between two commands of the administrator that nothing has called for.
    pub ticks_per_whim: u32,
}

impl Scenario {
    pub fn defect(&self) -> Option<Defect> {
        match self.goal {
            Goal::Upgrade(defect) => defect,
            Goal::Reboot | Goal::Restart => None,
        }
    }

    /// The second of two masters gets no vote.
    pub fn voters(&self) -> usize {
        if self.masters == 2 { 1 } else { self.masters }
    }

    /// Whether nothing fails but what the operation has to notice.
    pub fn is_calm(&self) -> bool {
        self.faults_until == 0 && !matches!(self.defect(), Some(Defect::ExitsLate | Defect::DeadlocksLate))
    }

    /// Whether the release has a defect that shows during a trial in this cluster.
    pub fn has_visible_defect(&self) -> bool {
        match self.defect() {
            None | Some(Defect::ExitsLate | Defect::DeadlocksLate) => false,
            Some(Defect::Exits | Defect::Hangs | Defect::ExitsAsLeader) => true,
            Some(Defect::ExitsOnNodes) => self.nodes > 0,
            Some(Defect::Diverges) => self.masters > 1,
            Some(Defect::DivergesOnTwo) => self.masters > 2,
        }
    }
}

/// The surroundings of every part of a run.
pub struct Context {
    pub now: Seconds,
    pub scenario: Scenario,
    pub bug: Option<Bug>,
    random: SmallRng,
    is_traced: bool,
}

impl Context {
    pub fn new(seed: u64, bug: Option<Bug>, is_traced: bool) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let goal = match random.random_range(0..10) {
            0..4 => Goal::Reboot,
            4 => Goal::Restart,
            5..7 => Goal::Upgrade(None),
            _ => Goal::Upgrade(Some(DEFECTS[random.random_range(0..DEFECTS.len())])),
        };
        let masters = [1, 2, 3, 3, 3, 3, 4, 5][random.random_range(0..8)];
        // Several nodes take their turns together only in a cluster of twenty.
        let nodes = if random.random_ratio(1, 50) { 22 } else { random.random_range(0..4) };
        let faults_until = if random.random_ratio(1, 4) { 0 } else { random.random_range(100..900) };
        let ticks_per_fault = [6, 15, 40, 80][random.random_range(0..4)];
        let ticks_per_whim = [50, 300, 5_000][random.random_range(0..3)];
        let scenario = Scenario { goal, masters, nodes, faults_until, ticks_per_fault, ticks_per_whim };
        Self { now: 0, scenario, bug, random, is_traced }
    }

    pub fn has_faults(&self) -> bool {
        self.now < self.scenario.faults_until
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.random.random_range(0..length)
    }

    /// A random time in the future.
    pub fn after(&mut self, delay: Range<Seconds>) -> Seconds {
        self.now + self.random.random_range(delay)
    }

    pub fn timestamp(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + std::time::Duration::from_secs(self.now)
    }

    pub fn is_traced(&self) -> bool {
        self.is_traced
    }

    pub fn trace(&self, line: fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:5} {line}", self.now);
        }
    }
}
