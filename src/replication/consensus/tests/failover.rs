//! Failover: masters that die, freeze, restart or transfer leadership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use state::{Origin, Refusal};
use store::{Error, Proposer};

use super::cluster::{Cluster, put, soon, wait_until};
use crate::Role;

#[test]
fn writes_continue_after_leader_failure_and_the_old_leader_rejoins() {
    let mut cluster = Cluster::new(3);
    let first = cluster.wait_leader();
    cluster.nodes[first].write("before", "1").unwrap();
    for round in 0..3 {
        let leader = cluster.wait_leader();
        let term = cluster.term();
        cluster.nodes[leader].kill();
        let name = format!("during{round}");
        for node in cluster.running() {
            node.write(&name, "1").unwrap();
        }
        assert!(cluster.term() <= term + 3, "from term {term} to {}", cluster.term());
        assert_eq!(cluster.followers().len(), 1);
        cluster.start(leader);
        assert_eq!(cluster.nodes[leader].read(&name), Some("1".into()), "what it missed is there when it answers");
        assert_eq!(cluster.nodes[leader].read("before"), Some("1".into()));
    }
    cluster.settle();
}

#[test]
fn full_cluster_restart_loses_no_data() {
    let mut cluster = Cluster::new(3);
    cluster.wait_leader();
    for round in 0..20 {
        cluster.nodes[round % 3].write(&format!("k{round}"), "1").unwrap();
    }
    let before = cluster.settle();
    for node in &mut cluster.nodes {
        node.kill();
    }
    for position in 0..3 {
        cluster.start(position);
    }
    assert_eq!(cluster.nodes[1].read("k19"), Some("1".into()));
    let after = cluster.settle();
    assert_eq!((after.revision(), after.chain()), (before.revision(), before.chain()));
    wait_until("a restarted leader leads again", || {
        cluster.settle().tenure().unwrap().token > before.tenure().unwrap().token
    });
}

#[test]
fn single_master_serves_its_data_promptly_after_a_restart() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].write("a", "1").unwrap();
    for _ in 0..3 {
        cluster.nodes[0].kill();
        let began = Instant::now();
        cluster.start(0);
        assert_eq!(cluster.nodes[0].read("a"), Some("1".into()));
        assert!(began.elapsed() < Duration::from_secs(10));
        cluster.nodes[0].block_on(|node| async move { node.initialize().await }).unwrap();
    }
}

#[test]
fn a_lagging_follower_gets_a_snapshot() {
    let mut cluster = Cluster::with_snapshots(3, 20);
    cluster.wait_leader();
    let behind = cluster.followers()[0];
    cluster.nodes[behind].kill();
    let leader = cluster.wait_leader();
    for round in 0..150 {
        cluster.nodes[leader].write(&format!("k{}", round % 30), &round.to_string()).unwrap();
    }
    wait_until("the log is purged", || cluster.nodes[leader].log_on_disk().0 > 60);
    cluster.start(behind);
    assert_eq!(cluster.nodes[behind].read("k29"), Some("149".into()));
    assert_ne!(cluster.nodes[behind].snapshots_installed(), 0);
    cluster.settle();
    // The snapshot is on its own disk, and it can lead with it.
    cluster.nodes[leader].write("later", "1").unwrap();
    cluster.nodes[behind].kill();
    cluster.start(behind);
    assert_eq!(cluster.nodes[behind].read("later"), Some("1".into()));
    cluster.nodes[leader].kill();
    assert_eq!(cluster.nodes[behind].read("k29"), Some("149".into()));
    cluster.start(leader);
    cluster.settle();
}

#[test]
fn restarted_follower_causes_no_election() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let (token, term) = (cluster.nodes[leader].token(), cluster.term());
    for round in 0..2 {
        for follower in cluster.followers_of(leader) {
            cluster.nodes[follower].kill();
            cluster.nodes[leader].write("a", "1").unwrap();
            cluster.start(follower);
            // With and without writes: several of its own election timeouts.
            let until = Instant::now() + Duration::from_millis(1_200);
            while Instant::now() < until {
                if round == 0 {
                    cluster.nodes[leader].write("b", "1").unwrap();
                }
                assert_eq!((cluster.nodes[leader].token(), cluster.term()), (token, term));
                std::thread::sleep(Duration::from_millis(5));
            }
            wait_until("it follows", || cluster.nodes[follower].role() == Role::Follower);
            assert_eq!(cluster.nodes[follower].live().consensus.status().leader, Some(cluster.nodes[leader].id));
            assert_eq!(cluster.nodes[follower].read("a"), Some("1".into()));
        }
    }
    cluster.settle();
}

#[test]
fn frozen_follower_causes_no_election() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let (token, term) = (cluster.nodes[leader].token(), cluster.term());
    let frozen = cluster.followers()[0];
    let declined = |position: usize| cluster.nodes[position].live().consensus.status().term;
    let hold = cluster.nodes[frozen].freeze();
    let until = Instant::now() + Duration::from_millis(1_500);
    let mut writes = 0;
    while Instant::now() < until {
        cluster.nodes[leader].write("a", &writes.to_string()).unwrap();
        writes += 1;
    }
    drop(hold);
    let last = (writes - 1).to_string();
    assert_eq!(cluster.nodes[frozen].read("a"), Some(last.into()));
    // Several of its own election timeouts after the thaw.
    let until = Instant::now() + Duration::from_millis(1_500);
    while Instant::now() < until {
        cluster.nodes[leader].write("b", "1").unwrap();
    }
    assert_eq!((cluster.nodes[leader].token(), declined(leader), declined(frozen)), (token, term, term));
    assert_eq!(cluster.nodes[frozen].role(), Role::Follower);
}

#[test]
fn a_frozen_leader_is_replaced_and_its_writes_are_fenced() {
    let cluster = Cluster::new(3);
    let old = cluster.wait_leader();
    let token = cluster.nodes[old].token().unwrap();
    let others = cluster.followers();
    let hold = cluster.nodes[old].freeze();
    wait_until("another one leads", || others.iter().any(|position| cluster.nodes[*position].token().is_some()));
    for position in &others {
        cluster.nodes[*position].write("during", "1").unwrap();
    }
    let mut stale = put(1, "stale", "1");
    stale.origin = Origin::Leader(token);
    let consensus = cluster.nodes[old].live().consensus.clone();
    let late = cluster.nodes[old].spawn(async move { consensus.propose(stale, soon()).await });
    drop(hold);
    let outcome = cluster.nodes[old].block_on(|_| late).unwrap();
    // If the old leader appends it before it learns of the new one, it cannot know that it was not committed.
    let fenced = Error::Refused(Refusal::Fenced(token));
    assert!([Error::Unknown(fenced.to_string()), fenced].contains(&outcome.unwrap_err()));
    wait_until("it follows", || cluster.nodes[old].role() == Role::Follower);
    assert_eq!(cluster.nodes[old].read("during"), Some("1".into()), "no stale read after the thaw");
    assert_eq!(cluster.nodes[old].read("stale"), None);
    cluster.settle();
}

#[test]
fn reads_and_writes_fail_without_a_quorum() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    for follower in cluster.followers() {
        cluster.nodes[follower].kill();
    }
    wait_until("the tenure is over", || cluster.nodes[leader].token().is_none());
    let node = &cluster.nodes[leader];
    let soon = || tokio::time::Instant::now() + Duration::from_millis(300);
    let write = node.block_on(|node| async move { node.propose(put(1, "a", "1"), soon()).await });
    assert!(matches!(write, Err(Error::Unavailable(_))), "{write:?}");
    let read = node.block_on(|node| async move { node.read_barrier(soon()).await });
    assert!(matches!(read, Err(Error::Unavailable(_))), "{read:?}");
    assert!(!node.live().consensus.status().quorum);
    let back = (leader + 1) % 3;
    cluster.start(back);
    cluster.nodes[leader].write("a", "2").unwrap();
    assert_eq!(cluster.nodes[back].read("a"), Some("2".into()));
}

/// A leader whose appends reach no other master, though all other messages do: it has the longest log, so the other
/// master cannot take over.
#[test]
fn write_that_a_follower_ignores_in_one_term_commits_in_a_later_term() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let (other, third) = (cluster.followers()[0], cluster.followers()[1]);
    cluster.nodes[third].kill();
    let term = cluster.term();
    cluster.nodes[other].live().consensus.inner().ignored_term.store(term, Ordering::SeqCst);
    // Only into the leader's log.
    let consensus = cluster.nodes[leader].live().consensus.clone();
    let writing = cluster.nodes[leader].spawn(async move { consensus.propose(put(1, "a", "1"), soon()).await });
    cluster.nodes[leader].block_on(|_| writing).unwrap().unwrap();
    assert!(cluster.term() > term);
    assert_eq!(cluster.nodes[other].read("a"), Some("1".into()));
}

/// One master has failed in an election, so its term is the newest; another one has an entry that it lacks. Each would
/// refuse the other for ever if the second could not adopt the term of the first.
#[test]
fn longest_log_wins_although_another_master_has_a_newer_term() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let (behind, other) = (cluster.followers()[0], cluster.followers()[1]);
    let term = cluster.term();
    cluster.nodes[behind].live().consensus.inner().ignored_term.store(term, Ordering::SeqCst);
    cluster.nodes[leader].write("a", "1").unwrap();
    cluster.nodes[behind].block_on(|node| async move { node.inner().raft.trigger().elect().await.unwrap() });
    wait_until("it has held an election", || cluster.nodes[behind].live().consensus.status().term > term);
    wait_until("the other one has the entry", || {
        let last = |position: usize| cluster.nodes[position].live().consensus.inner().last_log_id();
        last(other) == last(leader)
    });
    assert_eq!(cluster.nodes[leader].live().consensus.status().term, term);
    cluster.nodes[leader].kill();
    assert_eq!(cluster.nodes[other].read("a"), Some("1".into()));
    assert_eq!(cluster.wait_leader(), other);
}

/// Where processors are busy, answers to appends take a multiple of a heartbeat. That is no failure.
#[test]
fn slow_responses_to_appends_cause_no_election() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let (token, term) = (cluster.nodes[leader].token(), cluster.term());
    for follower in cluster.followers() {
        cluster.nodes[follower].live().consensus.inner().append_delay_ms.store(500, Ordering::SeqCst);
    }
    let until = Instant::now() + Duration::from_secs(4);
    let mut writes = 0;
    while writes < 5 || Instant::now() < until {
        cluster.nodes[leader].write("a", &writes.to_string()).unwrap();
        writes += 1;
        assert_eq!((cluster.nodes[leader].token(), cluster.term()), (token, term), "after {writes} writes");
    }
}

#[test]
fn write_is_applied_once_despite_clock_skew() {
    let mut cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let others = cluster.followers();
    let write = |cluster: &Cluster, position: usize, clock_hours: u64, id: u128, data: &str| {
        let mut transaction = put(id, "a", data);
        transaction.at_ms = 1_700_000_000_000 + 3_600_000 * clock_hours;
        cluster.nodes[position].propose(transaction).unwrap()
    };
    let first = write(&cluster, others[0], 5, 77, "first");
    write(&cluster, others[1], 9, 78, "second");
    write(&cluster, leader, 1, 79, "third");
    cluster.nodes[leader].kill();
    // The answer was lost with the leader, so the write is repeated.
    assert_eq!(write(&cluster, others[0], 5, 77, "first"), first);
    assert_eq!(cluster.nodes[others[1]].read("a"), Some("third".into()));
    cluster.settle();
}

#[test]
fn leadership_transfer_pauses_writes_only_briefly() {
    let cluster = Cluster::new(3);
    let leader = cluster.wait_leader();
    let term = cluster.term();
    // A leader that is younger than the election timeout cannot be voted out, not even by itself.
    let settled = Instant::now() + Duration::from_millis(400);
    while Instant::now() < settled {
        cluster.nodes[leader].write("warm", "1").unwrap();
    }
    let follower = cluster.followers()[0];
    let consensus = cluster.nodes[follower].live().consensus.clone();
    let done = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&done);
    let writing = cluster.nodes[follower].spawn(async move {
        let (mut gap, mut last, mut id) = (Duration::ZERO, Instant::now(), 1_u128 << 90);
        while !stop.load(Ordering::SeqCst) {
            id += 1;
            consensus.propose(put(id, "w", &id.to_string()), soon()).await.unwrap();
            gap = gap.max(last.elapsed());
            last = Instant::now();
        }
        gap
    });
    cluster.nodes[leader].block_on(|node| async move { node.transfer_leadership(soon()).await }).unwrap();
    let known = cluster.nodes[leader].live().consensus.inner().raft.metrics().borrow().current_leader;
    assert!(known.is_some_and(|id| id != cluster.nodes[leader].id), "it ends once another one leads: {known:?}");
    cluster.nodes[leader].block_on(|node| async move { node.shutdown().await });
    wait_until("another one leads", || {
        cluster.followers_of(leader).iter().any(|position| cluster.nodes[*position].token().is_some())
    });
    cluster.nodes[follower].write("after", "1").unwrap();
    done.store(true, Ordering::SeqCst);
    let gap = cluster.nodes[follower].block_on(|_| writing).unwrap();
    // Votes and the first entries take some eight syncs in sequence, whose time on a slow disk does not count.
    let sync_us = cluster.running().map(|node| node.live().consensus.status().fsync_p99_us).max().unwrap();
    let bound = Duration::from_millis(900) + 8 * Duration::from_micros(sync_us.min(250_000));
    assert!(gap < bound, "writes paused for {gap:?}; at most {bound:?} are fine, with syncs of {sync_us} us");
    assert!(cluster.nodes[follower].live().consensus.status().term <= term + 2);
}

/// A new leader rejects candidates for a while. An election then would only cost it leadership, and no master would
/// lead.
#[test]
fn new_leader_transfers_leadership_in_one_election() {
    let mut cluster = Cluster::new(3);
    let first = cluster.wait_leader();
    cluster.nodes[first].kill();
    let leader = cluster.wait_leader();
    let (term, successor) = (cluster.term(), cluster.followers_of(leader)[0]);
    cluster.nodes[leader].block_on(|node| async move { node.transfer_leadership(soon()).await }).unwrap();
    wait_until("the other one leads", || cluster.nodes[successor].token().is_some());
    assert_eq!(cluster.term(), term + 1);
}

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
    node.block_on(|_| writing).unwrap();
}
