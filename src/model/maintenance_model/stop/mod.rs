//! The one decision of whether a machine may stop now. Operations, `barque upgrade check`, `barque drain` and
//! `barque leave` share it.
//!
//! An *obstacle* passes with time or has a remedy, so the stop waits for it. An *outage* follows from how the cluster or
//! a workload is built, so the stop needs consent to it.
//!
//! | voters | a restart or a reboot of a current voter |
//! |---|---|
//! | 1 or 2 | is an outage of the API, and waits until all other masters are current |
//! | 3 or more | waits until all other masters are current, even if a majority would remain without one of them |
//!
//! Two rules keep a broken master from blocking its own cure. A master that takes no part in the quorum may always stop.
//! A master that is behind, or that returns to its previous release, needs only a majority of other current voters.

mod facts;
#[cfg(test)]
mod tests;
mod verdict;

use std::time::Duration;

pub use facts::{Action, Cluster, Condition, Harm, Holder, Master, Stop, Volume, Workload};
pub use verdict::{Obstacle, Outage, Verdict};

/// The longest wait for one new pod in a drain that accepts outages. If a quota or a webhook keeps refusing it, none comes.
pub const REPLACEMENT_WAIT_MAX: Duration = Duration::from_secs(120);

/// Decides whether a machine may stop now. The machine's own order to stop is no obstacle.
///
/// A stop without a master asks whether every master is in order, as does the stop of a master that is no member.
pub fn decide(cluster: &Cluster, stop: &Stop) -> Verdict {
    let mut verdict = Verdict::default();
    if !cluster.has_quorum {
        verdict.obstacles.push(Obstacle::NoQuorum);
    }
    // A dead master and its replacement have one name, and the machine runs the replacement.
    let named = cluster.masters.iter().filter(|master| stop.master.as_ref() == Some(&master.name));
    let own = named.min_by_key(|master| master.condition == Condition::Unreachable);
    match stop.action {
        Action::Leave => judge_departure(cluster, own, stop.node.as_deref(), &mut verdict),
        Action::Return => {
            if own.is_some() {
                judge_masters(cluster, own, stop.action, &mut verdict);
            }
        }
        Action::Restart => {
            judge_masters(cluster, own, stop.action, &mut verdict);
            judge_procedures(cluster, &mut verdict);
        }
        Action::Reboot => {
            judge_masters(cluster, own, stop.action, &mut verdict);
            judge_procedures(cluster, &mut verdict);
            if let Some(node) = &stop.node {
                judge_volumes(cluster, node, &mut verdict);
            }
            judge_workloads(&stop.workloads, &mut verdict);
        }
    }
    verdict
}

/// Judges a stop after which the machine comes back. `own` is the machine's master.
fn judge_masters(cluster: &Cluster, own: Option<&Master>, action: Action, verdict: &mut Verdict) {
    let voters = cluster.masters.iter().filter(|master| master.is_voter).count();
    if let Some(own) = own {
        if own.condition == Condition::ServingFromMemory {
            verdict.obstacles.push(Obstacle::MasterServingFromMemory(own.name.clone()));
        }
        if own.is_voter && voters <= 2 {
            verdict.outages.push(Outage::Api { master: own.name.clone(), voters });
        }
    }

    let is_other = |master: &&Master| own.is_none_or(|own| !std::ptr::eq(own, *master));
    let others: Vec<&Master> = cluster.masters.iter().filter(is_other).collect();
    let is_harmless = own.is_some_and(|own| can_be_spared(own, &others, action));
    for other in others {
        if cluster.stopped_masters.contains(&other.name) {
            // Without exception, so that no two masters ever have an order to stop.
            verdict.obstacles.push(Obstacle::MasterStopped(other.name.clone()));
        } else if !is_harmless {
            verdict.obstacles.extend(problem_of(other, cluster.masters.len()));
        }
    }
}

/// Whether a master may stop although other masters have problems.
fn can_be_spared(own: &Master, others: &[&Master], action: Action) -> bool {
    let is_broken = match own.condition {
        Condition::Unreachable | Condition::Repairing => return true,
        Condition::ServingFromMemory => return false,
        Condition::Behind => true,
        Condition::Current => own.has_different_state,
    };
    if !is_broken && action != Action::Return {
        return false;
    }
    if !own.is_voter {
        return true;
    }
    let other_voters = others.iter().filter(|other| other.is_voter).count();
    let current = others.iter().filter(|other| other.is_voter && other.condition == Condition::Current).count();
    let voters = other_voters + 1;
    // Of one or two voters no majority can remain. It is enough that the outage ends when this master is back.
    current > voters / 2 || current == other_voters
}

/// Returns why a master cannot be relied on while another machine stops. `masters` is the number of all masters.
fn problem_of(master: &Master, masters: usize) -> Option<Obstacle> {
    let name = master.name.clone();
    match master.condition {
        Condition::Unreachable => Some(Obstacle::MasterUnreachable(name)),
        Condition::Behind => Some(Obstacle::MasterBehind(name)),
        Condition::Repairing => Some(Obstacle::MasterRepairing(name)),
        Condition::ServingFromMemory => Some(Obstacle::MasterServingFromMemory(name)),
        Condition::Current if master.has_different_state => Some(Obstacle::MasterStateDiffers(name)),
        // The second of two masters gets no vote.
        Condition::Current if !master.is_voter && masters > 2 => Some(Obstacle::MasterAwaitsVote(name)),
        Condition::Current => None,
    }
}

/// Judges what is under way in the whole cluster.
fn judge_procedures(cluster: &Cluster, verdict: &mut Verdict) {
    if cluster.is_restoring {
        verdict.obstacles.push(Obstacle::Restore);
    }
    if cluster.is_replacing_keys {
        verdict.obstacles.push(Obstacle::KeyReplacement);
    }
    if cluster.are_evictions_paused {
        verdict.obstacles.push(Obstacle::EvictionsPaused);
    }
}

fn judge_volumes(cluster: &Cluster, node: &str, verdict: &mut Verdict) {
    for volume in &cluster.volumes {
        if !volume.is_on(node) && volume.moves_to.as_deref() != Some(node) {
            continue;
        }
        let claim = volume.claim.clone();
        let is_stopped = |holder: &&Holder| holder.node != node && cluster.stopped_nodes.contains(&holder.node);
        if volume.moves_to.is_some() {
            verdict.obstacles.push(Obstacle::VolumeMoving { claim });
        } else if let Some(stopped) = volume.holders.iter().find(is_stopped) {
            verdict.obstacles.push(Obstacle::HolderStopped { claim, node: stopped.node.clone() });
        } else if volume.is_replicated() && !volume.is_in_sync {
            verdict.obstacles.push(Obstacle::VolumeNotInSync { claim });
        }
    }
}

fn judge_workloads(workloads: &[Workload], verdict: &mut Verdict) {
    for workload in workloads.iter().cloned() {
        match workload.harm {
            Harm::NoCapacity => verdict.obstacles.push(Obstacle::NoCapacity(workload)),
            Harm::BudgetExhausted => verdict.obstacles.push(Obstacle::BudgetExhausted(workload)),
            Harm::WebhookFails => {
                // One webhook refuses the pods of many workloads.
                let obstacle = Obstacle::WebhookFails(workload.reason);
                if !verdict.obstacles.contains(&obstacle) {
                    verdict.obstacles.push(obstacle);
                }
            }
            Harm::EvictionRefused => verdict.obstacles.push(Obstacle::EvictionRefused(workload)),
            Harm::JobFails
            | Harm::Deleted
            | Harm::DownUntilReplaced
            | Harm::DownUntilBack
            | Harm::LacksPodUntilBack => {
                verdict.outages.push(Outage::Workload(workload));
            }
        }
    }
}

/// Judges a machine that leaves. Its master is removed before it stops, and the leader refuses a removal after which the
/// remaining voters would have no quorum. So the conditions of the other masters do not matter here.
fn judge_departure(cluster: &Cluster, own: Option<&Master>, node: Option<&str>, verdict: &mut Verdict) {
    let voters = cluster.masters.iter().filter(|master| master.is_voter).count();
    if let Some(own) = own
        && own.is_voter
        && voters == 1
    {
        verdict.obstacles.push(Obstacle::LastVoter(own.name.clone()));
    }
    let Some(node) = node else { return };
    let keeps_data =
        |holder: &Holder| holder.node != node && holder.is_current && !cluster.stopped_nodes.contains(&holder.node);
    for volume in &cluster.volumes {
        if volume.is_on(node) && !volume.holders.iter().any(keeps_data) {
            verdict.lost_volumes.push(volume.clone());
        }
    }
}
