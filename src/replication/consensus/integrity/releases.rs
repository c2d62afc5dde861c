//! When a majority with another digest is no proof of damage, because a release may compute another state from the log.
//!
//! Two masters with a faulty release outvote the one that is right. So an outvoted master goes on serving, and reports
//! the difference, while releases differ or its own release is on trial. It can then still be returned to the old release.
//!
//! The state of a returned master stays wrong. One such master is outvoted by its own release, and repaired as usual. A
//! majority of them would outvote the master that is right, so that master remembers them as [`Suspects`].

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::LastKnown;
use super::findings::Round;
use crate::quorum::is_quorum;

/// What decides whether a master that differs from a majority is repaired.
#[derive(Clone)]
pub struct RepairOptions {
    /// What this master stored when it last ran.
    pub last_known: LastKnown,
    /// Whether, by this state, the running release is on trial.
    pub is_on_trial: Arc<dyn Fn(&state::State) -> bool + Send + Sync>,
}

impl Default for RepairOptions {
    fn default() -> Self {
        Self { last_known: LastKnown::default(), is_on_trial: Arc::new(|_| false) }
    }
}

/// The masters whose state has differed from this master's while they ran another release, and has not agreed since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspects {
    /// The release that this master ran meanwhile.
    release: String,
    masters: BTreeSet<u64>,
}

impl Suspects {
    pub fn is_empty(&self) -> bool {
        self.masters.is_empty()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.masters.contains(&id)
    }

    /// The suspects after a start with `release`. A master that has changed its release may itself be the wrong one.
    pub fn after_start(&self, release: &str) -> Self {
        let masters = if self.release == release { self.masters.clone() } else { BTreeSet::new() };
        Self { release: release.to_owned(), masters }
    }

    pub fn update(&mut self, round: &Round, is_member: impl Fn(u64) -> bool) {
        self.masters.extend(round.differing.intersection(&round.other_release));
        self.masters.retain(|id| is_member(*id) && !round.agreeing.contains(id));
    }
}

/// Why a master that was outvoted in `round` must not be repaired; `None` if it is damaged. Pure.
pub fn reason_against_repair(
    voters: &[BTreeSet<u64>],
    round: &Round,
    suspects: &Suspects,
    is_on_trial: bool,
) -> Option<&'static str> {
    if !round.other_release.is_empty() {
        return Some("the masters run different releases");
    }
    if is_on_trial {
        return Some("its release is on trial");
    }
    let differing_suspects = round.differing.intersection(&suspects.masters).copied().collect();
    if is_quorum(voters, &differing_suspects) {
        return Some("that majority ran another release when the difference began");
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Master 1 of three.
    struct Master(Suspects);

    impl Master {
        fn start(release: &str) -> Self {
            Self(Suspects::default().after_start(release))
        }

        fn restart(&self, release: &str) -> Self {
            let stored: Suspects = serde_json::from_value(serde_json::to_value(&self.0).unwrap()).unwrap();
            Self(stored.after_start(release))
        }

        fn compare(&mut self, differing: &[u64], other_release: &[u64]) -> Round {
            let round = Round {
                agreeing: (1..=3).filter(|id| !differing.contains(id)).collect(),
                differing: differing.iter().copied().collect(),
                other_release: other_release.iter().copied().collect(),
                ..Round::default()
            };
            self.0.update(&round, |_| true);
            round
        }

        fn is_repaired_when_outvoted(&mut self, other_release: &[u64], is_on_trial: bool) -> bool {
            let round = self.compare(&[2, 3], other_release);
            reason_against_repair(&[[1, 2, 3].into()], &round, &self.0, is_on_trial).is_none()
        }
    }

    #[test]
    fn outvoted_master_is_repaired_only_among_one_release_that_is_not_on_trial() {
        assert!(Master::start("old").is_repaired_when_outvoted(&[], false));
        assert!(!Master::start("old").is_repaired_when_outvoted(&[2], false));
        assert!(!Master::start("new").is_repaired_when_outvoted(&[], true));
    }

    #[test]
    fn master_that_diverged_on_trial_is_repaired_after_its_return() {
        let mut master = Master::start("new");
        assert!(!master.is_repaired_when_outvoted(&[2, 3], true));
        assert!(master.restart("old").is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn returned_majority_does_not_overwrite_the_master_that_kept_its_release() {
        let mut master = Master::start("old");
        assert!(!master.is_repaired_when_outvoted(&[2, 3], false));
        assert!(!master.is_repaired_when_outvoted(&[2], false));
        assert!(!master.is_repaired_when_outvoted(&[], false));
        assert!(!master.restart("old").is_repaired_when_outvoted(&[], false));

        master.compare(&[], &[]);
        assert!(master.is_repaired_when_outvoted(&[], false), "agreement ends the suspicion");
    }

    #[test]
    fn master_that_both_releases_contradict_is_repaired_after_the_return() {
        let mut master = Master::start("old");
        assert!(!master.is_repaired_when_outvoted(&[2], false));
        assert!(master.is_repaired_when_outvoted(&[], false));
    }
}
