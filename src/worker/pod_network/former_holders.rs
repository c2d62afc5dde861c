//! Keeps open connections working when a floating address moves to this node from one that still runs.
//!
//! The node passes their packets on to the former holder. That ends after a minute, or as soon as that machine is gone:
//! clients are then better off with a reset.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use router::announce;
use router::kernel::FormerHolders;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::assignments::Assignments;
use crate::context::Context;

/// How long the announcement of an address waits for these rules.
const RULES_DEADLINE: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A machine is gone once it has left this many probes in a row unanswered.
const UNANSWERED_MAX: u32 = 2;

/// Copies `assigned` to `prepared`, each time after the rules for the former holders are in place. An address that was
/// announced earlier would reset connections. Never returns.
pub(crate) async fn forward_open_connections(
    context: &Context,
    mut assigned: watch::Receiver<Assignments>,
    prepared: &watch::Sender<Assignments>,
) {
    let mut rules = FormerHolders::new(&context.cluster, &context.node);
    let mut moves = Moves::default();
    let mut applied = BTreeMap::new();
    let mut may_have_leftovers = true;
    loop {
        let assignments = assigned.borrow_and_update().clone();
        let publish = || prepared.send_if_modified(|known| std::mem::replace(known, assignments.clone()) != *known);
        moves.follow(&assignments, Instant::now());
        let wanted = moves.former_holders();
        if wanted != applied {
            let mut applying = std::pin::pin!(apply(&mut rules, &wanted));
            if tokio::time::timeout(RULES_DEADLINE, &mut applying).await.is_err() {
                publish();
                applying.await;
            }
        }
        applied = wanted;
        publish();
        if may_have_leftovers && !assignments.is_empty() {
            rules.remove_leftovers().await;
            may_have_leftovers = false;
        }
        tokio::select! {
            _ = assigned.changed() => {}
            silent = silent_machines(applied.values().copied().collect()), if !applied.is_empty() => {
                moves.note_probes(&silent);
            }
        }
    }
}

async fn apply(rules: &mut FormerHolders, former_holders: &BTreeMap<IpAddr, IpAddr>) {
    if let Err(error) = rules.set(former_holders).await {
        tracing::warn!(
            %error,
            "failed to keep the open connections of floating addresses; check the kernel modules nft_dup_ipv4 and nft_dup_ipv6"
        );
    }
}

/// Probes machines after a pause, and returns those whose kernels do not answer.
async fn silent_machines(machines: BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    tokio::time::sleep(PROBE_INTERVAL).await;
    let probes = machines.into_iter().map(async |machine| {
        let has_answered = matches!(announce::probe(machine).await, Ok(Some(_)));
        (!has_answered).then_some(machine)
    });
    futures::future::join_all(probes).await.into_iter().flatten().collect()
}

/// The last move of each address that this node holds. Pure.
#[derive(Default)]
struct Moves(BTreeMap<IpAddr, Move>);

struct Move {
    term: u64,
    /// `None` if no connection is passed on, or no longer.
    former_holder: Option<IpAddr>,
    began: Instant,
    unanswered: u32,
}

impl Moves {
    fn follow(&mut self, assignments: &Assignments, now: Instant) {
        self.0.retain(|address, known| assignments.get(address).is_some_and(|it| it.term == Some(known.term)));
        for (address, assignment) in assignments {
            let Some(term) = assignment.term else { continue };
            let new = Move { term, former_holder: assignment.former_holder, began: now, unanswered: 0 };
            let known = self.0.entry(*address).or_insert(new);
            if now >= known.began + FormerHolders::LIFETIME || known.unanswered >= UNANSWERED_MAX {
                known.former_holder = None;
            }
        }
    }

    fn note_probes(&mut self, silent: &BTreeSet<IpAddr>) {
        for known in self.0.values_mut() {
            let is_silent = known.former_holder.is_some_and(|machine| silent.contains(&machine));
            known.unanswered = if is_silent { known.unanswered + 1 } else { 0 };
        }
    }

    /// By floating address.
    fn former_holders(&self) -> BTreeMap<IpAddr, IpAddr> {
        self.0.iter().filter_map(|(address, known)| Some((*address, known.former_holder?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::assignments::Assignment;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 50));
    const FORMER_HOLDER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 11));

    fn assigned(term: Option<u64>) -> Assignments {
        Assignments::from([(ADDRESS, Assignment { term, is_last_resort: false, former_holder: Some(FORMER_HOLDER) })])
    }

    #[test]
    fn connections_are_passed_on_for_a_minute_after_each_move_to_this_node() {
        let mut moves = Moves::default();
        let start = Instant::now();
        for (second, term, is_passed_on) in [
            (0, None, false),
            (1, Some(7), true),
            (60, Some(7), true),
            (61, Some(7), false),
            (62, Some(7), false),
            (63, Some(9), true),
            (64, None, false),
        ] {
            moves.follow(&assigned(term), start + Duration::from_secs(second));
            assert_eq!(moves.former_holders().get(&ADDRESS), is_passed_on.then_some(&FORMER_HOLDER), "at {second} s");
        }
    }

    #[test]
    fn connections_are_not_passed_on_after_two_unanswered_probes_in_a_row() {
        let mut moves = Moves::default();
        let now = Instant::now();
        moves.follow(&assigned(Some(7)), now);
        for (is_silent, is_passed_on) in [(true, true), (false, true), (true, true), (true, false), (false, false)] {
            moves.note_probes(&is_silent.then_some(FORMER_HOLDER).into_iter().collect());
            moves.follow(&assigned(Some(7)), now);
            assert_eq!(!moves.former_holders().is_empty(), is_passed_on);
        }
    }
}
