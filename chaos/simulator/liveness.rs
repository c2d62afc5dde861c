//! Liveness, checked after the steps of a plan. First a random quorum is healed, and all other faults become permanent:
//! healing everything at once would hide a leader that keeps others from working. Then everything is healed but the
//! limits on bandwidth, and all masters must converge.
//!
//! In the first stage, each healed master must serve a write and a read within ten seconds (`quorum-does-not-serve`).
//! In the second, all masters must converge within 20 seconds, and a damaged one must be repaired (`no-convergence`).
//! Slow links and larger clusters get allowances. After the loss of a master whose state differed, both deadlines begin
//! a minute later, when the dispute with it expires.
//!
//! Faults of the API address are not healed. In the end, a voter that can announce the address must lead, and no
//! election may follow (`api-address-down`). If there is none, each master that does not know of its fault may be tried
//! once (`handover-loop`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use database::engine::Family;
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use crate::clients::write_event;
use crate::machine::Machine;
use crate::outcome::{Checked, Ending, ensure};
use crate::plan::Action;
use crate::shared::{Shared, now};
use crate::trace;
use crate::world::World;

/// Time in which each master of a healed quorum must serve a write and a read.
const QUORUM_DEADLINE: u64 = 10_000;
/// For how long the clients go on meanwhile. They may write more than a slow link or a small limit lets through.
const LOAD_TIME: u64 = 3_000;
/// Time in which all masters must converge, beside what their links need to carry the data.
const CONVERGENCE_DEADLINE: u64 = 20_000;

/// The ending of a run whose plan has destroyed too many masters.
pub fn quorum_lost() -> Ending {
    Ending::Excused("too many masters are lost for a quorum".into())
}

/// Finds out which masters serve a write and then a read.
#[derive(Default)]
struct Probes {
    served: Shared<BTreeSet<u64>>,
    /// Each has a second owner while a probe is under way.
    attempts: BTreeMap<u64, Arc<()>>,
}

impl Probes {
    /// Whether the master has served; if not, it is probed again.
    fn has_served(&mut self, machine: &Machine) -> bool {
        let (id, served) = (machine.id, self.served.clone());
        let attempt = Arc::clone(self.attempts.entry(id).or_default());
        if served.lock().contains(&id) {
            return true;
        }
        if Arc::strong_count(&attempt) == 2 {
            machine.spawn(|master| async move {
                let deadline = || Instant::now() + Duration::from_secs(2);
                if write_event(&master, "reason", 1).await && master.store.fresh(deadline()).await.is_ok() {
                    served.lock().insert(id);
                }
                drop(attempt);
            });
        }
        false
    }

    /// Those of these masters that have not served yet.
    fn waiting(&mut self, world: &World, masters: &BTreeSet<u64>) -> Vec<u64> {
        let machines = world.masters().filter(|machine| masters.contains(&machine.id) && !world.is_removed(machine.id));
        machines.filter(|machine| !self.has_served(machine)).map(|machine| machine.id).collect()
    }
}

impl World {
    /// Heals a random quorum, which must then serve.
    pub fn check_quorum_serves(&mut self) -> Checked {
        let mut order: Vec<u64> = self.masters().map(|machine| machine.id).collect();
        order.shuffle(&mut self.random);
        match self.random.random_range(0..10) {
            // Without the leader, whose faults then stay.
            0..5 => order.sort_by_key(|id| *id == self.leader() as u64 + 1),
            // Without the masters that are down, so that no spare one takes over.
            5..9 => order.sort_by_key(|id| self.faults.of_machine(*id as usize - 1).is_down),
            _ => {}
        }
        let (mut quorum, mut probes, mut since) = (BTreeSet::new(), Probes::default(), now());
        self.restore_message_limits();
        self.run_until(u64::MAX, |world| {
            if world.heal_quorum(&mut quorum, &order)? {
                since = now();
            }
            let deadline = since.max(world.disputed_until) + QUORUM_DEADLINE;
            let waiting = probes.waiting(world, &quorum);
            world.clients.iter().for_each(|clients| clients.lock().are_stopped |= now() > since + LOAD_TIME);
            let is_led_from_outside = !quorum.contains(&(world.leader() as u64 + 1));
            let is_late = now() > deadline
                && (!is_led_from_outside || now() > deadline + 2 * world.time_to_copy_a_disk())
                && !waiting.is_empty();
            if is_late && is_led_from_outside && quorum.len() > 2 && world.does_any_quorum_serve(&mut probes)? {
                return Ok(true);
            }
            if is_late {
                world.check_dispute()?;
            }
            ensure!(!is_late, "quorum-does-not-serve", "of the healed masters {quorum:?}, {waiting:?} have not served");
            Ok(waiting.is_empty())
        })?;
        Ok(())
    }

    /// Plans shrink appends, snapshot chunks and socket buffers. That is a fault too: a distant follower then needs
    /// hundreds of round trips to catch up.
    fn restore_message_limits(&mut self) {
        self.settings.restore_message_limits();
        self.network.lock().restore_buffers();
        self.machines.iter_mut().for_each(Machine::restore_message_limits);
    }

    /// Heals masters in this order until they are a quorum, also after a membership change. Returns whether it healed
    /// any.
    fn heal_quorum(&mut self, quorum: &mut BTreeSet<u64>, order: &[u64]) -> Checked<bool> {
        let usable = self.usable();
        quorum.retain(|id| usable.contains(id));
        if self.is_quorum(quorum) {
            return Ok(false);
        }
        let voters = self.logs.possible_voters(usable.iter().copied());
        let votes =
            |id: &&u64| usable.contains(id) && voters.iter().flat_map(|sets| sets.iter()).any(|set| set.contains(id));
        for id in order.iter().filter(votes) {
            if !self.is_quorum(quorum) {
                quorum.insert(*id);
            }
        }
        if !self.is_quorum(quorum) {
            return Err(quorum_lost());
        }
        trace::note(None, format_args!("HEALED {quorum:?}; all other faults stay"));
        self.faults.healed.extend(quorum.iter().map(|id| *id as usize - 1));
        self.apply_faults();
        Ok(true)
    }

    /// With more than three voters, a leader outside the healed quorum may be connected to as many masters as any other
    /// one. Then it is enough that some quorum serves.
    fn does_any_quorum_serve(&mut self, probes: &mut Probes) -> Checked<bool> {
        self.run_until(QUORUM_DEADLINE / 2, |world| {
            probes.waiting(world, &world.usable());
            Ok(world.is_quorum(&probes.served.lock()))
        })
    }

    /// Heals everything but the limits on bandwidth and the API address. All masters must then serve, and reach the same entry.
    pub fn check_convergence(&mut self) -> Checked {
        trace::note(None, format_args!("HEALED everything but the bandwidth"));
        self.faults.active.retain(|fault| fault.action == Action::Throttle || fault.action.is_of_api_address());
        self.faults.healed.clear();
        self.apply_faults();
        self.clients.iter().for_each(|clients| clients.lock().are_stopped = true);
        let deadline = CONVERGENCE_DEADLINE + 4 * self.time_to_copy_a_disk();
        let deadline = deadline + self.disputed_until.saturating_sub(now());
        let (mut probes, mut behind) = (Probes::default(), Vec::new());
        let has_converged = self.run_until(deadline, |world| {
            let members: BTreeSet<u64> =
                world.masters().map(|one| one.id).filter(|id| !world.is_removed(*id)).collect();
            if !world
                .is_quorum(&world.masters().map(|machine| machine.id).filter(|id| !world.is_damaged(*id)).collect())
            {
                return Err(quorum_lost());
            }
            behind = probes.waiting(world, &members);
            let newest = world.logs.applied.len() as u64 - 1;
            let is_caught_up =
                |machine: &Machine| machine.status().is_some_and(|own| own.last_applied == newest && !own.rolled_back);
            behind.extend(
                world.masters().filter(|one| members.contains(&one.id) && !is_caught_up(one)).map(|one| one.id),
            );
            behind.extend(world.unrepaired().into_iter().filter(|id| members.contains(id)));
            Ok(behind.is_empty() && world.operator.pending().next().is_none())
        })?;
        if !has_converged {
            self.check_dispute()?;
        }
        let pending: Vec<_> = self.operator.pending().collect();
        ensure!(
            has_converged,
            "no-convergence",
            "after {deadline} ms, {behind:?} are behind and {pending:?} are pending"
        );
        Ok(())
    }

    /// How long the slowest link needs for the log and the state of the largest disk.
    fn time_to_copy_a_disk(&self) -> u64 {
        let times = self.faults.active.iter().map(|fault| match fault.action {
            Action::Throttle => self.largest_disk_bytes() / fault.value.div_ceil(8).max(1),
            Action::Delay => self.round_trips_to_copy_a_disk() * fault.value,
            _ => 0,
        });
        times.max().unwrap_or(0)
    }

    /// In one round trip a link carries at most one chunk of a snapshot, or the buffer of a socket.
    fn round_trips_to_copy_a_disk(&self) -> u64 {
        self.largest_disk_bytes() / self.settings.snapshot_chunk_bytes.min(self.settings.socket_bytes).max(1)
    }

    fn largest_disk_bytes(&self) -> u64 {
        let size =
            |machine: &Machine| Family::all().map(|family| machine.disk().lock().durable().bytes_of(family)).sum();
        self.machines.iter().map(size).max().map_or(0, |bytes: usize| bytes as u64)
    }
}
