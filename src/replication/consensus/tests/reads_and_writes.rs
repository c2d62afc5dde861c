//! Reads and writes of a healthy cluster, over TLS and on RocksDB.

use super::cluster::Cluster;

#[test]
fn three_masters_all_accept_writes_and_return_the_same_reads() {
    let cluster = Cluster::new(3);
    cluster.wait_leader();
    for (position, node) in cluster.nodes.iter().enumerate() {
        let name = format!("a{position}");
        let committed = node.write(&name, "1").unwrap();
        let own = node.live().replica.current();
        assert!(own.revision() >= committed.revision(), "a master has applied what it acknowledges");
        for other in &cluster.nodes {
            assert_eq!(other.read(&name), Some("1".into()), "and so has any other, after a linearizable read");
        }
    }
    let state = cluster.settle();
    assert_eq!(state.len(), 3);
    let status = cluster.nodes[0].live().consensus.status();
    assert!(status.quorum && status.members.len() == 3 && status.last_applied > 0);
    let text = cluster.nodes[0].live().consensus.metrics();
    assert!(text.contains("barque_log_fsync_seconds_count"), "{text}");
}
