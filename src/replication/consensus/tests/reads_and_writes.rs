//! Reads and writes of a healthy cluster.

use state::{Change, Origin, Precondition, Refusal};
use store::{Error, NodeHeartbeat, Proposer, TRANSACTION_BYTES_MAX};

use super::cluster::{Cluster, key, put, soon, transaction, wait_until};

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

#[test]
fn proposals_are_committed_rejected_or_deduplicated_through_leader_and_follower() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let follower = cluster.followers()[0];
    for position in [leader, follower] {
        let node = &cluster.nodes[position];
        let name = format!("x{position}");
        let create = |id| {
            let client = Origin::Client("t".into());
            let mut create = put(id, &name, "1");
            create.preconditions = vec![Precondition::Absent(key(&name))];
            assert_eq!(create.origin, Origin::Client("test".into()));
            create.origin = client;
            create
        };
        let first = node.propose(create(1000 + position as u128)).unwrap();
        let refused = node.propose(create(2000 + position as u128)).unwrap_err();
        assert_eq!(refused, Error::Refused(Refusal::AlreadyExists(key(&name))));
        for again in [leader, follower] {
            let repeated = cluster.nodes[again].propose(create(1000 + position as u128)).unwrap();
            assert_eq!(repeated, first, "a repeat under the same request id is not done twice");
        }
        let huge = put(3000, "huge", &"x".repeat(TRANSACTION_BYTES_MAX));
        assert!(matches!(node.propose(huge), Err(Error::TooLarge { .. })));
        let large = put(4000 + position as u128, "large", &"x".repeat(TRANSACTION_BYTES_MAX - 1000));
        node.propose(large).unwrap();
        let delete = vec![Change::Delete { key: key(&name) }];
        node.propose(transaction(5000 + position as u128, Origin::Node("n".into()), Vec::new(), delete)).unwrap();
    }
    cluster.settle();
}

#[test]
fn heartbeats_reach_the_leader_through_any_master() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    cluster.nodes[leader].live().liveness.suspect("silent");
    for (position, node) in cluster.nodes.iter().enumerate() {
        let probes = Some(store::RouterProbes::default());
        let heartbeat = NodeHeartbeat { node: format!("n{position}"), uid: "u".into(), probes };
        let to_probe = node.block_on(|consensus| async move { consensus.heartbeat(heartbeat, soon()).await }).unwrap();
        assert_eq!(to_probe, ["silent"]);
    }
    for position in 0..3 {
        assert!(cluster.nodes[leader].live().liveness.has_heartbeat(&format!("n{position}"), "u"));
    }
}

#[test]
fn usage_is_recorded_and_read_through_any_master() {
    use store::usage::{NodeUsage, UsageReport, UsageRequest};
    let cluster = Cluster::new(3);
    cluster.wait_leader();
    let usage = Some(NodeUsage { timestamp_ms: 1, window_ms: 2, cpu_nanocores: 3, memory_bytes: 4 });
    for (position, node) in cluster.nodes.iter().enumerate() {
        let request = UsageRequest::Record(UsageReport { node: format!("n{position}"), usage, pods: Vec::new() });
        node.block_on(|consensus| async move { consensus.usage(request, soon()).await }).unwrap();
    }
    for node in &cluster.nodes {
        let request = UsageRequest::Nodes(["n0", "n1", "other", "n2"].map(String::from).into());
        let response = node.block_on(|consensus| async move { consensus.usage(request, soon()).await }).unwrap();
        assert_eq!(response.nodes, [usage, usage, None, usage]);
    }
}

#[test]
fn compaction_reaches_every_master() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let revision = cluster.nodes[leader].write("a", "1").unwrap().revision();
    cluster.nodes[leader].write("a", "2").unwrap();
    cluster.nodes[leader].block_on(|node| async move { node.compact(revision).await }).unwrap();
    wait_until("all have compacted", || {
        cluster.running().all(|node| node.live().replica.current().compacted() == revision)
    });
    let follower = cluster.followers()[0];
    let refused = cluster.nodes[follower].block_on(|node| async move { node.compact(revision).await });
    assert!(matches!(refused, Err(Error::Unavailable(_))), "{refused:?}");
}
