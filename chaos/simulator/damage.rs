//! Damaged disks, and what Barque promises about them.
//!
//! A master is damaged at the newest level and while the undamaged others are a quorum, also during its own repair or
//! rollback, or that of another. It must find its damage unless that is overwritten first, and be repaired without an
//! operator. No other master may take itself for damaged. After the repair the promises of `rollback` hold.
//!
//! Any number of running masters may lose their files. They must write them again, and forget nothing.

use bytes::Bytes;
use consensus::{Clearance, Salvage, Status, inspect};
use database::engine::{APPLIED_KEY, Family, GENERATION_KEY};
use database::{Storage, Table};
use objects::Key;
use rand::RngExt;
use state::{Command, Origin, RequestId, State, Transaction};

use crate::disk::{self, Image};
use crate::invariants::state::scratch_disk;
use crate::machine::{CLUSTER, Machine};
use crate::outcome::{Checked, Ending, Path, ensure, violation};
use crate::plan::{Action, Moment};
use crate::shared::now;
use crate::world::World;
use crate::{clients, trace};

/// Interval in which masters store what they need for a repair, unless the members have changed.
const STORE_EVERY: u64 = 3_000;
/// For how long a master that is gone for good still disputes the state of the others.
const DISPUTE_EXPIRY: u64 = 65_000;

/// A master that was damaged, until it is refilled.
#[derive(Default)]
pub struct Damaged {
    /// The action that has made its state differ, until its data is replaced.
    diverged_by: Option<Action>,
    /// The master's data was replaced, and has not been damaged again.
    is_replaced: bool,
    /// A leader has seen a state that differs from its own, and no majority.
    was_disputed: bool,
}

impl World {
    pub fn is_damaged(&self, master: u64) -> bool {
        self.damaged.contains_key(&master)
    }

    /// Whether a master may start with a state that differs from that of the others.
    pub fn may_differ(&self, master: u64) -> bool {
        self.damaged.get(&master).is_some_and(|damaged| damaged.diverged_by.is_some())
    }

    /// Whether a master may serve an object that nobody has created.
    pub fn has_extra_object(&self, master: u64) -> bool {
        self.damaged.get(&master).is_some_and(|damaged| damaged.diverged_by == Some(Action::GainObject))
    }

    /// Whether the master runs, and has stored all that it needs to ask for a repair.
    fn can_ask_for_repair(&mut self, number: usize) -> bool {
        self.store_last_known();
        let machine = &self.machines[number];
        let address = machine.member().peer;
        let knows_address = |other: &Machine| {
            let members = other.status().map(|status| status.members).unwrap_or_default();
            members.iter().any(|member| member.id == machine.id && member.peer == address)
        };
        machine.status().is_some_and(|own| own.agreed_at.is_some() || self.rollbacks.contains_key(&machine.id))
            && machine.last_known.allows_repair(CLUSTER)
            && (!machine.has_ever_moved || self.masters().all(knows_address))
    }

    fn can_be_repaired(&mut self, number: usize) -> bool {
        let mut others = self.usable();
        others.remove(&self.machines[number].id);
        self.is_quorum(&others) && self.can_ask_for_repair(number)
    }

    fn record_damage(&mut self, number: usize) -> &mut Damaged {
        trace::note(Some(number), format_args!("is damaged"));
        let damaged = self.damaged.entry(self.machines[number].id).or_default();
        damaged.is_replaced = false;
        damaged
    }

    fn random_table(&mut self) -> Table {
        Table::ALL[self.random.random_range(0..Table::ALL.len())]
    }

    /// Makes the reads of one column family fail. Returns whether it did. If that `hits_all` masters, they have only
    /// their memory to go on from.
    pub fn corrupt_disk(&mut self, number: usize, hits_all: bool) -> bool {
        let is_allowed = if hits_all { self.can_ask_for_repair(number) } else { self.can_be_repaired(number) };
        if is_allowed {
            let hits_log = !hits_all && self.random.random_bool(0.5);
            let family = if hits_log { Family::Log } else { Family::Rows(self.random_table()) };
            self.machines[number].disk().lock().alter(|image| image.corrupted = Some(family));
            self.record_damage(number);
        }
        is_allowed
    }

    /// Removes a row from the disk of a running master. Returns whether it did.
    pub fn lose_row(&mut self, number: usize) -> bool {
        if !self.can_be_repaired(number) {
            return false;
        }
        let table = self.random_table();
        let position = self.random.random::<u32>() as usize;
        let mut disk = self.machines[number].disk().lock();
        // Without a stored digest, the next start would not notice.
        if applied_without_digest(disk.synced()).is_none() {
            return false;
        }
        let Some(key) = row_key(disk.durable(), table, position) else { return false };
        disk.alter(|image| drop(image.keys.entry(Family::Rows(table)).or_default().remove(&key)));
        drop(disk);
        self.record_damage(number);
        true
    }

    /// Restarts a master with another state and no stored digest, so that only a comparison can tell. Returns whether it
    /// did. Two masters with the same difference could outvote the right state, so only one differs at a time.
    pub fn diverge(&mut self, number: usize, by: Action) -> Checked<bool> {
        let master = self.machines[number].id;
        let is_first = self.damaged.values().all(|other| other.diverged_by.is_none());
        if !is_first || !self.usable().contains(&master) || !self.can_be_repaired(number) {
            return Ok(false);
        }
        self.end_process(number, false)?;
        let mut disk = self.machines[number].disk().lock();
        let Some(bare) = applied_without_digest(disk.synced()) else { return Ok(false) };
        if by == Action::GainObject {
            let (key, value) = extra_object(disk.durable())?;
            disk.alter(|image| {
                image.keys.entry(Family::Rows(Table::Objects)).or_default().insert(key.clone(), value.clone());
            });
        } else {
            // The answer to the oldest request is lost without any effect on clients.
            let Some(key) = row_key(disk.durable(), Table::Requests, 0) else { return Ok(false) };
            disk.alter(|image| drop(image.keys.entry(Family::Rows(Table::Requests)).or_default().remove(&key)));
        }
        disk.alter(|image| {
            image.keys.entry(Family::Meta).or_default().insert(APPLIED_KEY.into(), bare.clone().into());
        });
        drop(disk);
        self.record_damage(number).diverged_by = Some(by);
        Ok(true)
    }

    /// A process is about to end without having written its lost files again. Its database will not open, if the others
    /// can repair that. Otherwise the files were only renamed, and an operator puts them back.
    pub fn close_lost_files(&mut self, number: usize) {
        let has_lost_files = std::mem::take(&mut self.machines[number].disk().lock().has_lost_files);
        if has_lost_files && self.can_be_repaired(number) {
            self.machines[number].disk().lock().alter(|image| image.corrupted = Some(Family::Rows(Table::Objects)));
            self.record_damage(number);
        }
    }

    /// Replaces the data of a master whose process has ended by the content of its memory.
    pub fn rewrite(&mut self, number: usize, salvage: &Salvage, has_written_all: bool) -> Checked {
        let master = self.machines[number].id;
        self.machines[number].disk().lock().synced();
        self.observe_disk(number)?;
        let image = new_image(|storage| salvage.write(storage))?;
        self.machines[number].disk().lock().restore(&image);
        self.reached.insert(Path::Rewrite);
        if let Some(damaged) = self.damaged.get_mut(&master) {
            damaged.is_replaced = damaged.diverged_by.is_none();
        }
        let before = (self.logs.disk(master).vote, self.logs.disk(master).last());
        let checked = self.logs.record_rewrite(master, &image, has_written_all);
        self.check_rolled_back_write(master, before)?;
        checked
    }

    /// Replaces the data of a master that has got its clearance, and whose process has ended.
    pub fn repair(&mut self, number: usize, clearance: &Clearance) -> Checked {
        let master = self.machines[number].id;
        let applied = self.logs.disk(master).applied;
        let mut others = self.usable();
        if !self.is_quorum(&others) {
            // Masters that have not found their own damage yet still have the entries in memory.
            others = self.masters().map(|other| other.id).filter(|other| *other != master).collect();
        }
        let is_kept = others.into_iter().any(|other| self.logs.disk(other).last() >= applied);
        ensure!(is_kept, "repair-loses-entries", "no other master has {applied:?}, which m{master} gives up");
        let image = new_image(|storage| clearance.prepare(storage))?;
        trace::note(Some(number), format_args!("sets its damaged data aside"));
        self.damaged.insert(master, Damaged { is_replaced: true, ..Damaged::default() });
        self.reached.insert(Path::Repair);
        self.put_back(number, &image, true)
    }

    /// Notes the ends of repairs.
    pub fn watch_damage(&mut self) {
        self.store_last_known();
        for (master, mut damaged) in std::mem::take(&mut self.damaged) {
            damaged.was_disputed |= self.machines[self.leader()].status().is_some_and(is_disputed);
            // It may never return to its term: that of an election of which no other master has heard.
            let is_refilled = damaged.is_replaced && self.has_regained_entries(master);
            if !is_refilled && !self.machines[master as usize - 1].is_retired {
                self.damaged.insert(master, damaged);
                continue;
            }
            if damaged.diverged_by.is_some() {
                self.disputed_until = now() + DISPUTE_EXPIRY;
            }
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
        let was_disputed = self.damaged.values().any(|it| it.was_disputed && !it.is_replaced);
        let purged = self.logs.disk(leader as u64 + 1).purged;
        let are_two = self.masters().filter(|machine| !self.is_removed(machine.id)).count() == 2;
        if was_disputed && are_two && self.machines[leader].status().is_some_and(is_disputed) {
            return Err(Ending::Excused("two states differ, and there is no third master".into()));
        }
        let needs_snapshot = |master| {
            let last = self.logs.disk(master).last();
            last < purged || (last == purged && self.withholds_repeated_snapshot(master))
        };
        if was_disputed && masters.into_iter().any(needs_snapshot) {
            return Err(Ending::Excused("two states differ, and the third master needs a snapshot".into()));
        }
        Ok(())
    }

    /// Whether a disputed leader waits to send a snapshot to a master that has installed it, but ended before it answered.
    fn withholds_repeated_snapshot(&mut self, master: u64) -> bool {
        let Some(leader) = self.machines[self.leader()].status() else { return false };
        let Some(purged) = self.logs.disk(leader.id).purged else { return false };
        let Some(member) = leader.members.iter().find(|member| member.id == master) else { return false };
        let is_unacknowledged = member.matched.is_some_and(|matched| matched < purged.index);
        is_unacknowledged && is_disputed(leader)
    }

    /// The masters that lack files, or whose damage is neither repaired nor overwritten.
    pub fn unrepaired(&self) -> Vec<u64> {
        let is_unrepaired = |machine: &&Machine| {
            let has_lost_files = machine.disk().lock().has_lost_files;
            let damaged = self.damaged.get(&machine.id);
            has_lost_files || damaged.is_some_and(|damaged| damaged.is_replaced || !self.is_overwritten(machine))
        };
        self.masters().filter(is_unrepaired).map(|machine| machine.id).collect()
    }

    /// Judged by what the master can read: rows are written without a sync, and an idle cluster makes none.
    fn is_overwritten(&self, machine: &Machine) -> bool {
        let reports_none = machine.status().is_some_and(|own| own.members.iter().all(|it| it.damage.is_none()));
        let disk = machine.disk().lock();
        reports_none
            && disk.durable().corrupted.is_none()
            && self.reference.check_stored(machine.id, disk.visible()).is_ok()
    }

    fn store_last_known(&mut self) {
        for machine in &mut self.machines {
            let Some(Some(current)) = machine.with_master(|master| master.consensus.last_known()) else { continue };
            if current.is_older_than(&machine.last_known) {
                continue;
            }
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

/// The key of a row, unless it is the only one of its table.
fn row_key(image: &Image, table: Table, position: usize) -> Option<Bytes> {
    let keys = image.keys.get(&Family::Rows(table)).filter(|keys| keys.len() > 1)?;
    keys.keys().nth(position % keys.len()).cloned()
}

/// The key on this disk and the value of the row of a ConfigMap that no client has created.
fn extra_object(image: &Image) -> Checked<(Bytes, Bytes)> {
    let key = Key::new("configmaps", clients::NAMESPACE, "extra");
    let transaction = Transaction {
        id: RequestId(0),
        origin: Origin::Client("simulator".into()),
        at_ms: 0,
        preconditions: Vec::new(),
        changes: vec![clients::put(key, "ConfigMap", 0, ("data", serde_json::json!({})))],
    };
    let mut state = State::default();
    state.apply(1, &Command::Transact(vec![transaction])).map_err(|error| violation("simulator", error))?;
    let row = state.rows().flatten().find(|row| row.table == state::Table::Objects);
    let row = row.ok_or_else(|| violation("simulator", "the extra object was refused"))?;
    let stored = image.keys.get(&Family::Meta).and_then(|keys| keys.get(GENERATION_KEY));
    let generation = stored.map_or(vec![0; 4], |bytes| bytes.to_vec());
    Ok(([generation, row.key].concat().into(), row.value.into()))
}

/// The content of an empty disk after `write`.
fn new_image(write: impl FnOnce(&Storage) -> Result<(), consensus::Error>) -> Checked<Image> {
    let empty = scratch_disk(&Image::default());
    let written = disk::open(&empty).map_err(Into::into).and_then(|storage| write(&storage));
    written.map_err(|error| violation("simulator", error))?;
    let image = empty.lock().visible().clone();
    Ok(image)
}
