//! Options of consensus: identity, network, timers and snapshots.
//!
//! Longer timers delay failover, and do not make slower disks work. Shorter ones (a heartbeat of 30 ms) keep no stable
//! leader when an fsync takes 100 ms.

use std::sync::Arc;
use std::time::Duration;

use objects::Sealer;

use crate::network::transport::{Dialer, Listener};
use crate::{Error, Member, RepairOptions};

/// Timers of heartbeats and elections. A follower starts a pre-vote after `election_max` of silence of the leader, plus
/// a random delay up to `election_max - election_min`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timers {
    /// Interval between heartbeats of the leader.
    pub heartbeat: Duration,
    /// Shortest wait for votes before the next round.
    pub election_min: Duration,
    /// Longest wait for votes; also the lease of a leader, in which followers vote for no other. One append, including
    /// the follower's fsync, must take less.
    pub election_max: Duration,
}

impl Default for Timers {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(60),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(350),
        }
    }
}

impl Timers {
    /// For this long a leader that lives may be silent, and may itself hear nothing of its quorum, because processors
    /// are busy.
    pub(crate) fn grace(&self) -> Duration {
        3 * self.election_max
    }

    /// A disk that takes longer for one write counts as stalled. Replacing a leader costs less than that.
    pub(crate) fn stall(&self) -> Duration {
        self.election_max.max(Duration::from_secs(2))
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.heartbeat.as_millis() == 0 || self.heartbeat >= self.election_min {
            return Err(Error::Timers(
                "the heartbeat interval must be shorter than the minimum election timeout".into(),
            ));
        }
        if self.election_min >= self.election_max {
            return Err(Error::Timers("the minimum election timeout must be less than the maximum".into()));
        }
        Ok(())
    }
}

/// Sizes of batches, caches and queues. The simulator shrinks them, so that short runs reach them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Entries after which a snapshot is due.
    pub snapshot_every: u64,
    /// Bytes of entries after which a snapshot is due, however few they are.
    pub log_bytes: u64,
    /// Bytes of the newest entries that are kept in memory: some seconds of a busy leader, so that followers which keep
    /// up never need the disk.
    pub tail_bytes: usize,
    /// Bytes of entries in one append, unless it has only one. A follower must write them within one heartbeat.
    pub append_bytes: usize,
    /// Most entries in one append. A follower that is behind gets one append per round trip, so this must be more than a
    /// busy leader writes in that time.
    pub append_entries: u64,
    /// Size of one chunk of a snapshot.
    pub snapshot_chunk_bytes: u64,
    /// Most transactions of one class of origins that wait on the leader; further ones are rejected at once.
    pub waiting_writes: usize,
    /// Bytes that the scrub reads at once.
    pub scrub_page_bytes: usize,
    /// Time before each pass of the scrub.
    pub scrub_pause: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            snapshot_every: 10_000,
            log_bytes: 64 << 20,
            tail_bytes: 8 << 20,
            append_bytes: 1 << 20,
            append_entries: 1_024,
            snapshot_chunk_bytes: 1 << 20,
            waiting_writes: 8_192,
            scrub_page_bytes: 512 << 10,
            scrub_pause: Duration::from_secs(10),
        }
    }
}

/// See [`Options::announced`].
pub type Announced = Arc<dyn Fn(&[u8]) -> Result<(), String> + Send + Sync>;

/// Options of [`Consensus::start`](crate::Consensus::start).
pub struct Options {
    /// Id of the cluster; a peer of another one is refused.
    pub cluster: String,
    /// Id of this master, never used before.
    pub id: u64,
    /// Name and addresses of this master, as other masters know them.
    pub member: Member,
    /// Addresses (`host:port`) at which other masters are looked for that do not answer at those in the log.
    pub other_masters: Vec<String>,
    /// Listener for connections of other masters.
    pub listener: Box<dyn Listener>,
    /// Opens connections to other masters.
    pub dialer: Arc<dyn Dialer>,
    /// Timers of heartbeats and elections.
    pub timers: Timers,
    /// Sizes of batches, caches and queues.
    pub limits: Limits,
    /// Random number of this process, written into the log with each of its tenures.
    pub incarnation: u128,
    /// Opens sealed objects of the state for readers on this master; consensus itself never reads their content.
    pub sealer: Option<Arc<dyn Sealer>>,
    /// Takes what the leader announces to every master; an error is the reason against it. May block.
    pub announced: Announced,
    /// What decides whether this master is repaired when its state differs.
    pub repair: RepairOptions,
    /// Called when durability can no longer be guaranteed (the disk failed): the process must end.
    pub fatal: Arc<dyn Fn(String) + Send + Sync>,
}
