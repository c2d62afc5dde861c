//! Sends a snapshot to a follower, in chunks.
//!
//! The whole file is checked first, so that damage of this master's disk never reaches another one. That is done only
//! once the follower has answered an empty chunk: a follower that is down must cost next to nothing.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

use super::link::CallError;
use super::message::{Request, Response};
use super::peer::Peer;
use super::raft::Network;
use crate::formats::{Chunk, RemoteError, SnapshotHeader};
use crate::raft_storage::snapshot::last_index;
use crate::types::{Snapshot, Vote};

/// Deadline for one chunk; the last one includes writing the whole state.
const CHUNK_DEADLINE: Duration = Duration::from_secs(60);
/// How long a chunk waits for a connection, and the least time that a failed attempt takes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The wait after a follower has refused the data of a snapshot, as with a full disk, doubles at most so often.
const RETRY_DOUBLINGS: u32 = 6;
/// How often a chunk is sent when the connection breaks; after that the snapshot begins again.
const ATTEMPTS_MAX: u32 = 4;

/// A follower that is sent a snapshot.
pub struct SnapshotSender<'a> {
    pub network: &'a Network,
    pub target: u64,
    pub peer: &'a Peer,
    /// The vote with which this master leads.
    pub vote: Vote,
}

impl SnapshotSender<'_> {
    /// Returns the follower's vote: that of this master if it has installed the snapshot, or a higher one.
    ///
    /// # Errors
    /// The reason why it has to be tried again.
    pub async fn send(&self, snapshot: Snapshot) -> Result<Vote, String> {
        if self.peer.connected_since().is_none() {
            // The next attempt begins with the snapshot that is the newest by then.
            drop(timeout(RETRY_AFTER, self.peer.connected()).await);
            return Err("the follower is not connected".into());
        }
        let retry_at = Instant::now() + RETRY_AFTER;
        let sent = self.send_chunks(snapshot).await;
        if sent.is_err() {
            sleep_until(retry_at).await;
        }
        sent
    }

    async fn send_chunks(&self, Snapshot { meta, snapshot: mut file }: Snapshot) -> Result<Vote, String> {
        let header = SnapshotHeader::new(meta);
        let mut vote = self.send_chunk(&header, 0, Vec::new(), false).await?;
        self.network.followers.record_snapshot(self.target, self.vote, last_index(&header.meta), file.size());
        file.verify()
            .await
            .inspect_err(|error| warn!(error, "failed to verify the latest snapshot, building a new one"))?;
        file.rewind().await.map_err(|error| error.to_string())?;
        let mut offset = 0;
        // Votes of one term for different masters are not ordered.
        while offset < file.size() && vote.partial_cmp(&self.vote) != Some(std::cmp::Ordering::Greater) {
            let length = self.network.snapshot_chunk_bytes.load(Ordering::Relaxed).min(file.size() - offset);
            let mut data = vec![0; usize::try_from(length).map_err(|error| error.to_string())?];
            file.read_exact(&mut data).await.map_err(|error| format!("failed to read {file:?}: {error}"))?;
            vote = self.send_chunk(&header, offset, data, offset + length == file.size()).await?;
            self.network.followers.record_progress(self.target, self.vote);
            offset += length;
        }
        if vote >= self.vote { Ok(vote) } else { Err(format!("the follower has answered with the vote {vote}")) }
    }

    /// Each attempt reads the whole snapshot. A follower that is restarted is tried again at once.
    async fn back_off(&self, error: &RemoteError) -> String {
        let delay =
            RETRY_AFTER * (1 << self.network.followers.record_refusal(self.target, self.vote).min(RETRY_DOUBLINGS));
        warn!(peer = self.target, %error, retry_in = ?delay, "a follower failed to store a snapshot; check its disk");
        drop(timeout(delay, self.peer.disconnected()).await);
        error.to_string()
    }

    async fn send_chunk(
        &self,
        header: &SnapshotHeader,
        offset: u64,
        data: Vec<u8>,
        done: bool,
    ) -> Result<Vote, String> {
        let chunk = Chunk { vote: self.vote, header: header.clone(), offset, data, done };
        let (request, mut attempts) = (Request::InstallSnapshot(chunk), 1);
        loop {
            self.network.check(self.target, self.vote)?;
            // The follower would side with this master, and the two would outvote one that may be right.
            if self.network.findings.is_disputed() {
                return Err("the state of this master differs from that of another".into());
            }
            timeout(RETRY_AFTER, self.peer.connected()).await.map_err(|_| "the follower is not connected")?;
            let answer = async { self.peer.send(&request, Instant::now() + CHUNK_DEADLINE).await?.response().await };
            match answer.await {
                Ok(Response::InstallSnapshot(Ok(vote))) => return Ok(vote),
                Ok(Response::InstallSnapshot(Err(error @ RemoteError::Failure(_)))) => {
                    return Err(self.back_off(&error).await);
                }
                Ok(other) => return Err(format!("the follower refused a snapshot: {other:?}")),
                Err(CallError::Lost) if attempts < ATTEMPTS_MAX => attempts += 1,
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}
