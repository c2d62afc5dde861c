//! Rolling reboots and upgrades, with the real decisions of `maintenance_model` and models of Raft, systemd and volumes.
//!
//! Each seed runs one operation on one to five masters and some nodes. Asks are lost, late or repeated, leaders change,
//! machines lose power, boot slowly or never, budgets block, steps fail, nodes join, and an administrator cancels, skips and
//! resumes. A release may exit, hang, deadlock, fail only as leader or only on nodes, or compute another state. The violations are:
//!
//! - `two-masters-stopped`: the operation has stopped a master, or its guard may do so, while another one is stopped.
//! - `quorum-lost`: an order stops a master that the quorum needs, or a cluster without other faults loses its quorum.
//! - `last-copy-stopped`: the node with the only current copy of a replicated volume reboots.
//! - `not-drained`: a node reboots with pods that should have left it.
//! - `order-repeated`: one order stops a machine twice.
//! - `stuck`: the operation neither advances nor halts, or it halts again and again although all is repaired.
//! - `unexplained`: it has halted without a reason and a command, or has returned without a reason.
//! - `wrong-end`: it has ended, but a node has the wrong cordon, or a machine has the wrong release or was not rebooted,
//!   and is not named as skipped.
//! - `wrong-verdict`: without other faults, a good release does not succeed, or a bad one is not taken back.
//! - `slow-return`: without other faults, a bad release still runs ten minutes after it has begun to fail.
//!
//! Nothing can foresee a failure just before an order begins, so the last [`invariants::FORESIGHT`] seconds do not count
//! against the operation. The schedule of reboots is not modeled.

mod administrator;
mod cluster;
mod faults;
mod invariants;
mod leader;
mod machine;
mod maintainer;
mod scenario;
mod world;

use std::collections::BTreeMap;

use self::world::World;

/// A planted bug. Each changes the input or the result of a real decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// A guard counts as ended once the record has the order to end it, which no ask names
    GuardIsNotAwaited,
    /// Every master of a round of reboots gets its order together with the first
    MastersRebootTogether,
    /// A master that does not answer counts as current
    DeadMasterCounts,
    /// A volume counts as in sync while a copy is behind
    StaleCopyCounts,
    /// A machine does not sync its journal before it reboots
    JournalIsNotSynced,
    /// The leader does not look at state digests
    DigestsAreIgnored,
    /// A service on trial keeps running although it cannot read its orders
    StallIsIgnored,
}

/// The name of a broken invariant, with the details.
type Checked<T = ()> = Result<T, String>;

/// Runs seeds, and returns whether all invariants held. A single seed prints its trace.
pub fn search(from: u64, seeds: u64, bug: Option<Bug>) -> bool {
    let mut endings: BTreeMap<String, u64> = BTreeMap::new();
    for seed in from..from.saturating_add(seeds) {
        match World::new(seed, bug, seeds == 1).run() {
            Ok(ending) => *endings.entry(ending).or_default() += 1,
            Err(violation) => {
                println!("seed {seed}: {violation}");
                return false;
            }
        }
    }
    let endings: Vec<String> = endings.iter().map(|(ending, count)| format!("{count} {ending}")).collect();
    println!("{seeds} seeds from {from}: no violation; {}", endings.join(", "));
    true
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;

    use super::*;

    const SEEDS: u64 = 500;

    #[test]
    fn seeds_violate_no_invariant_and_reach_every_ending() {
        let run =
            |seed| World::new(seed, None, false).run().unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        let endings: BTreeSet<String> = (0..SEEDS).map(run).collect();
        for ending in
            ["Reboot Succeeded", "Reboot Cancelled", "Upgrade Succeeded", "Upgrade Returned", "Upgrade Cancelled"]
        {
            assert!(endings.contains(ending), "{ending} is not among {endings:?}");
        }
    }

    #[test]
    fn seeds_find_every_planted_bug() {
        for bug in Bug::value_variants() {
            let expected = match bug {
                Bug::GuardIsNotAwaited | Bug::MastersRebootTogether => "two-masters-stopped",
                Bug::DeadMasterCounts => "quorum-lost",
                Bug::StaleCopyCounts => "last-copy-stopped",
                Bug::JournalIsNotSynced => "order-repeated",
                Bug::DigestsAreIgnored => "wrong-verdict",
                Bug::StallIsIgnored => "stuck",
            };
            let mut violations = (0..SEEDS).filter_map(|seed| World::new(seed, Some(*bug), false).run().err());
            assert!(violations.any(|violation| violation.starts_with(expected)), "{bug:?}");
        }
    }
}
