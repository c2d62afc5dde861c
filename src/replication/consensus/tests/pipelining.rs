//! Appends to a distant follower, which the test plays.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::watch;

use super::cluster::{Cluster, PATIENCE};
use crate::consensus::Inner;
use crate::formats::AppendResponse;
use crate::network::append_stream::{self, DISTANT, Outcome};
use crate::network::exits::Exits;
use crate::network::frame::{self, Kind};
use crate::network::message::{About, Features, Process, Request, Response};
use crate::network::peer::{Caller, Peers};
use crate::network::raft::Network;
use crate::network::transport::{Dialer, Stream};
use crate::raft_storage::snapshot_policy::Policy;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// A follower that accepts every append.
#[derive(Clone)]
struct Follower {
    /// Its response to a hello.
    welcome: Vec<u8>,
}

impl Follower {
    async fn serve(self, mut stream: DuplexStream) -> io::Result<()> {
        frame::read(&mut stream).await?;
        stream.write_all(&self.welcome).await?;
        while let Some(request) = frame::read(&mut stream).await? {
            let response = respond(request.message()?).await;
            stream.write_all(&frame::encode(Kind::Response, request.number, &response)?).await?;
        }
        Ok(())
    }
}

/// The response to a request, after the latency of a distant link.
async fn respond(request: Request) -> Response {
    tokio::time::sleep(DISTANT).await;
    match request {
        Request::AppendEntries(_) => Response::AppendEntries(Ok(AppendResponse::Success)),
        Request::Report(_) => Response::Report(Box::default()),
        _ => Response::Done,
    }
}

impl Dialer for Follower {
    fn connect<'a>(&'a self, _: u64, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let (near, far) = tokio::io::duplex(frame::BUFFER_BYTES);
        tokio::spawn(self.clone().serve(far));
        let near: Stream = Box::new(near);
        Box::pin(std::future::ready(Ok(near)))
    }
}

/// A second network of `leader`, in which every address leads to `follower`.
fn network(leader: &Inner, follower: Follower) -> Network {
    let caller = Caller {
        cluster: leader.cluster.clone(),
        id: leader.id,
        dialer: Arc::new(follower),
        removed: watch::channel(false).0,
        process: leader.peers.process().clone(),
        round_trip_max: PATIENCE,
        monitor: Arc::clone(&leader.monitor),
        exits: Exits::default(),
    };
    Network {
        peers: Peers::new(caller, leader.stopping.clone()),
        durability: Arc::default(),
        snapshots: Policy::new(leader.limits),
        counters: Arc::default(),
        heartbeat: leader.timers.heartbeat,
        snapshot_chunk_bytes: Arc::default(),
        append_deadline: PATIENCE,
        monitor: Arc::clone(&leader.monitor),
        findings: Arc::clone(&leader.findings),
        followers: Arc::default(),
    }
}

fn append(index: u64) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(LogId::new_term_index(1, index - 1)),
        entries: vec![Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Blank }],
        leader_commit: None,
    }
}

/// Sends three appends; returns how many did not wait for the response to the one before.
async fn pipelined(leader: &Inner, follower: Follower) -> u64 {
    let network = network(leader, follower);
    let (peer, client) = (network.peers.get(2, &leader.member.peer), network.client(2, &leader.member));
    testkit::until_async("a distant follower", async || peer.features().is_some() && peer.distance().is_some()).await;
    let outcomes: Vec<Outcome> = append_stream::run(&client, stream::iter([1, 2, 3].map(append))).collect().await;
    assert_eq!(outcomes.iter().filter(|outcome| matches!(outcome, Ok(Ok(_)))).count(), 3);
    network.counters.pipelined.load(Ordering::Relaxed)
}

#[test]
fn appends_are_not_pipelined_to_releases_that_reorder_requests() {
    let cluster = Cluster::new(1);
    let leader = cluster.nodes[0].live().consensus.inner();
    // On one thread, no response arrives between two appends that are sent without waiting.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let common = (Response::Done, About { level: 1 }, Process { incarnation: 2, address: "m2".into() });
    for (release, welcome, expected) in [
        ("without a level", frame::encode(Kind::Hello, 0, &Response::Done), 0),
        ("without features", frame::encode(Kind::Hello, 0, &common), 0),
        ("0.3.0", frame::encode(Kind::Hello, 0, &(&common, true)), 2),
        ("current", frame::encode(Kind::Hello, 0, &(&common, Features::ALL)), 2),
    ] {
        assert_eq!(runtime.block_on(pipelined(leader, Follower { welcome: welcome.unwrap() })), expected, "{release}");
    }
}
