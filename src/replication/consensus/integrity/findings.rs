//! What this master has found out about its own integrity and that of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::message::Damage;

/// The result of one round of comparisons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// This master, and those that had its digest at the newest entry that both knew.
    pub agreeing: BTreeSet<u64>,
    /// Those that had another one.
    pub differing: BTreeSet<u64>,
    /// The index of the newest entry at which a quorum had one digest, and whether that is this master's.
    pub verdict: Option<(u64, bool)>,
}

impl Round {
    /// Whether as many masters contradict this one as agree with it.
    pub fn is_disputed(&self) -> bool {
        !self.differing.is_empty() && self.differing.len() >= self.agreeing.len()
    }
}

/// The findings, shared by the tasks and connections of a master.
#[derive(Default)]
pub struct Findings(Mutex<State>);

#[derive(Default)]
struct State {
    round: Round,
    /// By master, as each has last reported it.
    damage: BTreeMap<u64, Damage>,
}

impl Findings {
    /// Records a round, and forgets masters that are no longer members.
    pub fn record_round(&self, round: Round, is_member: impl Fn(u64) -> bool) {
        let mut state = self.state();
        state.round = round;
        state.damage.retain(|id, _| is_member(*id));
    }

    /// The last round.
    pub fn round(&self) -> Round {
        self.state().round.clone()
    }

    /// Records the damage of a master, or that it has none.
    pub fn record_damage(&self, id: u64, damage: Option<Damage>) {
        match damage {
            Some(damage) => self.state().damage.insert(id, damage),
            None => self.state().damage.remove(&id),
        };
    }

    pub fn damage(&self, id: u64) -> Option<Damage> {
        self.state().damage.get(&id).cloned()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
