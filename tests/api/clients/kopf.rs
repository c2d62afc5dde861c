//! kopf, a framework for operators in Python: runs the operator in `shipyard.py`.

use std::process::Command;

use nix::sys::signal::Signal;
use testkit::require;

use super::{Harbour, Program, Way, beside};

#[test]
fn a_kopf_operator_works_through_the_leaders_death() {
    require!(let Some(python) = harness::fetched_client("python/bin/python"), "python, which `make test` fetches");
    let harbour = Harbour::open();
    harbour.define_ships();
    let sail = |way: &Way, voyage: &str| {
        let mut command = Command::new(&python);
        command.args(["-m", "kopf", "run", "--standalone", "--namespace", way.name]).arg(beside("shipyard.py"));
        harbour.start(way, &format!("operator-{voyage}"), command.env("VOYAGE", voyage))
    };

    // Create and update.
    let mut operators = harbour.ways.each_ref().map(|way| sail(way, "1"));
    for way in &harbour.ways {
        harbour.ship(way, "argo", 3);
        harbour.shows(way, "get ship argo -o jsonpath={.status.launch}", "3");
        harbour.shows(way, "get configmap argo-log -o jsonpath={.data.masts}", "3");
        let finalizers = harbour.kubectl(way, "get ship argo -o jsonpath={.metadata.finalizers}");
        assert!(finalizers.contains("KopfFinalizerMarker"), "{finalizers}");
        harbour.ship(way, "argo", 4);
        harbour.shows(way, "get ship argo -o jsonpath={.status.refit}", "4");
    }

    // What changed while the operator was away is found on its return.
    operators.iter_mut().for_each(stop);
    for way in &harbour.ways {
        harbour.ship(way, "argo", 5);
    }
    let mut operators = harbour.ways.each_ref().map(|way| sail(way, "2"));
    for way in &harbour.ways {
        harbour.shows(way, "get ship argo -o jsonpath={.status.refit}/{.status.meet}", "5/2");
    }

    harbour.lose_leader_with_ships_under_way("launch", ["Launched", "Scuttled"]);
    operators.iter_mut().for_each(stop);
}

fn stop(operator: &mut Program) {
    operator.running.signal(Signal::SIGTERM);
    operator.finish();
}
