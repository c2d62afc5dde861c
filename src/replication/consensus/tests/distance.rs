//! Masters that are far apart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use store::Proposer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::cluster::{Cluster, key, put, soon, wait_until};

/// Relays the connections of `listener` to the returned listener, with a delay in each direction.
pub async fn behind_relay(listener: TcpListener, delay: Duration) -> TcpListener {
    let inner = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = inner.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((caller, _)) = listener.accept().await {
            let Ok(callee) = TcpStream::connect(address).await else { return };
            let [(from_caller, to_caller), (from_callee, to_callee)] = [caller, callee].map(|stream| {
                stream.set_nodelay(true).unwrap();
                stream.into_split()
            });
            tokio::spawn(copy_delayed(from_caller, to_callee, delay));
            tokio::spawn(copy_delayed(from_callee, to_caller, delay));
        }
    });
    inner
}

async fn copy_delayed(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(1024);
    tokio::spawn(async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_ok()
        {}
    });
    while let Some((due, chunk)) = chunks.recv().await {
        sleep_until(due).await;
        if to.write_all(&chunk).await.is_err() {
            return;
        }
    }
}

#[test]
fn pipelined_writes_survive_the_death_of_the_leader() {
    let mut cluster = Cluster::distant(3, Duration::from_millis(15));
    let leader = cluster.wait_leader();
    let follower = cluster.followers_of(leader)[0];
    let writers: Vec<_> = (0..8_u128)
        .map(|writer| {
            let consensus = Arc::clone(&cluster.nodes[follower].live().consensus);
            cluster.nodes[follower].spawn(async move {
                // Writers that begin together would share every entry.
                tokio::time::sleep(Duration::from_millis(7) * u32::try_from(writer).unwrap()).await;
                for id in writer * 30..(writer + 1) * 30 {
                    consensus.propose(put(id, &format!("w{id}"), "1"), soon()).await.unwrap();
                }
            })
        })
        .collect();
    wait_until("appends are pipelined", || {
        cluster.running().any(|node| node.live().consensus.inner().counters.pipelined.load(Ordering::Relaxed) >= 20)
    });
    cluster.nodes[leader].kill();
    for writer in writers {
        cluster.nodes[follower].block_on(|_| writer).unwrap();
    }
    cluster.start(leader);
    let state = cluster.settle();
    assert!((0..240).all(|id| state.get(&key(&format!("w{id}"))).is_some()));
}

#[test]
fn followers_learn_of_pipelined_commits_without_a_heartbeat() {
    let cluster = Cluster::distant(3, Duration::from_millis(15));
    let leader = cluster.wait_leader();
    let consensus = Arc::clone(&cluster.nodes[leader].live().consensus);
    let writers: Vec<_> = (0..8_u128)
        .map(|writer| {
            let consensus = Arc::clone(&consensus);
            cluster.nodes[leader].spawn(async move {
                // Writers that begin together would share every entry.
                tokio::time::sleep(Duration::from_millis(4) * u32::try_from(writer).unwrap()).await;
                for id in writer * 10..(writer + 1) * 10 {
                    consensus.propose(put(id, &format!("w{id}"), "1"), soon()).await.unwrap();
                }
            })
        })
        .collect();
    consensus.inner().heartbeats_paused.store(true, Ordering::SeqCst);
    consensus.inner().raft.runtime_config().heartbeat(false);
    for writer in writers {
        cluster.nodes[leader].block_on(|_| writer).unwrap();
    }
    let term = cluster.term();
    wait_until("all have applied every write", || {
        cluster.running().all(|node| node.live().replica.current().len() == 80)
    });
    assert_eq!(cluster.term(), term, "no new leader announced the commit");
}
