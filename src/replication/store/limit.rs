//! Size limit of the cluster's state. Each master keeps the whole state in memory and on its disk: without a limit,
//! anyone who may create objects could end all masters at once, and nothing can be deleted through an API that does not
//! run.
//!
//! Three rules keep a cluster usable:
//!
//! 1. A consumer stops growing at its [share](shares), so a runaway leaves room for the others.
//! 2. If the state fills all the same, a write may use as much of a reserve above the limit as its [`Purpose`] deserves.
//! 3. If the reserve is used up too, or the limit was lowered, each master has an [`Allowance`] for the way out.
//!
//! The reserve and the allowances of five masters add up to about a quarter of the limit. Only
//! [`Purpose::Unlimited`] has no bound here.
//!
//! Checked where a write is proposed, never where it is applied, so that masters with different limits still hold the
//! same state. Writes that are proposed at the same time do not see each other: together they may exceed the limit by
//! their own size.

mod purpose;
mod shares;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicU64, Ordering};

use state::{State, Transaction};

use crate::Error;
use purpose::{Need, Purpose, marks_deletion};
pub use shares::Shares;

/// Default limit, in bytes as [`State::bytes`] counts; the same as the quota of etcd.
pub const STATE_BYTES_MAX: u64 = 2 << 30;

/// Size from which a write counts as a large one for the log: far above what agents and controllers write.
const LARGE_BYTES_MIN: usize = 64 << 10;

/// The limit divided by this is one step of the reserve.
const STEP_DIVISOR: u64 = 32;
/// The limit divided by this is a master's allowance for one [`Need`].
const ALLOWANCE_DIVISOR: u64 = 200;

/// How many steps beyond the limit a write may take the state. A flood of writes cannot reach the steps above its own.
#[derive(Clone, Copy)]
enum Reserve {
    None = 0,
    SmallUpdateOfRunaway = 1,
    HealingInLargeNamespace = 2,
    SmallNamespace = 3,
    Healing = 4,
    Needed = 5,
}

/// Growth beyond the reserve, to be counted once it is written.
pub(crate) struct Charge {
    need: Need,
    bytes: u64,
}

/// The bytes that this master has accepted beyond the reserve since the state was last within its limit. Each [`Need`]
/// is counted by itself, so that a flood of logins, for example, does not keep anybody from scaling down.
#[derive(Default)]
pub(crate) struct Allowance {
    spent: [AtomicU64; Need::COUNT],
}

impl Allowance {
    pub fn spend(&self, charge: &Charge) {
        self.spent[charge.need as usize].fetch_add(charge.bytes, Ordering::Relaxed);
    }

    pub fn renew(&self) {
        for spent in &self.spent {
            // Reading first keeps ordinary writes from contending for the counters.
            if spent.load(Ordering::Relaxed) != 0 {
                spent.store(0, Ordering::Relaxed);
            }
        }
    }

    fn covers(&self, charge: &Charge, max: u64) -> bool {
        self.spent[charge.need as usize].load(Ordering::Relaxed) + charge.bytes <= max / ALLOWANCE_DIVISOR
    }
}

/// Checks a transaction against a limit of `max` bytes. One that does not make the state grow is always accepted.
///
/// # Errors
/// [`Error::Full`] or [`Error::ShareUsed`].
pub(crate) fn check(
    state: &State,
    transaction: &Transaction,
    max: u64,
    allowance: &Allowance,
) -> Result<Option<Charge>, Error> {
    let after = state.bytes_after(&transaction.changes);
    let shares = Shares::new(state, max);
    if after <= state.bytes() || (after <= max && !shares.may_be_used()) {
        return Ok(None);
    }
    let purpose = Purpose::of(state, transaction, after - state.bytes());
    let changes = &transaction.changes;
    let reserve = match purpose {
        Purpose::Unlimited => return Ok(None),
        Purpose::Needed(Need::SmallUpdate) if shares.check_consumers(changes).is_err() => Reserve::SmallUpdateOfRunaway,
        Purpose::Needed(need) => return check_needed(state, after, max, need, allowance),
        Purpose::Healing if shares.check_namespaces(changes).is_err() => Reserve::HealingInLargeNamespace,
        Purpose::Healing => Reserve::Healing,
        Purpose::Ordinary if shares.is_in_small_namespace(changes) => Reserve::SmallNamespace,
        Purpose::Ordinary | Purpose::Event => Reserve::None,
    };
    check_reserve(state, after, max, reserve)?;
    match purpose {
        Purpose::Ordinary | Purpose::Event => {
            shares.check_consumers(changes)?;
            shares.check_namespaces(changes)?;
        }
        Purpose::Healing => shares.check_healing(changes)?,
        Purpose::Unlimited | Purpose::Needed(_) => {}
    }
    Ok(None)
}

/// Checks a transaction while disks are nearly full and the state may hold `max` bytes. Shares do not apply, because the
/// space may be taken by other files. Nothing large is accepted unless it makes the state smaller, because it takes as
/// much of the log as a new object.
///
/// # Errors
/// [`Error::DisksFull`].
pub(crate) fn check_under_disk_pressure(
    state: &State,
    transaction: &Transaction,
    max: u64,
    allowance: &Allowance,
) -> Result<Option<Charge>, Error> {
    let after = state.bytes_after(&transaction.changes);
    if after < state.bytes() || transaction.changes.iter().any(|change| marks_deletion(state, change)) {
        return Ok(None);
    }
    if transaction.size() > LARGE_BYTES_MIN {
        return Err(Error::DisksFull);
    }
    if after == state.bytes() {
        return Ok(None);
    }
    let outcome = match Purpose::of(state, transaction, after - state.bytes()) {
        Purpose::Unlimited => Ok(None),
        Purpose::Needed(need) => check_needed(state, after, max, need, allowance),
        Purpose::Healing => check_reserve(state, after, max, Reserve::Healing).map(|()| None),
        Purpose::Ordinary | Purpose::Event => check_reserve(state, after, max, Reserve::None).map(|()| None),
    };
    outcome.map_err(|_| Error::DisksFull)
}

fn check_reserve(state: &State, after: u64, max: u64, reserve: Reserve) -> Result<(), Error> {
    let bound = max.saturating_add(max / STEP_DIVISOR * reserve as u64);
    if after <= bound { Ok(()) } else { Err(Error::Full { bytes: state.bytes(), max }) }
}

fn check_needed(
    state: &State,
    after: u64,
    max: u64,
    need: Need,
    allowance: &Allowance,
) -> Result<Option<Charge>, Error> {
    let Err(full) = check_reserve(state, after, max, Reserve::Needed) else { return Ok(None) };
    let charge = Charge { need, bytes: after - state.bytes() };
    if allowance.covers(&charge, max) { Ok(Some(charge)) } else { Err(full) }
}
