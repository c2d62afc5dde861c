//! What this master has found out about its own integrity and that of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use state::damage::Damage;

use super::LastKnown;
use super::releases::Suspects;

/// For how many rounds a dispute outlasts the answers of the other side, which may be restarting.
const DISPUTE_ROUNDS: u32 = 60;

/// The result of one round of comparisons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Round {
    /// This master, and those that had its digest at the newest entry that both knew.
    pub agreeing: BTreeSet<u64>,
    /// Those that had another one.
    pub differing: BTreeSet<u64>,
    /// The connected masters that run another release than this one.
    pub other_release: BTreeSet<u64>,
    /// The index of the oldest entry at which one of them had another digest.
    pub differs_at: u64,
    /// The index of the newest entry at which a quorum had one digest, and whether that is this master's.
    pub verdict: Option<(u64, bool)>,
}

/// The findings, shared by the tasks and connections of a master.
#[derive(Default)]
pub struct Findings(Mutex<State>);

#[derive(Default)]
struct State {
    round: Round,
    /// Rounds for which this master's state still counts as disputed.
    disputed_for: u32,
    /// A quorum at an earlier entry does not end the dispute.
    disputed_at: u64,
    /// The masters that have last contradicted this one.
    disputed_by: BTreeSet<u64>,
    /// By master, as each has last reported it.
    damage: BTreeMap<u64, Damage>,
    suspects: Suspects,
}

impl Findings {
    /// The findings of a master that starts.
    pub fn new(last_known: &LastKnown) -> Self {
        let suspects = last_known.suspects.after_start(versions::release());
        Self(Mutex::new(State { suspects, ..State::default() }))
    }

    /// Records a round, and forgets masters that are no longer members.
    pub fn record_round(&self, round: Round, is_member: impl Fn(u64) -> bool) {
        let mut state = self.state();
        let is_contradicted = round.differing.len() >= round.agreeing.len().max(1);
        if is_contradicted && state.disputed_for == 0 {
            state.disputed_at = round.differs_at;
        }
        if is_contradicted {
            state.disputed_by.clone_from(&round.differing);
        }
        state.disputed_for = match round.verdict {
            Some((index, true)) if index >= state.disputed_at => 0,
            _ if is_contradicted => DISPUTE_ROUNDS,
            _ => state.disputed_for.saturating_sub(1),
        };
        state.suspects.update(&round, &is_member);
        state.round = round;
        state.damage.retain(|id, _| is_member(*id));
    }

    /// Whether as many masters have lately contradicted this one as agreed with it, and no quorum has confirmed it since.
    pub fn is_disputed(&self) -> bool {
        self.state().disputed_for > 0
    }

    /// Whether a master had another digest in the last round, or is the other side of a dispute, also if it is down.
    pub fn differs(&self, id: u64) -> bool {
        let state = self.state();
        state.round.differing.contains(&id) || state.disputed_for > 0 && state.disputed_by.contains(&id)
    }

    pub fn suspects(&self) -> Suspects {
        self.state().suspects.clone()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dispute_outlasts_a_restart_of_the_other_side_and_ends_with_a_verdict_or_after_a_minute() {
        let findings = Findings::default();
        let is_disputed_after = |agreeing: &[u64], differing: &[u64], verdict| {
            let [agreeing, differing] = [agreeing, differing].map(|ids| ids.iter().copied().collect());
            findings.record_round(Round { agreeing, differing, differs_at: 7, verdict, ..Round::default() }, |_| true);
            findings.is_disputed()
        };
        assert!(!is_disputed_after(&[1, 4], &[2], None));
        assert!(is_disputed_after(&[1], &[2], None) && is_disputed_after(&[1], &[], None));
        assert!(findings.differs(2) && !findings.differs(3), "the other side is still reported");
        assert!(is_disputed_after(&[1, 3], &[], Some((6, true))), "the third knows only the time before");
        assert!(!is_disputed_after(&[1, 3], &[2], Some((7, true))));
        assert!(is_disputed_after(&[1], &[2], None));
        assert_eq!((0..100).filter(|_| is_disputed_after(&[1], &[], None)).count(), DISPUTE_ROUNDS as usize - 1);
        assert!(!findings.differs(2));
    }
}
