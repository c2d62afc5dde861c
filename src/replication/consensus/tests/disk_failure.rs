//! An error of the real disk, and a panic of openraft: the master ends, with a message that names the cause.

use std::time::Duration;

use store::Proposer;

use super::cluster::{Cluster, PATIENCE, put, wait_until};

#[test]
fn disk_failure_stops_the_master() {
    let cluster = Cluster::new(1);
    cluster.wait_leader();
    let node = &cluster.nodes[0];
    node.break_disk();
    let consensus = node.live().consensus.clone();
    let writing = node.spawn(async move {
        for id in 1.. {
            let big = put(id, "big", &format!("{id}-{}", "x".repeat(1 << 20)));
            let soon = tokio::time::Instant::now() + Duration::from_secs(2);
            if consensus.propose(big, soon).await.is_err() {
                return;
            }
        }
    });
    wait_until("the process has to end", || !node.fatal.lock().unwrap().is_empty());
    let reason = node.fatal.lock().unwrap()[0].clone();
    assert!(reason.contains("No such file or directory"), "{reason}");
    node.block_on(|_| writing).unwrap();
}

#[test]
fn salvage_tells_when_a_database_that_outlasts_the_shutdown_has_closed() {
    let mut cluster = Cluster::new(1);
    cluster.wait_leader();
    let node = &mut cluster.nodes[0];
    node.break_disk();
    // The node's own handle keeps the database open, as a slow snapshot would.
    let salvage = node.block_on(|node| async move { node.shutdown().await }).expect("a salvage");
    assert!(!salvage.former_database().wait(Duration::ZERO));
    node.kill();
    assert!(salvage.former_database().wait(PATIENCE));
}

#[test]
fn panic_of_openraft_stops_the_master() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[cluster.wait_leader()];
    node.block_on(|node| async move { node.inner().raft.external_request(|_| panic!("injected")).await }).unwrap();
    wait_until("the process has to end", || !node.fatal.lock().unwrap().is_empty());
    let reason = node.fatal.lock().unwrap()[0].clone();
    assert!(reason.starts_with("openraft has stopped") && reason.contains("panicked"), "{reason}");
}

#[test]
fn exit_names_the_storage_error_that_openraft_has_lost() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[cluster.wait_leader()];
    node.live().consensus.inner().durability.fail("entry 7 is damaged");
    node.block_on(|node| async move { node.inner().raft.external_request(|_| panic!("injected")).await }).unwrap();
    wait_until("the process has to end", || !node.fatal.lock().unwrap().is_empty());
    let reason = node.fatal.lock().unwrap()[0].clone();
    assert!(reason.contains("entry 7 is damaged"), "{reason}");
}
