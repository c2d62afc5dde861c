//! The level of the cluster among its masters: it is raised only when all of them know the next one.

use openraft::rt::WatchReceiver;

use crate::{Consensus, Error, membership};

/// Why the level cannot be raised yet, a reason for each master that is in the way. `masters` are names with the newest
/// level that each knows; `None` for one that does not answer. Pure.
fn obstacles(masters: &[(String, Option<u32>)], level: u32) -> Vec<String> {
    let reason = |(name, known): &(String, Option<u32>)| match known {
        Some(known) if *known >= level => None,
        Some(known) => Some(format!("{name} runs a release that supports levels up to {known}: upgrade it first")),
        None => Some(format!("{name} is unreachable: start it with the same release as the others, or remove it")),
    };
    masters.iter().filter_map(reason).collect()
}

impl Consensus {
    /// As the leader: waits for `raise`, which raises the level of the cluster, if every master knows that level. No
    /// master is added meanwhile.
    ///
    /// # Errors
    /// [`Error::Refused`] with the masters that do not know it or do not answer; [`Error::Unavailable`] when this master
    /// does not lead.
    pub async fn if_all_know<F: Future>(&self, level: u32, raise: F) -> Result<F::Output, Error> {
        let inner = self.inner();
        membership::check_leader(inner)?;
        let _turn = inner.membership_change.lock().await;
        let known = |id: u64| if id == inner.id { Some(state::level::known()) } else { inner.peers.level(id) };
        let members = inner.raft.metrics().borrow_watched().membership_config.clone();
        let masters: Vec<_> =
            members.membership().nodes().map(|(id, member)| (member.name.clone(), known(*id))).collect();
        let obstacles = obstacles(&masters, level);
        if obstacles.is_empty() { Ok(raise.await) } else { Err(Error::Refused(obstacles.join("; "))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_master_must_support_the_cluster_level() {
        let masters = |known: [Option<u32>; 3]| (1..).map(|number| format!("m{number}")).zip(known).collect::<Vec<_>>();
        assert_eq!(obstacles(&masters([Some(2), Some(3), Some(2)]), 2), Vec::<String>::new());
        let reasons = obstacles(&masters([Some(1), Some(2), None]), 2);
        assert!(reasons[0].starts_with("m1 runs a release") && reasons[0].contains("up to 1"), "{reasons:?}");
        assert!(reasons[1].starts_with("m3 is unreachable") && reasons.len() == 2, "{reasons:?}");
    }
}
