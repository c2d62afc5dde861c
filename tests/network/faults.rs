//! The checks of the pod network find planted faults. `make chaos CHAOS=network` runs the scenarios that use them.

use std::path::Path;

use testkit::require;

use super::{BARQUE, is_possible};

#[test]
fn planted_faults_of_the_network_are_found() {
    require!(is_possible(), "root and a Docker engine");
    assert!(chaos::network::planted(Path::new(BARQUE), None).expect("a cluster"));
}
