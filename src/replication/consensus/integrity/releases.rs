//! When a majority with another digest is no proof of damage, because a release may compute another state from the log.
//!
//! Two masters with a faulty release outvote the one that is right. So an outvoted master goes on serving, and reports
//! the difference, while its own release is on trial or has no majority against it.
//! It can then still be returned to the old release.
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

/// The masters that have left this master's release, whose state has then differed from its own, and has not agreed since.
///
/// A master that moves to another release before the others suspects none of them. One that is the first to return from a
/// release treats the others as if they had left it, once their state has agreed with its own again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspects {
    /// The release that this master ran meanwhile.
    release: String,
    masters: BTreeSet<u64>,
    /// The masters that have agreed with this one while they ran that release, or since it has returned to it. Only they
    /// can become suspects.
    #[serde(default)]
    shared_release: BTreeSet<u64>,
    /// The release that this master ran before `release`.
    #[serde(default)]
    previous_release: String,
    /// Whether its last change of release has undone the change before.
    #[serde(default)]
    has_returned: bool,
}

impl Suspects {
    pub fn is_empty(&self) -> bool {
        self.masters.is_empty() && self.shared_release.is_empty()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.masters.contains(&id)
    }

    /// The suspects after a start with `release`. A master that has changed its release may itself be the wrong one.
    pub fn after_start(&self, release: &str) -> Self {
        if self.release == release {
            return self.clone();
        }
        Self {
            release: release.to_owned(),
            previous_release: self.release.clone(),
            // To undo a return is to try the other release again.
            has_returned: self.previous_release == release && !self.has_returned,
            ..Self::default()
        }
    }

    pub fn update(&mut self, round: &Round, is_member: impl Fn(u64) -> bool) {
        // `agreeing` always has this master itself.
        if round.agreeing.len() > 1 {
            let may_be_suspected = |id: &&u64| self.has_returned || !round.other_release.contains(id);
            self.shared_release.extend(round.agreeing.iter().filter(may_be_suspected));
        }
        self.shared_release.retain(|id| is_member(*id));
        for id in round.differing.intersection(&round.other_release) {
            if self.shared_release.contains(id) {
                self.masters.insert(*id);
            }
        }
        self.masters.retain(|id| is_member(*id) && !round.agreeing.contains(id));
    }

    /// Whether the suspects that differ in `round` are a quorum.
    fn are_majority(&self, voters: &[BTreeSet<u64>], round: &Round) -> bool {
        is_quorum(voters, &(&round.differing & &self.masters))
    }
}

/// Why a master that was outvoted in `round` must not be repaired; `None` if it is damaged. Pure.
pub fn reason_against_repair(
    voters: &[BTreeSet<u64>],
    round: &Round,
    suspects: &Suspects,
    is_on_trial: bool,
) -> Option<&'static str> {
    if !is_quorum(voters, &(&round.differing - &round.other_release)) {
        return Some("the masters run different releases");
    }
    if is_on_trial {
        return Some("its release is on trial");
    }
    if suspects.are_majority(voters, round) {
        return Some("that majority ran another release when the difference began");
    }
    None
}

/// Decides when a leader that is outvoted, and not repaired, gives up its leadership. Pure.
///
/// A leader on trial stays, because the upgrade moves leadership itself. So does one that only suspects outvote, because
/// its state is the one to keep. Any other steps aside once for each difference, so that leadership comes to rest.
#[derive(Default)]
pub struct Resignation {
    has_stepped_aside: bool,
}

impl Resignation {
    /// Takes note of a round, and returns whether this master has to step aside now. `may_step_aside` says that it leads,
    /// and that its release is not on trial.
    pub fn is_due(
        &mut self,
        voters: &[BTreeSet<u64>],
        round: &Round,
        suspects: &Suspects,
        may_step_aside: bool,
    ) -> bool {
        let Some((_, is_confirmed)) = round.verdict else { return false };
        if is_confirmed {
            self.has_stepped_aside = false;
            return false;
        }
        if self.has_stepped_aside || !may_step_aside || suspects.are_majority(voters, round) {
            return false;
        }
        self.has_stepped_aside = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Master 1 of three.
    struct Master(Suspects);

    impl Master {
        /// All three run the release, and agree.
        fn start(release: &str) -> Self {
            let mut master = Self(Suspects::default().after_start(release));
            master.compare(&[], &[]);
            master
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
                verdict: Some((7, differing.len() < 2)),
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
        let mut master = Master::start("old").restart("new");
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
    fn master_that_returned_first_is_not_overwritten_by_those_that_diverged_afterwards() {
        let mut master = Master::start("old").restart("new").restart("old");
        master.compare(&[], &[2, 3]);
        assert!(!master.is_repaired_when_outvoted(&[2, 3], false));
        assert!(!master.is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn second_attempt_at_a_release_is_no_return() {
        let mut master = Master::start("old").restart("new").restart("old").restart("new");
        master.compare(&[], &[2, 3]);
        assert!(!master.is_repaired_when_outvoted(&[2, 3], false));
        assert!(master.is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn master_that_both_releases_contradict_is_repaired_after_the_return() {
        let mut master = Master::start("old");
        assert!(!master.is_repaired_when_outvoted(&[2], false));
        assert!(master.is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn master_that_changed_its_release_first_is_repaired_once_the_others_have_followed() {
        let mut master = Master::start("one").restart("another");
        master.compare(&[], &[2, 3]);
        assert!(!master.is_repaired_when_outvoted(&[2, 3], false));
        assert!(!master.is_repaired_when_outvoted(&[3], false));
        assert!(master.is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn masters_that_left_the_release_during_a_restart_of_this_one_become_suspects() {
        let mut master = Master::start("old").restart("old");
        assert!(!master.is_repaired_when_outvoted(&[2, 3], false));
        assert!(!master.is_repaired_when_outvoted(&[], false));
    }

    #[test]
    fn other_release_outside_the_majority_does_not_prevent_a_repair() {
        assert!(Master::start("old").is_repaired_when_outvoted(&[4], false), "a learner");
        let mut master = Master::start("old");
        let round = master.compare(&[2, 3, 4, 5], &[5]);
        assert_eq!(reason_against_repair(&[(1..=5).collect()], &round, &master.0, false), None);
    }

    #[test]
    fn spared_leader_steps_aside_once_for_each_difference_unless_suspects_outvote_it() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let mut resignation = Resignation::default();
        let mut is_due = |master: &mut Master, differing: &[u64], may_step_aside| {
            let round = master.compare(differing, &[2, 3]);
            resignation.is_due(&voters, &round, &master.0, may_step_aside)
        };
        assert!(!is_due(&mut Master::start("old"), &[2, 3], true));

        let mut first = Master::start("old").restart("new");
        assert!(!is_due(&mut first, &[2, 3], false));
        assert!(is_due(&mut first, &[2, 3], true));
        assert!(!is_due(&mut first, &[2, 3], true), "it was elected again");
        assert!(!is_due(&mut first, &[], true));
        assert!(is_due(&mut first, &[2, 3], true));
    }
}
