//! Coalescer: group commit of transactions. Those that wait while an append is under way form the next entry of the
//! log. One exists for each tenure.
//!
//! Each transaction has its own preconditions and its own result, and no lock on the state is held while it waits. Only
//! joins, membership changes and the naming of custom kinds are serialized.
//!
//! Before it cuts an entry, the coalescer yields to requests that are about to submit writes. On busy cores that gives
//! a third fewer entries and a tenth less work per write. Writes of agents, which nobody waits for interactively, gather
//! for longer while there are many.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::errors::ClientWriteError;
use state::{Command, Origin, Transaction};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::counters::Counters;
use crate::network::append_stream::DEPTH_MAX;
use crate::network::{Peers, ProposeOutcome};
use crate::proposer::log_time::{self, LogTime};
use crate::types::{Payload, Raft, submit};

/// Bytes of transactions in one entry: a follower must write it within one heartbeat.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Most bytes that wait in each class; further transactions are rejected at once.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// How often other ready tasks may run before an entry is made of what waits.
const YIELDS: usize = 2;
/// How many entries are proposed during one round trip to a distant quorum.
const ENTRIES_PER_ROUND_TRIP: u32 = 10;
/// Classes of origins (leader, node, client): a flood of one does not delay the others.
const CLASSES: usize = 3;
/// The class of agents.
const AGENTS: usize = 1;
/// While several writers are active, an entry with only the writes of agents follows the last entry after this time.
const AGENT_INTERVAL: Duration = Duration::from_millis(10);
/// So many writes of agents are worth an entry at once.
const AGENT_BATCH: usize = 64;

/// A transaction that waits, and the channel for its outcome.
pub struct Pending {
    pub transaction: Transaction,
    /// Its bytes in the log.
    pub size: usize,
    pub reply: oneshot::Sender<ProposeOutcome>,
}

impl Pending {
    /// The transaction, and the receiver of its outcome.
    pub fn new(transaction: Transaction) -> (Self, oneshot::Receiver<ProposeOutcome>) {
        let (reply, outcome) = oneshot::channel();
        (Self { size: transaction.encoded_size(), transaction, reply }, outcome)
    }
}

/// Queues of the transactions that a leader proposes.
pub struct Coalescer {
    queues: Mutex<Queues>,
    wake: Notify,
    /// Whether it is closed and all its transactions have an outcome.
    drained: watch::Sender<bool>,
}

struct Queues {
    classes: [Class; CLASSES],
    /// The class from which the next transaction is taken.
    turn: usize,
    /// Most transactions that wait in each class.
    waiting_max: usize,
    open: bool,
}

#[derive(Default)]
struct Class {
    waiting: VecDeque<Pending>,
    bytes: usize,
}

/// Why a transaction was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// The tenure is over.
    Closed,
    /// The queue is full.
    Full,
}

impl Coalescer {
    /// A coalescer that accepts transactions, while fewer than `waiting_max` of their class wait.
    pub fn new(waiting_max: usize) -> Arc<Self> {
        let queues = Queues { classes: Default::default(), turn: 0, waiting_max, open: true };
        Arc::new(Self { queues: Mutex::new(queues), wake: Notify::new(), drained: watch::channel(false).0 })
    }

    /// Queues a transaction and returns the receiver of its outcome. When the receiver ends without one, the outcome is
    /// unknown.
    pub fn submit(&self, transaction: Transaction) -> Result<oneshot::Receiver<ProposeOutcome>, Rejected> {
        let (pending, outcome) = Pending::new(transaction);
        let mut queues = self.lock();
        if !queues.open {
            return Err(Rejected::Closed);
        }
        queues.push(pending)?;
        drop(queues);
        self.wake.notify_one();
        Ok(outcome)
    }

    /// Accepts no more transactions, and rejects those that wait: they never entered the log.
    pub fn close(&self, reason: &str) {
        let waiting: Vec<Pending> = {
            let mut queues = self.lock();
            queues.open = false;
            queues.classes.iter_mut().flat_map(|class| std::mem::take(class).waiting).collect()
        };
        for pending in waiting {
            // The caller may have been dropped.
            let _ = pending.reply.send(ProposeOutcome::NotDone(reason.to_owned()));
        }
        self.wake.notify_one();
    }

    /// Waits until it is closed and all transactions have an outcome; for ever when its task was aborted.
    pub async fn drained(&self) {
        // The sender lives as long as `self`.
        let _ = self.drained.subscribe().wait_for(|drained| *drained).await;
    }

    /// Proposes what is submitted, until it is closed and empty.
    ///
    /// Between masters that are close, one entry is in flight at a time: more would only be smaller, and each costs
    /// every master the same. When the quorum is distant, several entries are spread over each round trip.
    pub async fn run(self: Arc<Self>, raft: Raft, peers: Arc<Peers>, counters: Arc<Counters>, mut time: LogTime) {
        let mut in_flight = FuturesUnordered::new();
        // A single writer has nobody to wait for, and each yield polls the sockets.
        let mut has_many_writers = false;
        let mut last_entry_at = Instant::now();
        let interval =
            std::env::var("BQ_PACE").map_or(AGENT_INTERVAL, |ms| Duration::from_millis(ms.parse().unwrap_or(0))); // EXPERIMENT
        loop {
            if has_many_writers {
                // Entries in flight would not be answered meanwhile.
                if in_flight.is_empty() && !interval.is_zero() {
                    self.gather_agents(last_entry_at + interval).await;
                }
                self.gather().await;
            }
            let (batch, open) = {
                let mut queues = self.lock();
                (queues.take_batch(), queues.open)
            };
            if !batch.is_empty() {
                has_many_writers = batch.len() > 1;
                counters.proposals.fetch_add(batch.len() as u64, Ordering::Relaxed);
                let now = Instant::now();
                last_entry_at = now;
                in_flight.push(propose(&raft, batch, time.next(now, log_time::wall())).await);
                let next_at = peers.quorum_distance().map(|distance| now + distance / ENTRIES_PER_ROUND_TRIP);
                while !in_flight.is_empty() {
                    tokio::select! {
                        _ = in_flight.next() => {}
                        () = sleep_until(next_at.unwrap_or(now)), if next_at.is_some() && in_flight.len() < DEPTH_MAX => break,
                    }
                }
                has_many_writers |= self.has_waiting();
            } else if open {
                tokio::select! {
                    () = self.wake.notified() => {}
                    Some(()) = in_flight.next() => {}
                }
            } else {
                while in_flight.next().await.is_some() {}
                self.drained.send_replace(true);
                return;
            }
        }
    }

    /// Lets requests that are ready to submit do so first, because an entry costs every master the same, whatever its
    /// size. Where none is ready this takes no time; on busy cores 16 clients had a third fewer entries, and each write
    /// was a tenth less work.
    async fn gather(&self) {
        for _ in 0..YIELDS {
            if !self.has_waiting() {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Lets a few writes of agents wait for more, at most until `deadline`. Any other write ends the wait. Each pod that
    /// starts causes a status and several Events, and their entries would take half of the masters' CPU time.
    async fn gather_agents(&self, deadline: Instant) {
        while self.lock().has_only_few_agent_writes() {
            if timeout_at(deadline, self.wake.notified()).await.is_err() {
                return;
            }
        }
    }

    fn has_waiting(&self) -> bool {
        self.lock().classes.iter().any(|class| !class.waiting.is_empty())
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        // Queues stay consistent whatever panics while they are held.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hands a batch to openraft. The returned future reports the outcome of each transaction. The leader sets the time of
/// the transactions: see `log_time`.
async fn propose(raft: &Raft, batch: Vec<Pending>, at_ms: u64) -> impl Future<Output = ()> + use<> {
    let (transactions, replies): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|pending| (Transaction { at_ms, ..pending.transaction }, pending.reply)).unzip();
    let sent = match Payload::new(Command::Transact(transactions)) {
        Ok(payload) => submit(raft, payload).await.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    async move {
        let outcome = match sent {
            Ok(receiver) => match receiver.await {
                Ok(Ok(written)) => Ok((written.log_id, written.data.0)),
                // Refused before it was appended.
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => {
                    Err(ProposeOutcome::NotDone("this master is not the leader".into()))
                }
                // An entry that was appended and then truncated by another leader.
                Ok(Err(_)) => Err(ProposeOutcome::Unknown("the leader changed".into())),
                Err(_) => Err(ProposeOutcome::Unknown("openraft dropped the request".into())),
            },
            Err(reason) => Err(ProposeOutcome::NotDone(reason)),
        };
        match outcome {
            Ok((at, answers)) => {
                for (reply, answer) in replies.into_iter().zip(answers) {
                    // The caller may have been dropped; here and below.
                    let _ = reply.send(ProposeOutcome::Answered { at, answer });
                }
            }
            Err(outcome) => {
                for reply in replies {
                    let _ = reply.send(outcome.clone());
                }
            }
        }
    }
}

impl Queues {
    fn push(&mut self, pending: Pending) -> Result<(), Rejected> {
        let class = &mut self.classes[class_of(&pending.transaction.origin)];
        let size = pending.size;
        if class.waiting.len() >= self.waiting_max || class.bytes + size > WAITING_BYTES_MAX {
            return Err(Rejected::Full);
        }
        class.bytes += size;
        class.waiting.push_back(pending);
        Ok(())
    }

    fn has_only_few_agent_writes(&self) -> bool {
        let all: usize = self.classes.iter().map(|class| class.waiting.len()).sum();
        let agents = &self.classes[AGENTS];
        agents.waiting.len() == all && (1..AGENT_BATCH).contains(&all) && agents.bytes < ENTRY_BYTES
    }

    /// The next entry: from each class in turn, in each class in order of arrival, up to the size of an entry.
    fn take_batch(&mut self) -> Vec<Pending> {
        let (mut batch, mut bytes, mut empty) = (Vec::new(), 0, 0);
        while empty < CLASSES {
            let class = &mut self.classes[self.turn];
            self.turn = (self.turn + 1) % CLASSES;
            let Some(first) = class.waiting.front() else {
                empty += 1;
                continue;
            };
            let size = first.size;
            if !batch.is_empty() && bytes + size > ENTRY_BYTES {
                // The next entry begins with this class.
                self.turn = (self.turn + CLASSES - 1) % CLASSES;
                break;
            }
            empty = 0;
            bytes += size;
            class.bytes -= size;
            batch.extend(class.waiting.pop_front());
        }
        batch
    }
}

fn class_of(origin: &Origin) -> usize {
    match origin {
        Origin::Leader(_) => 0,
        Origin::Node(_) => AGENTS,
        Origin::Client(_) | Origin::Editor { .. } => 2,
    }
}

#[cfg(test)]
mod tests {
    use objects::Key;
    use state::{Precondition, RequestId, Token};

    use super::*;

    const WAITING_MAX: usize = 100;

    fn transaction(origin: Origin, id: u128, weight: usize) -> Transaction {
        // Each precondition takes 128 bytes.
        let key = Key::new("configmaps", "default", "a".repeat(107).as_str());
        let preconditions = vec![Precondition::Absent(key); weight];
        Transaction { id: RequestId(id), origin, at_ms: 0, preconditions, changes: Vec::new() }
    }

    fn ids(batch: &[Pending]) -> Vec<u128> {
        batch.iter().map(|pending| pending.transaction.id.0).collect()
    }

    #[test]
    fn batch_takes_requests_from_each_origin_class_in_turn() {
        let coalescer = Coalescer::new(WAITING_MAX);
        for id in 0..5 {
            drop(coalescer.submit(transaction(Origin::Client("u".into()), id, 0)).unwrap());
        }
        drop(coalescer.submit(transaction(Origin::Leader(Token(1)), 100, 0)).unwrap());
        drop(coalescer.submit(transaction(Origin::Node("n".into()), 200, 0)).unwrap());
        assert_eq!(ids(&coalescer.lock().take_batch()), [100, 200, 0, 1, 2, 3, 4]);
        assert!(coalescer.lock().take_batch().is_empty());
    }

    #[tokio::test]
    async fn concurrently_submitted_requests_are_batched_into_one_log_entry() {
        let coalescer = Coalescer::new(WAITING_MAX);
        drop(coalescer.submit(transaction(Origin::Client("u".into()), 1, 0)).unwrap());
        for id in 2..5 {
            let coalescer = Arc::clone(&coalescer);
            tokio::spawn(async move {
                drop(coalescer.submit(transaction(Origin::Client("u".into()), id, 0)).unwrap());
            });
        }
        coalescer.gather().await;
        assert_eq!(ids(&coalescer.lock().take_batch()), [1, 2, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn writes_of_agents_gather_until_the_deadline_a_full_batch_or_another_write() {
        let agent = || Origin::Node("n".into());
        let soon = AGENT_INTERVAL / 2;
        // What follows the write of an agent, as origin, number and weight; and when the entry is made.
        for (origin, count, weight, expected) in [
            (agent(), AGENT_BATCH - 2, 0, AGENT_INTERVAL),
            (agent(), AGENT_BATCH - 1, 0, soon),
            (agent(), 1, 9_000, soon),
            (Origin::Client("u".into()), 1, 0, soon),
            (Origin::Leader(Token(1)), 1, 0, soon),
        ] {
            let coalescer = Coalescer::new(WAITING_MAX);
            let began = Instant::now();
            drop(coalescer.submit(transaction(agent(), 0, 0)).unwrap());
            let submitting = async {
                sleep_until(began + soon).await;
                for id in 1..=count {
                    drop(coalescer.submit(transaction(origin.clone(), id as u128, weight)).unwrap());
                }
            };
            let gathering = coalescer.gather_agents(began + AGENT_INTERVAL);
            let waited = async {
                gathering.await;
                began.elapsed()
            };
            assert_eq!(tokio::join!(submitting, waited).1, expected, "{count} of {origin:?}");
        }
    }

    #[test]
    fn entry_size_is_limited_and_a_large_transaction_gets_its_own_entry() {
        let coalescer = Coalescer::new(WAITING_MAX);
        let client = || Origin::Client("u".into());
        // 3000 are about 384 KiB, 9000 are more than an entry.
        for (id, weight) in [(1, 3_000), (2, 3_000), (3, 3_000), (4, 9_000), (5, 1)] {
            drop(coalescer.submit(transaction(client(), id, weight)).unwrap());
        }
        let mut batches = Vec::new();
        loop {
            let batch = ids(&coalescer.lock().take_batch());
            if batch.is_empty() {
                break;
            }
            batches.push(batch);
        }
        assert_eq!(batches, [vec![1, 2], vec![3], vec![4], vec![5]]);
    }

    #[test]
    fn queues_are_bounded_and_can_be_closed() {
        let coalescer = Coalescer::new(WAITING_MAX);
        let mut receivers = Vec::new();
        for id in 0..WAITING_MAX as u128 {
            receivers.push(coalescer.submit(transaction(Origin::Client("u".into()), id, 0)).unwrap());
        }
        let one_more = transaction(Origin::Client("u".into()), 1 << 100, 0);
        assert_eq!(coalescer.submit(one_more.clone()).err(), Some(Rejected::Full));
        assert!(
            coalescer.submit(transaction(Origin::Leader(Token(1)), 1 << 101, 0)).is_ok(),
            "other classes have room"
        );
        coalescer.close("over");
        for mut receiver in receivers {
            assert_eq!(receiver.try_recv().unwrap(), ProposeOutcome::NotDone("over".into()));
        }
        assert_eq!(coalescer.submit(one_more).err(), Some(Rejected::Closed));
    }
}
