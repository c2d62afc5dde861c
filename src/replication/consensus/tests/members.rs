//! Membership changes: masters that are added, removed, replaced or moved.

use std::sync::Arc;

use objects::records::removed_masters;
use state::{Change, Origin};
use store::Store;

use super::cluster::{Cluster, soon, wait_until};
use crate::{Consensus, Error, Member};

#[test]
fn second_master_becomes_a_voter_together_with_the_third() {
    let mut cluster = Cluster::new(1);
    cluster.join();
    cluster.nodes[0].write("a", "1").unwrap();
    assert_eq!(cluster.nodes[1].read("a"), Some("1".into()), "a learner serves, too");
    assert_eq!(cluster.voters(0), [1]);
    cluster.nodes[1].write("b", "1").unwrap();
    cluster.join();
    wait_until("all vote", || cluster.voters(1) == [1, 2, 3]);
}

#[test]
fn masters_that_join_late_get_a_snapshot() {
    let mut cluster = Cluster::with_snapshots(1, 20);
    for round in 0..150 {
        cluster.nodes[0].write(&format!("k{}", round % 30), &round.to_string()).unwrap();
    }
    wait_until("the log does not reach back to its beginning", || cluster.nodes[0].log_on_disk().0 > 60);
    for _ in 0..2 {
        let position = cluster.join();
        assert_eq!(cluster.nodes[position].read("k29"), Some("149".into()));
        assert_ne!(cluster.nodes[position].snapshots_installed(), 0);
    }
    wait_until("all vote", || cluster.voters(1) == [1, 2, 3]);
    cluster.settle();
}

#[test]
fn adding_a_member_is_idempotent_and_a_duplicate_id_is_rejected() {
    let cluster = Cluster::new(3);
    let follower = cluster.followers()[0];
    let known = cluster.nodes[2].member();
    cluster.nodes[follower].block_on(|node| async move { node.add_member(3, known).await }).unwrap();
    let [port] = base::ports::for_process().unwrap();
    let other = Member { name: "other".into(), peer: format!("127.0.0.1:{port}"), api: String::new() };
    let refused = cluster.nodes[follower].block_on(|node| async move { node.add_member(3, other).await });
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
}

#[test]
fn wiped_master_rejoins_under_a_new_id_and_replaces_its_old_member() {
    let mut cluster = Cluster::new(3);
    let gone = cluster.followers()[0];
    let gone_id = cluster.nodes[gone].id;
    let leader = cluster.wait_leader();
    cluster.nodes[leader].write("a", "1").unwrap();
    let position = cluster.add();
    let (id, name) = (cluster.nodes[position].id, format!("m{gone_id}"));
    let member = Member { name, ..cluster.nodes[position].member() };
    let join = |cluster: &Cluster| {
        let member = member.clone();
        cluster.nodes[leader].block_on(|node| async move { node.add_member(id, member).await })
    };
    let early = join(&cluster);
    assert!(matches!(&early, Err(Error::Unavailable(reason)) if reason.contains("another master named")), "{early:?}");
    cluster.nodes[gone].kill();
    wait_until("the old one counts as dead", || join(&cluster).is_ok());
    wait_until("it took the old place", || {
        let voters = cluster.voters(leader);
        voters.len() == 3 && voters.contains(&id) && !voters.contains(&gone_id)
    });
    assert_eq!(cluster.nodes[position].read("a"), Some("1".into()));
    let members = cluster.nodes[leader].live().consensus.status().members;
    assert!(members.iter().all(|member| member.id != gone_id), "{members:?}");
}

/// Whether all masters know where this one is.
fn is_found(cluster: &Cluster, position: usize) -> bool {
    let place = cluster.nodes[position].member().peer;
    let id = cluster.nodes[position].id;
    cluster.running().all(|node| {
        let status = node.live().consensus.status();
        let known =
            status.members.iter().any(|member| member.id == id && member.peer == place && member.moved_to.is_none());
        known && status.outdated_address.is_none()
    })
}

#[test]
fn master_restarted_at_a_new_address_rejoins_the_cluster() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let moved = cluster.followers_of(leader)[0];
    cluster.nodes[moved].kill();
    cluster.nodes[leader].write("a", "1").unwrap();
    cluster.start_elsewhere(moved);
    assert_eq!(cluster.nodes[moved].read("a"), Some("1".into()));
    cluster.nodes[moved].write("b", "1").unwrap();
    wait_until("all know its address", || is_found(&cluster, moved));
    assert_eq!(cluster.voters(leader), [1, 2, 3]);
    // From the log, also after a restart of the others.
    let other = (0..3).find(|position| ![leader, moved].contains(position)).expect("three masters");
    cluster.nodes[other].kill();
    cluster.nodes[leader].kill();
    cluster.start(other);
    assert_eq!(cluster.nodes[other].read("b"), Some("1".into()));
}

#[test]
fn masters_with_new_addresses_reconnect_through_the_one_that_kept_its_address() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].write("a", "1").unwrap();
    let stayed = cluster.wait_leader();
    let moved = cluster.followers();
    for position in &moved {
        cluster.nodes[*position].kill();
    }
    for position in &moved {
        cluster.start_elsewhere(*position);
    }
    for position in [moved[0], moved[1], stayed] {
        assert_eq!(cluster.nodes[position].read("a"), Some("1".into()));
        wait_until("all know its address", || is_found(&cluster, position));
    }
    cluster.settle();
}

#[test]
fn masters_that_all_moved_reconnect_through_configured_addresses() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].write("a", "1").unwrap();
    for position in 0..3 {
        cluster.nodes[position].kill();
    }
    cluster.other_masters = cluster.move_all();
    for position in 0..3 {
        cluster.start(position);
    }
    for position in 0..3 {
        assert_eq!(cluster.nodes[position].read("a"), Some("1".into()));
        wait_until("the log has its address", || is_found(&cluster, position));
    }
    cluster.settle();
}

#[test]
fn master_that_returns_to_its_original_address_is_contacted_there_again() {
    let mut cluster = Cluster::new(5);
    let [stays, moves, ..] = cluster.followers()[..] else { panic!("four followers") };
    (0..5).filter(|position| *position != stays).for_each(|position| cluster.nodes[position].kill());
    let (id, address) = (cluster.nodes[moves].id, cluster.nodes[moves].address);
    // Without a leader the log keeps its address.
    cluster.start_elsewhere(moves);
    wait_until("the other one calls it at the new address", || {
        let members = cluster.nodes[stays].live().consensus.status().members;
        members.iter().any(|member| member.id == id && member.moved_to.is_some())
    });
    cluster.nodes[moves].kill();
    cluster.nodes[moves].address = address;
    cluster.start(moves);
    wait_until("it is called at the old address", || is_found(&cluster, moves));
}

#[test]
fn dead_learner_is_replaced_by_a_new_member_with_the_same_name() {
    let mut cluster = Cluster::new(1);
    let dead = cluster.join();
    let name = cluster.nodes[dead].member().name;
    cluster.nodes[dead].kill();
    let new = cluster.add();
    let (id, member) = (cluster.nodes[new].id, Member { name, ..cluster.nodes[new].member() });
    wait_until("it is added", || {
        let member = member.clone();
        cluster.nodes[0].block_on(|node| async move { node.add_member(id, member).await.is_ok() })
    });
    wait_until("the dead one is no member", || {
        cluster.nodes[0].live().consensus.status().members.iter().map(|member| member.id).eq([1, id])
    });
}

#[test]
fn single_master_can_change_its_address() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].kill();
    cluster.start_elsewhere(0);
    wait_until("the log has its address", || is_found(&cluster, 0));
    cluster.join();
}

/// Records in the state that a master is removed.
async fn record(node: Arc<Consensus>, id: u64) -> Result<(), Error> {
    let object = removed_masters::record(id, "m", "u", base::clock::now()).expect("a record");
    let change = Change::Put { key: removed_masters::record_key(id), object: Arc::new(object) };
    let store = Store::new(Arc::clone(&node.inner().replica), node.clone());
    let written = store.transact(Origin::Client("t".into()), Vec::new(), vec![change], soon()).await;
    written.map(drop).map_err(|error| Error::Unavailable(error.to_string()))
}

/// Removes a master through the leader, and again when that has handed over.
fn remove(cluster: &Cluster, id: u64) -> Result<(), Error> {
    let ask = || {
        cluster.nodes[cluster.wait_leader()].block_on(move |node| async move {
            let recording = record(node.clone(), id);
            node.remove_member(id, recording, soon()).await
        })
    };
    let mut outcome = Ok(());
    wait_until("the removal is done or refused", || {
        outcome = ask();
        !matches!(outcome, Err(Error::Unavailable(_)))
    });
    outcome
}

#[test]
fn member_removal_that_would_lose_quorum_is_rejected() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let [dead, alive] = cluster.followers()[..] else { panic!("two followers") };
    let (dead_id, alive_id) = (cluster.nodes[dead].id, cluster.nodes[alive].id);
    cluster.nodes[dead].kill();
    wait_until("its silence is noticed", || {
        let members = cluster.nodes[leader].live().consensus.status().members;
        members.iter().any(|member| member.id == dead_id && member.last_contact_ms.is_none_or(|ms| ms > 2_100))
    });
    let refused = remove(&cluster, alive_id);
    assert!(
        matches!(&refused, Err(Error::Refused(reason)) if reason.contains("only 1 of the 2 remaining masters")),
        "{refused:?}"
    );
    remove(&cluster, dead_id).unwrap();
    wait_until("it is gone", || cluster.voters(alive).len() == 2);
    cluster.nodes[alive].write("a", "1").unwrap();
}

#[test]
fn removed_master_keeps_voting_until_the_quorum_no_longer_needs_it() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let [dead, removed] = cluster.followers()[..] else { panic!("two followers") };
    let id = cluster.nodes[removed].id;
    cluster.nodes[dead].kill();
    wait_until("its silence is noticed", || {
        let dead = cluster.nodes[dead].id;
        let members = cluster.nodes[leader].live().consensus.status().members;
        members.iter().any(|member| member.id == dead && member.last_contact_ms.is_none_or(|ms| ms > 2_100))
    });
    // As if the third one had died right after the removal was recorded.
    cluster.nodes[leader].block_on(move |node| record(node, id)).unwrap();
    for number in 0..20 {
        cluster.nodes[leader].write("a", &number.to_string()).expect("two of three are a majority");
    }
    assert_eq!(cluster.voters(leader).len(), 3);
    cluster.start(dead);
    wait_until("it is taken out", || !cluster.voters(leader).contains(&id));
    cluster.nodes[dead].write("b", "1").unwrap();
}

#[test]
fn a_removed_leader_hands_over_and_is_refused_from_then_on() {
    for masters in [3, 5] {
        remove_leader(masters);
    }
}

fn remove_leader(masters: u64) {
    let cluster = Cluster::new(masters);
    let removed = cluster.wait_leader();
    let id = cluster.nodes[removed].id;
    let others = cluster.followers();
    cluster.nodes[removed].write("a", "1").unwrap();
    remove(&cluster, id).unwrap();
    cluster.nodes[others[0]].write("b", "1").unwrap();
    assert_eq!(cluster.nodes[others[1]].read("a"), Some("1".into()));
    cluster.nodes[removed]
        .block_on(|node| async move { tokio::time::timeout_at(soon(), node.removed()).await })
        .expect("it is told");
    // It cannot return by naming its address.
    let member = cluster.nodes[removed].member();
    let refused = cluster.nodes[others[0]].block_on(move |node| async move { node.add_member(id, member).await });
    assert!(matches!(&refused, Err(Error::Refused(reason)) if reason.contains("was removed")), "{refused:?}");
    assert_eq!(cluster.voters(others[0]).len() as u64, masters - 1);
}

#[test]
fn a_master_that_was_replaced_is_refused_when_it_comes_back() {
    let mut cluster = Cluster::new(3);
    let (dead, through) = (cluster.followers()[0], cluster.followers()[1]);
    let (old, name) = (cluster.nodes[dead].id, cluster.nodes[dead].member().name);
    cluster.nodes[dead].kill();
    let new = cluster.add();
    let (id, member) = (cluster.nodes[new].id, Member { name, ..cluster.nodes[new].member() });
    wait_until("it is added", || {
        let member = member.clone();
        cluster.nodes[through].block_on(|node| async move { node.add_member(id, member).await.is_ok() })
    });
    wait_until("it votes in the place of the dead one", || {
        let voters = cluster.voters(through);
        voters.contains(&id) && !voters.contains(&old)
    });
    cluster.start(dead);
    cluster.nodes[dead]
        .block_on(|node| async move { tokio::time::timeout_at(soon(), node.removed()).await })
        .expect("it is told");
}
