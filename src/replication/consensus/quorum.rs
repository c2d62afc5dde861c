//! Whether masters are a quorum; and that too few answer, in words for clients, logs and the status. Pure.

use std::collections::BTreeSet;

/// Whether these masters are a majority of the voters, in a joint configuration of each of its halves.
pub fn is_quorum(configs: &[BTreeSet<u64>], masters: &BTreeSet<u64>) -> bool {
    !configs.is_empty() && configs.iter().all(|config| 2 * config.intersection(masters).count() > config.len())
}

/// Why there is no leader; `missing` says that there is no quorum.
pub fn why_no_leader(missing: Option<String>) -> String {
    match missing {
        Some(reason) => format!("there is no leader, because there is {reason}"),
        None => "there is no leader: an election is in progress".to_owned(),
    }
}

/// That there is no quorum, if there is none: `answering` of `voters` masters with a vote answer, this one included.
/// A master that has just joined knows no voters yet.
pub fn missing(answering: usize, voters: usize) -> Option<String> {
    let needed = voters / 2 + 1;
    let verb = if answering == 1 { "is reachable" } else { "are reachable" };
    (voters > 0 && answering < needed)
        .then(|| format!("no quorum: {answering} of {voters} masters {verb}, {needed} are needed"))
}

/// That there is no quorum although enough masters answer, because `abstaining` of them were rolled back and others are
/// away.
pub fn missing_after_rollback(answering: usize, abstaining: usize, voters: usize) -> Option<String> {
    let needed = voters / 2 + 1;
    (abstaining > 0 && answering < voters && answering.saturating_sub(abstaining) < needed).then(|| {
        format!(
            "no quorum: {answering} of {voters} masters are reachable, but {abstaining} of them were rolled back and \
             cannot vote until all are reachable; {needed} votes are needed"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_configuration_needs_a_majority_of_both_voter_sets() {
        let configs = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        assert!(!is_quorum(&configs, &BTreeSet::from([1, 2])));
        assert!(!is_quorum(&configs, &BTreeSet::from([1, 2, 3])));
        assert!(is_quorum(&configs, &BTreeSet::from([1, 3, 4])));
        assert!(is_quorum(&configs[..1], &BTreeSet::from([1, 2])));
    }

    #[test]
    fn lost_quorum_is_distinguished_from_an_election() {
        assert_eq!(missing(1, 3).as_deref(), Some("no quorum: 1 of 3 masters is reachable, 2 are needed"));
        assert_eq!(missing(2, 5).as_deref(), Some("no quorum: 2 of 5 masters are reachable, 3 are needed"));
        assert_eq!([missing(2, 3), missing(1, 1), missing(0, 0)], [None, None, None]);
        assert!(why_no_leader(missing(1, 3)).starts_with("there is no leader, because there is no quorum"));
        assert!(missing_after_rollback(2, 1, 3).is_some_and(|reason| reason.contains("1 of them were rolled back")));
        assert_eq!(
            [(3, 2, 3), (4, 1, 5), (2, 0, 3)].map(|(a, b, c)| missing_after_rollback(a, b, c)),
            [None, None, None]
        );
        assert!(why_no_leader(missing(2, 3)).contains("an election is in progress"));
    }
}
