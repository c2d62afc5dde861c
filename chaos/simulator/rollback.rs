//! Disks that go back in time, and what Barque promises about them.
//!
//! Raft assumes that no master forgets. Barque tolerates it if another master tells the one that went back before it
//! votes or follows an earlier leader; then it votes again only when it has caught up, or when all voters answer. If
//! nobody tells it in time, the run is excused.

use consensus::inspect::{LogId, Vote};

use crate::disk::Image;
use crate::outcome::{Checked, Ending, Path, ensure};
use crate::shared::now;
use crate::trace;
use crate::world::World;

/// Interval between copies of all disks.
const COPY_EVERY: u64 = 200;
/// Most copies that are kept.
const COPIES_MAX: usize = 20;
/// After this time without a process, a voter has no recent report anywhere.
const ABSENT_AFTER: u64 = 2_600;

/// A master that has not yet regained what it lost.
pub struct Rollback {
    vote: Vote,
    last: Option<LogId>,
    /// The highest index that it had and that was known to be committed.
    committed: u64,
    /// Its present process has reported that it was rolled back.
    was_detected: bool,
    /// Its last status has said so.
    is_reported: bool,
    /// It is the result of a repair, so the master must know of it from its start.
    is_repair: bool,
}

impl World {
    pub fn copy_disks(&mut self) {
        if let Some(copies) =
            self.copies.as_mut().filter(|_| now().is_multiple_of(COPY_EVERY) && self.clients.is_some())
        {
            let images = self.machines.iter().map(|machine| machine.disk().lock().durable().without_cache());
            copies.push_back((now(), images.collect()));
            copies.drain(..copies.len().saturating_sub(COPIES_MAX));
        }
    }

    /// Cuts the power of a machine and puts its disk back by about `age`, if the others are a quorum. Returns whether it
    /// did.
    pub fn roll_back(&mut self, number: usize, age: u64) -> Checked<bool> {
        let (master, mut others) = (self.machines[number].id, self.usable());
        others.remove(&master);
        let mut copies = self.copies.iter().flatten().filter(|(_, images)| images.len() > number);
        let copy = copies.find(|(at, _)| at + age >= now()).map(|(_, images)| images[number].clone());
        let Some(image) = copy else { return Ok(false) };
        let is_damaged = self.is_damaged(master) || self.machines[number].disk().lock().has_lost_files;
        if is_damaged || self.rollbacks.values().any(|other| !other.is_repair) || !self.is_quorum(&others) {
            return Ok(false);
        }
        self.end_process(number, true)?;
        self.put_back(number, &image, false)?;
        Ok(true)
    }

    /// Restores a disk, and follows its master until it has regained what it lost.
    pub fn put_back(&mut self, number: usize, image: &Image, is_repair: bool) -> Checked {
        let master = self.machines[number].id;
        let applied = self.logs.applied.len() as u64 - 1;
        let disk = self.logs.disk(master);
        let committed = disk.last().map_or(0, |last| last.index.min(applied));
        let mut rollback = Rollback {
            vote: disk.vote,
            last: disk.last(),
            committed,
            was_detected: false,
            is_reported: false,
            is_repair,
        };
        if let Some(earlier) = self.rollbacks.get(&master) {
            rollback.vote = std::cmp::max_by_key(rollback.vote, earlier.vote, |vote| vote.term);
            rollback.last = rollback.last.max(earlier.last);
            rollback.committed = rollback.committed.max(earlier.committed);
        }
        self.rollbacks.insert(master, rollback);
        self.restore_disk(number, image)
    }

    /// Replaces the content of a disk whose process has ended. No violation that follows from it is excused.
    pub fn restore_disk(&mut self, number: usize, image: &Image) -> Checked {
        self.machines[number].disk().lock().restore(image);
        self.logs.restore(self.machines[number].id, image)?;
        // Later copies are of a history that has not happened.
        self.copies.iter_mut().for_each(|copies| copies.clear());
        Ok(())
    }

    /// Notes that masters have detected their rollback, or have regained what they lost.
    pub fn watch_rollback(&mut self) {
        self.rollbacks.retain(|master, rollback| {
            let machine = &self.machines[*master as usize - 1];
            let disk = self.logs.disk(*master);
            let reports = machine.status().map(|status| status.rolled_back);
            rollback.was_detected &= reports.is_some();
            rollback.is_reported = reports == Some(true);
            if rollback.is_reported {
                rollback.was_detected = true;
                self.reached.insert(Path::RolledBack);
            }
            let has_regained = disk.last() >= rollback.last && disk.vote.term >= rollback.vote.term;
            let is_over = machine.is_retired || reports == Some(false) && has_regained;
            if is_over {
                trace::note(Some(machine.number), format_args!("is no longer behind its rollback"));
            }
            !is_over
        });
    }

    /// Whether a master neither lacks entries that it has lost, nor reports a rollback.
    pub fn has_regained_entries(&mut self, master: u64) -> bool {
        self.rollbacks.get(&master).is_none_or(|rollback| {
            let status = self.machines[master as usize - 1].status();
            status.is_some_and(|own| !own.rolled_back) && self.logs.disk(master).last() >= rollback.last
        })
    }

    /// Checks a durable write of a master, which had this vote and last entry before it.
    pub fn check_rolled_back_write(&mut self, master: u64, (vote, last): (Vote, Option<LogId>)) -> Checked {
        let Some(rollback) = self.rollbacks.get(&master) else { return Ok(()) };
        let (lost_term, lost_last) = (rollback.vote.term, rollback.last);
        let disk = self.logs.disk(master);
        let has_voted = disk.vote != vote && !disk.vote.won && disk.vote.master != 0;
        let follows_earlier_leader = disk.last() != last && disk.vote.term < lost_term;
        let has_regained = last >= lost_last && vote.term > lost_term;
        if has_regained || !has_voted && !follows_earlier_leader {
            return Ok(());
        }
        // A write can still reach the disk in a power cut, when its process has ended.
        if !self.machines[master as usize - 1].status().map_or(rollback.is_reported, |status| status.rolled_back) {
            if !rollback.was_detected && !rollback.is_repair {
                return Err(Ending::Excused(format!("the rollback of m{master} was not detected")));
            }
            // It may have caught up with a leader that lacks the uncommitted entries that it once had.
            let (stored, committed) = (last.map_or(0, |last| last.index), rollback.committed);
            ensure!(
                !has_voted || stored >= committed,
                "vote-after-rollback",
                "m{master} votes with {stored} of {committed} committed entries"
            );
            return Ok(());
        }
        let voters = self.logs.possible_voters(self.masters().map(|machine| machine.id));
        let is_absent = |id: &u64| {
            let machine = &self.machines[*id as usize - 1];
            let always_votes = voters.iter().all(|sets| sets.iter().any(|set| set.contains(id)));
            always_votes && machine.process.is_none() && machine.ended_at + ABSENT_AFTER < now()
        };
        let absent = (1..=self.machines.len() as u64).find(is_absent).filter(|_| has_voted);
        ensure!(
            absent.is_none(),
            "vote-after-rollback",
            "m{master} votes before it has caught up, with {absent:?} absent"
        );
        Ok(())
    }
}
