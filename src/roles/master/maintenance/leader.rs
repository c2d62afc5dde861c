//! Gives the leader's loop of reboots and upgrades the facts of consensus, evictions, and backups.

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use consensus::{Consensus, MemberStatus};
use futures::future::BoxFuture;
use health::stop_facts;
use maintenance::{LeaderEnvironment, Masters};
use maintenance_model::stop::Condition;
use objects::{Key, Status};
use registry::Registry;
use rollout_model::annotations::Eviction;
use state::Token;
use tokio::time::Instant;

use super::peers::Peers;
use crate::cluster::Serving;

/// How long the leader waits for each master to answer and to have its log. Masters ping each other twice a second.
const CONFIRMATION_MAX: Duration = Duration::from_secs(3);
const CONFIRMATION_CHECK_EVERY: Duration = Duration::from_millis(50);

/// Advances reboots and upgrades in each tenure of this master, until it is `stopping`.
pub async fn run(serving: Arc<Serving>, registry: Arc<Registry>, stopping: Stopping) {
    let environment = Arc::new(Leading { serving: Arc::clone(&serving), registry });
    let work = move |stopping| {
        let service = Arc::clone(&serving.operations.service);
        maintenance::run_leader(service, environment.clone(), serving.consensus.leadership(), stopping)
    };
    crate::tenure::restarting("maintenance", stopping, work).await;
}

struct Leading {
    serving: Arc<Serving>,
    registry: Arc<Registry>,
}

impl LeaderEnvironment for Leading {
    fn observe_masters(&self) -> BoxFuture<'_, Result<Masters, String>> {
        Box::pin(async {
            let (status, roll_call) = call_roll(&self.serving.consensus).await;
            let facts = self.serving.stop_facts(&status);
            let facts = facts.map_err(|error| format!("failed to read the masters' status: {error}"))?;
            let mut masters = Masters { cluster: stop_facts::from_leader(&facts), agreeing: Vec::new() };
            for member in status.members.iter().filter(|member| member.id != status.id) {
                let condition = roll_call.condition(member.last_contact_ms, member.matched);
                for master in &mut masters.cluster.masters {
                    if master.name == member.name && master.condition == Condition::Current {
                        master.condition = condition;
                    }
                }
                if member.state_agrees {
                    masters.agreeing.push(member.name.clone());
                }
            }
            Ok(masters)
        })
    }

    fn evict<'a>(&'a self, token: Token, pod: &'a Key, uid: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(apiserver::evict(&self.registry, token, pod, uid, Some(Eviction::Move)))
    }

    fn transfer_leadership<'a>(&'a self, successor: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let consensus = &self.serving.consensus;
            let member = Peers::member(consensus, successor)?;
            // A failed transfer pauses all writes, and ends in an election.
            if !member.voter {
                return Err("it has no vote".to_owned());
            }
            consensus.step_aside(member.id).await.map_err(|error| error.to_string())
        })
    }

    fn back_up(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.serving.backups.create().await.map(drop).map_err(|error| error.to_string()) })
    }
}

/// The progress that a master must have made since a certain moment to count as current.
///
/// The status alone would show a master as current for two seconds after its death, and for ten while it catches up.
#[derive(Debug, Clone, Copy)]
struct RollCall {
    /// The index of the leader's last entry at that moment.
    last_log: u64,
    /// The time since that moment.
    elapsed: Duration,
}

impl RollCall {
    /// Judges a follower by the age of its last answer, and by the index of its last entry.
    fn condition(self, last_contact_ms: Option<u64>, matched: Option<u64>) -> Condition {
        if last_contact_ms.is_none_or(|ms| u128::from(ms) >= self.elapsed.as_millis()) {
            Condition::Unreachable
        } else if matched.is_none_or(|index| index < self.last_log) {
            Condition::Behind
        } else {
            Condition::Current
        }
    }

    /// Whether a follower is not current yet, but may still become so. One that has long been silent is not waited for.
    fn awaits(self, member: &MemberStatus) -> bool {
        let was_heard_lately = member.last_contact_ms.is_some_and(|ms| Duration::from_millis(ms) < CONFIRMATION_MAX);
        was_heard_lately && self.condition(member.last_contact_ms, member.matched) != Condition::Current
    }
}

/// Waits until each follower has shown that it is current, or the time is over. Returns the status at that moment.
async fn call_roll(consensus: &Consensus) -> (consensus::Status, RollCall) {
    let began = Instant::now();
    let last_log = consensus.status().last_log;
    loop {
        let roll_call = RollCall { last_log, elapsed: began.elapsed() };
        let status = consensus.status();
        let is_incomplete = status.members.iter().any(|member| member.id != status.id && roll_call.awaits(member));
        if !is_incomplete || roll_call.elapsed >= CONFIRMATION_MAX {
            return (status, roll_call);
        }
        tokio::time::sleep(CONFIRMATION_CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_is_current_only_if_it_has_answered_and_caught_up_since_the_roll_call() {
        let roll_call = RollCall { last_log: 100, elapsed: Duration::from_millis(600) };
        for (last_contact_ms, matched, expected) in [
            (Some(20), Some(100), Condition::Current),
            (Some(20), Some(140), Condition::Current),
            (Some(20), Some(99), Condition::Behind),
            (Some(20), None, Condition::Behind),
            (Some(600), Some(100), Condition::Unreachable),
            (None, Some(100), Condition::Unreachable),
        ] {
            assert_eq!(roll_call.condition(last_contact_ms, matched), expected, "{last_contact_ms:?} {matched:?}");
        }
    }
}
