//! Damaged snapshot files, and logs as earlier releases have left them.

use database::{Batch, Durability, Storage};
use state::Command;

use super::cluster::{Cluster, put, wait_until};
use crate::types::Payload;

/// A disk that gives back something else than was written must not reach another master, nor end this one.
#[test]
fn snapshot_corrupted_on_disk_is_rebuilt() {
    for place in [None, Some(20)] {
        let mut cluster = Cluster::with_snapshots(3, 20);
        let behind = cluster.followers()[0];
        cluster.nodes[behind].kill();
        let leader = cluster.wait_leader();
        // So that the snapshot has several chunks.
        let large = ["x", "y", "z"].map(|name| (name, name.repeat(900_000)));
        large.iter().for_each(|(name, data)| drop(cluster.nodes[leader].write(name, data).unwrap()));
        let mut round = 0;
        wait_until("the log no longer reaches back", || {
            round += 1;
            cluster.nodes[leader].write(&format!("k{}", round % 30), &round.to_string()).unwrap();
            round > 150 && cluster.nodes[leader].first_entry() > 60
        });
        cluster.nodes[leader].write("last", "1").unwrap();
        cluster.nodes[leader].damage_snapshot(place);
        cluster.start(behind);
        assert_eq!(cluster.nodes[behind].read("last"), Some("1".into()), "damaged at {place:?}");
        assert_ne!(cluster.nodes[behind].snapshots_installed(), 0);
        assert!(large.into_iter().all(|(name, data)| cluster.nodes[behind].read(name) == Some(data.into())));
        for node in &cluster.nodes {
            assert!(node.fatal.lock().unwrap().is_empty(), "damaged at {place:?}: {:?}", node.fatal);
        }
        cluster.settle();
    }
}

/// Releases up to 0.3.0 purged the log before they had installed a snapshot, and then acknowledged further entries.
#[test]
fn follower_whose_log_was_purged_beyond_its_state_catches_up() {
    let mut cluster = Cluster::new(3);
    let (leader, behind) = (cluster.wait_leader(), cluster.followers()[0]);
    cluster.nodes[behind].kill();
    (0..5).for_each(|round| drop(cluster.nodes[leader].write("a", &round.to_string()).unwrap()));
    let purged = cluster.nodes[leader].live().consensus.inner().last_log_id().unwrap();
    let mut batch = Batch::new();
    batch.purge(purged.index, crate::formats::encode("the last purged log id", &purged).unwrap());
    Storage::open(&cluster.nodes[behind].dir).unwrap().write(&batch, Durability::Synced).unwrap();
    cluster.nodes[leader].write("b", "1").unwrap();
    cluster.start(behind);
    assert_eq!(cluster.nodes[behind].read("a"), Some("4".into()));
    wait_until("it votes again", || !cluster.nodes[behind].live().consensus.status().rolled_back);
    cluster.settle();
}

/// Release 0.3.0 accepted entries that exceed its own limit for a message.
#[test]
fn entry_above_the_frame_limit_of_earlier_releases_replicates_by_log_and_by_snapshot() {
    let mut cluster = Cluster::with_snapshots(3, 20);
    let behind = cluster.followers()[0];
    cluster.nodes[behind].kill();
    let payload = Payload::new(Command::Transact(vec![put(1, "large", &"x".repeat(5 << 20))])).unwrap();
    cluster.nodes[cluster.wait_leader()]
        .block_on(|node| async move { node.inner().raft.client_write(payload).await })
        .unwrap();
    assert!(cluster.running().all(|node| node.read("large").is_some()));
    wait_until("the log no longer has the entry", || {
        let leader = &cluster.nodes[cluster.wait_leader()];
        leader.write("small", &base::random::uid()).is_ok() && leader.first_entry() > 40
    });
    cluster.start(behind);
    assert!(cluster.nodes[behind].read("large").is_some());
    assert_ne!(cluster.nodes[behind].snapshots_installed(), 0);
}
