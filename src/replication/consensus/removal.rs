//! Which masters were removed for good, and whether another one may be. Pure.
//!
//! The leader records in the state that a master is removed, and then takes it out of the membership, also after a change
//! of leader. From then on the others refuse it.

use std::collections::BTreeSet;

use objects::records::removed_masters;
use state::State;

use crate::{Error, Member};

/// What a removed master is told.
pub const REMOVED: &str =
    "this master was removed from the cluster: stop it. To add it back, empty its data directory and join it again";
/// What a master is told that was given up for lost: the cluster was rebuilt or restored without it.
pub const GIVEN_UP: &str = "this master was removed: the cluster was rebuilt or restored without it. Stop it. To add it back, empty its \
     data directory and join it again";
/// How both begin in every release: a master recognizes it by these words.
pub const REMOVED_MARK: &str = "this master was removed";

/// Checks whether a master may be removed: of the voters that are left, a majority must be `usable`. `configs`
/// is one set of voters, or the old and the new one during a change.
pub fn check(configs: &[BTreeSet<u64>], usable: &BTreeSet<u64>, id: u64) -> Result<(), Error> {
    let [current] = configs else {
        return Err(Error::Unavailable("another membership change is in progress".into()));
    };
    if !current.contains(&id) {
        return Ok(());
    }
    let left: BTreeSet<u64> = current.iter().filter(|voter| **voter != id).copied().collect();
    let ready = left.intersection(usable).count();
    let reason = match left.len() {
        0 => "it is the only voting master".to_owned(),
        voters if 2 * ready <= voters => format!(
            "only {ready} of the {voters} remaining masters are reachable, so the quorum would be lost: start the \
             others first"
        ),
        _ => return Ok(()),
    };
    Err(Error::Refused(reason))
}

/// Whether a master was removed, as far as this state has applied the log.
pub fn is_removed(state: &State, id: u64) -> bool {
    state.get(&removed_masters::record_key(id)).is_some()
}

/// The masters that were removed and are still in the membership.
pub fn left_over(state: &State, membership: &openraft::Membership<u64, Member>) -> BTreeSet<u64> {
    let removed: BTreeSet<u64> =
        state.list(&removed_masters::resource()).filter_map(|record| removed_masters::id_of(&record.key)).collect();
    membership.nodes().map(|(id, _)| *id).filter(|id| removed.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    #[test]
    fn removal_must_leave_a_reachable_majority() {
        let refused = |voters: &[u64], alive: &[u64], id| {
            let outcome = check(&[set(voters)], &set(alive), id);
            outcome.err().map(|error| error.to_string()).unwrap_or_default()
        };
        let all = [1, 2, 3];
        assert_eq!([1, 3, 4].map(|id| refused(&all, &all, id)), ["", "", ""], "a learner may go, too");
        assert_eq!(refused(&all, &[1, 3], 2), "", "the dead one may go");
        assert!(refused(&all, &[1, 3], 3).contains("only 1 of the 2 remaining masters"));
        assert!(refused(&[1], &[1, 2], 1).contains("the only voting master"));
        let changing = check(&[set(&[1]), set(&all)], &set(&all), 3).unwrap_err().to_string();
        assert!(changing.contains("in progress"), "{changing}");
    }
}
