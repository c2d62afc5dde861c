//! The Python client `kubernetes`: runs the program in `api.py`.

use std::process::Command;

use testkit::require;

use super::{Harbour, beside};

#[test]
fn the_python_client_works_through_the_leaders_death() {
    require!(let Some(python) = harness::fetched_client("python/bin/python"), "python, which `make test` fetches");
    let harbour = Harbour::open();
    let mut programs = harbour
        .ways
        .each_ref()
        .map(|way| harbour.start(way, "api.py", Command::new(&python).arg(beside("api.py")).arg(way.name)));
    for program in &mut programs {
        program.says("ready for failures");
    }
    harbour.kill_leader();
    for way in &harbour.ways {
        harbour.kubectl(way, "create configmap over");
    }
    let [gateway, follower] = programs.each_mut().map(|program| program.finish());
    for said in [&gateway, &follower] {
        assert!(said.contains("all results were right"), "{said}");
        eprintln!("{said}");
    }
    // Only a dying master's streams end.
    assert!(follower.contains("its watch broke 0 times"), "{follower}");
}
