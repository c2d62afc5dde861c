//! A StatefulSet's pod with a failover lease leaves a node that is cut off, and does not run twice.

use chaos::lease::{self, Fault, Times};
use testkit::precondition::is_root;

use super::*;

#[test]
fn pod_with_a_failover_lease_moves_and_runs_twice_only_with_a_broken_supervisor() {
    require!(is_root(), "root");
    require!(harness::engine_answers(), "a Docker engine");
    let faults = [Fault::CutAndKilled, Fault::BrokenSupervisor];
    let outcomes = lease::run(Path::new(env!("CARGO_BIN_EXE_barque")), 1, 2, Times::SHORT, &faults).expect("both runs");
    assert_eq!(outcomes.len(), faults.len());
    for outcome in outcomes {
        assert!(outcome.moved_after.is_some(), "{outcome:?}");
        assert_eq!(outcome.overlap.is_some(), outcome.fault == Fault::BrokenSupervisor, "{outcome:?}");
    }
}
