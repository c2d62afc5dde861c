//! kube-rs, client and controller runtime in Rust: runs the program in `controller/`.

use std::process::Command;

use nix::sys::signal::Signal;
use testkit::require;

use super::Harbour;

#[test]
fn a_kube_rs_controller_works_through_the_leaders_death() {
    require!(let Some(controller) = harness::fetched_client("ship-controller"), "ship-controller, which `make test-full` builds");
    let harbour = Harbour::open();
    harbour.define_ships();
    let mut controllers = harbour
        .ways
        .each_ref()
        .map(|way| harbour.start(way, "ship-controller", Command::new(&controller).arg(way.name)));
    for way in &harbour.ways {
        harbour.ship(way, "argo", 3);
        harbour.shows(way, "get ship argo -o jsonpath={.status.fitted}", "3");
        // An object that it owns and that was deleted is there again.
        harbour.kubectl(way, "delete configmap argo-log");
        harbour.shows(way, "get configmap argo-log -o jsonpath={.data.masts}", "3");
    }
    harbour.lose_leader_with_ships_under_way("fitted", ["Fitted", "Scuttled"]);
    for controller in &mut controllers {
        controller.running.signal(Signal::SIGTERM);
        controller.finish();
    }
}
