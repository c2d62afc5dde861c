//! Damaged disks, and what Barque promises about them.
//!
//! One master at a time is damaged, at the newest level and while the others are a quorum. It must find its damage unless that is
//! overwritten first, and be repaired without an operator. No other master may take itself for damaged. After the
//! repair the promises of `rollback` hold.

use consensus::{Clearance, Status, inspect};
use database::Table;
use database::engine::{APPLIED_KEY, Family};
use rand::Rng;

use crate::disk::{self, Image};
use crate::invariants::state::scratch_disk;
use crate::outcome::{Checked, Ending, Path, ensure, violation};
use crate::plan::{Action, Moment};
use crate::shared::now;
use crate::trace;
use crate::world::World;

/// Interval in which masters store what they need for a repair, unless the members have changed.
const STORE_EVERY: u64 = 3_000;
/// For how long a master that is gone for good still disputes the state of the others.
const DISPUTE_EXPIRY: u64 = 65_000;

/// A master that was damaged, until it is refilled.
pub struct Damaged {
    pub master: u64,
    by: Action,
    /// Its data was replaced.
    is_emptied: bool,
    /// A leader has seen a state that differs from its own, and no majority.
    was_disputed: bool,
}

impl World {
    pub fn is_damaged(&self, master: u64) -> bool {
        self.damaged.as_ref().is_some_and(|damaged| damaged.master == master)
    }

    /// Whether a master may start with a state that differs from that of the others.
    pub fn may_differ(&self, master: u64) -> bool {
        self.damaged.as_ref().is_some_and(|it| it.master == master && it.by == Action::Diverge && !it.is_emptied)
    }

    /// Damages the disk of a machine, if it can be repaired. Returns whether it did.
    pub fn damage(&mut self, number: usize, by: Action) -> Checked<bool> {
        let (machine, mut others) = (&self.machines[number], self.usable());
        let master = machine.id;
        others.remove(&master);
        let compares = machine.status().is_some_and(|status| status.agreed_at.is_some() && !status.rolled_back);
        let is_alone = self.damaged.is_none() && self.rollback.is_none() && self.is_quorum(&others);
        if !compares || !is_alone || machine.has_ever_moved {
            return Ok(false);
        }
        self.store_last_known();
        if by == Action::Diverge {
            self.end_process(number, false)?;
        }
        let table = Table::ALL[self.random.random_range(0..Table::ALL.len())];
        let (position, hits_log) = (self.random.random::<u32>() as usize, self.random.random_bool(0.5));
        let mut disk = self.machines[number].disk().lock();
        let Some(bare) = applied_without_digest(disk.synced()) else { return Ok(false) };
        let row = |image: &Image, table, position: usize| {
            let keys = image.keys.get(&Family::Rows(table)).filter(|keys| keys.len() > 1)?;
            keys.keys().nth(position % keys.len()).map(|key| (Family::Rows(table), key.clone()))
        };
        // The answer to the oldest request is lost without any effect on clients.
        let lost = if by == Action::Diverge {
            row(disk.durable(), Table::Requests, 0)
        } else {
            row(disk.durable(), table, position)
        };
        match (by, lost) {
            (Action::CorruptDisk, _) => {
                disk.alter(|image| image.corrupted = Some(if hits_log { Family::Log } else { Family::Rows(table) }));
            }
            (_, None) => return Ok(false),
            (_, Some((family, key))) => disk.alter(|image| {
                image.keys.entry(family).or_default().remove(&key);
                if by == Action::Diverge {
                    image.keys.entry(Family::Meta).or_default().insert(APPLIED_KEY.into(), bare.clone().into());
                }
            }),
        }
        drop(disk);
        self.damaged = Some(Damaged { master, by, is_emptied: false, was_disputed: false });
        Ok(true)
    }

    /// Replaces the data of a master that has got its clearance, and whose process has ended.
    pub fn repair(&mut self, number: usize, clearance: &Clearance) -> Checked {
        let master = self.machines[number].id;
        let (applied, others) = (self.logs.disk(master).applied, self.usable());
        let is_kept = others.into_iter().any(|other| self.logs.disk(other).last() >= applied);
        ensure!(is_kept, "repair-loses-entries", "no other master has {applied:?}, which m{master} gives up");
        let empty = scratch_disk(&Image::default());
        let prepared = disk::open(&empty).map_err(Into::into).and_then(|storage| clearance.prepare(&storage));
        prepared.map_err(|error| violation("simulator", error))?;
        let image = empty.lock().visible().clone();
        trace::note(Some(number), format_args!("sets its damaged data aside"));
        self.damaged.iter_mut().for_each(|damaged| damaged.is_emptied = true);
        self.put_back(number, &image, true)
    }

    /// Notes the end of a repair.
    pub fn watch_damage(&mut self) {
        self.store_last_known();
        let leader = self.leader();
        let has_regained_entries = self.has_regained_entries();
        let Some(damaged) = &mut self.damaged else { return };
        damaged.was_disputed |= self.machines[leader].status().is_some_and(is_disputed);
        // It may never return to its term: that of an election of which no other master has heard.
        let is_refilled = damaged.is_emptied && has_regained_entries;
        let is_retired = self.machines[damaged.master as usize - 1].is_retired;
        if is_refilled || is_retired {
            self.reached.extend((!is_retired).then_some(Path::Repair));
            if damaged.by == Action::Diverge && !damaged.is_emptied {
                self.disputed_until = now() + DISPUTE_EXPIRY;
            }
            self.damaged = None;
            self.copies.iter_mut().for_each(|copies| copies.clear());
        }
    }

    /// Ends a run in which a master whose state differs sends a snapshot, which it may do until a comparison warns it.
    pub fn check_contagion(&mut self, moment: Moment, receiver: u64) -> Checked {
        if moment != Moment::BeforeInstall {
            return Ok(());
        }
        let sender = self.logs.disk(receiver).vote.master;
        if self.may_differ(sender) {
            return Err(Ending::Excused("a leader whose state differs has sent a snapshot".into()));
        }
        Ok(())
    }

    /// Ends a run in which the leader's state is disputed, and no third master can decide without a snapshot.
    pub fn check_dispute(&mut self) -> Checked {
        let (leader, masters) = (self.leader(), self.usable());
        let was_disputed = self.damaged.as_ref().is_some_and(|it| it.was_disputed && !it.is_emptied);
        let purged = self.logs.disk(leader as u64 + 1).purged;
        let are_two = self.masters().filter(|machine| !self.is_removed(machine.id)).count() == 2;
        if was_disputed && are_two && self.machines[leader].status().is_some_and(is_disputed) {
            return Err(Ending::Excused("two states differ, and there is no third master".into()));
        }
        if was_disputed && masters.into_iter().any(|master| self.logs.disk(master).last() < purged) {
            return Err(Ending::Excused("two states differ, and the third master needs a snapshot".into()));
        }
        Ok(())
    }

    /// The master whose damage is neither repaired nor overwritten.
    pub fn unrepaired(&self) -> Option<u64> {
        let damaged = self.damaged.as_ref()?;
        let machine = &self.machines[damaged.master as usize - 1];
        let reports_none = machine.status().is_some_and(|own| own.members.iter().all(|it| it.damage.is_none()));
        let is_overwritten = damaged.by != Action::CorruptDisk
            && reports_none
            && self.reference.check_stored(machine.id, machine.disk().lock().durable()).is_ok();
        (damaged.is_emptied || !is_overwritten).then_some(damaged.master)
    }

    fn store_last_known(&mut self) {
        for machine in &mut self.machines {
            let Some(Some(current)) = machine.with_master(|master| master.consensus.last_known()) else { continue };
            if now().is_multiple_of(STORE_EVERY) || !current.has_same_masters(&machine.last_known) {
                machine.last_known = current;
            }
        }
    }
}

/// Whether a master has seen a state that differs from its own, and no majority.
fn is_disputed(own: Status) -> bool {
    own.agreed_at.is_none() && own.members.iter().any(|other| other.state_differs)
}

/// The record of the last applied entry without its digest; `None` unless it has one.
fn applied_without_digest(image: &Image) -> Option<Vec<u8>> {
    let record = image.keys.get(&Family::Meta)?.get(APPLIED_KEY)?;
    inspect::without_digest(record).ok().filter(|bare| bare != record)
}
