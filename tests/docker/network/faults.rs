//! The checks of the pod network find planted faults. `make chaos CHAOS=network` runs the scenarios that use them.

use std::path::Path;

use testkit::require;

use super::{BARQUE, is_possible};

#[test]
fn network_checks_detect_injected_faults() {
    require!(is_possible(), "root and a Docker engine");
    assert!(chaos::network::planted(Path::new(BARQUE), None).expect("a cluster"));
}

#[test]
fn random_policies_match_the_model_and_differ_with_a_planted_fault() {
    require!(is_possible(), "root and a Docker engine");
    let plan = chaos::network::PolicyPlan { seed: 1, rounds: 2, outages: 0 };
    assert!(chaos::network::policies(Path::new(BARQUE), plan).expect("a cluster"));
}
