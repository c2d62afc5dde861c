//! Restores whose command or leader dies, and that are repeated. `chaos restore` has the deaths during transfers.

use std::fs;

use harness::s3::{self, Behavior};
use nix::sys::signal::Signal;
use serde_json::json;
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop};

const RESTORE: &str = "restore pvc/data-db-0 -n shop";

#[test]
fn restore_survives_its_command_and_the_leader_and_is_not_done_twice() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(3, 1);
    let kill_leader = || {
        let pid = until("a leader", || shop.cluster.leader().ok()).pid;
        shop.cluster.signal(pid, Signal::SIGKILL).and_then(|()| shop.cluster.ended(pid)).unwrap();
        shop.cluster.up().unwrap();
    };
    // A plain directory can hold more than its claim requests.
    fs::write(shop.volume("shop", CLAIM).join("large"), vec![1; 17 << 20]).unwrap();
    shop.back_up();
    shop.write("unsaved");
    // This pod keeps the restore at its first step.
    shop.mount(CLAIM);
    let mut command = shop.cluster.administer_in_background(&format!("{RESTORE} --size 64Mi")).unwrap();
    until("its progress", || command.log().contains("waits for you to delete pod"));
    command.kill().unwrap();
    kill_leader();

    let mut command = shop.cluster.administer_in_background(RESTORE).unwrap();
    until("the plan", || command.log().contains("64.0"));
    shop.server.proxy.set(Behavior::Hold(&["get ", "claims/", "/data/", "range:"]));
    shop.kubectl("delete pod data-db-0");
    shop.server.proxy.await_request().unwrap();
    assert_eq!(command.ended().unwrap(), None, "{}", command.log());
    command.kill().unwrap();
    shop.server.proxy.set(Behavior::Pass);
    kill_leader();
    until("the end of the restore", || shop.subject(CLAIM)["restored"].is_string());
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "first");

    // The request of a repeated command whose question was answered only now.
    shop.write("later");
    let (claim, file) = (shop.subject(CLAIM), shop.server.file("request.json"));
    let request =
        json!({"restore": {"target": claim, "source": claim, "snapshot": claim["restored"], "resumes": true}});
    fs::write(&file, request.to_string()).unwrap();
    shop.kubectl(&format!("create --raw /barque/v1/backup-store -f {}", file.display()));
    assert!(shop.subject(CLAIM)["restore"].is_null());
    assert!(shop.ok(RESTORE).contains("restored already"));
    shop.back_up();
    shop.refused(&format!("{RESTORE} --at 2999-01-01"), "pass --again");
    assert_eq!(shop.read("shop", CLAIM), "later");
}
