//! Retries of a write after conflicts, until its deadline.
//!
//! If all of N writers of one object retried at once, they would propose N²/2 transactions. So the first conflict opens a
//! queue for the object, and this master's writers take turns until it is empty. The queue only saves work: the
//! preconditions of the transactions keep writes correct.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::Backoff;
use objects::{Key, Status};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{Target, Writer};

/// Back-off after conflicts that the queue cannot prevent: with other masters, with controllers, about quotas and budgets.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
/// Waiters bypass an attempt that takes longer. Its webhook may hang, or wait for a write to the same object.
const STALL: Duration = Duration::from_secs(1);
/// A queue pauses after this many turns. Without gaps in the leader's queue, followers would lose every race.
const TURNS_PER_PAUSE: u64 = 8;
/// The length of that pause, in attempts.
const PAUSE_ATTEMPTS: u32 = 3;

/// The queues of contended objects. The limits on concurrent requests bound their number and length.
#[derive(Default)]
pub(crate) struct Queues(Mutex<BTreeMap<Key, Arc<Queue>>>);

impl Queues {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Arc<Queue>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct Queue {
    turn: Arc<tokio::sync::Mutex<Turn>>,
    /// Counts the attempts of those whose turn it was, so that waiters see progress.
    attempts: AtomicU64,
}

#[derive(Default)]
struct Turn {
    number: u64,
    last_attempt: Option<Instant>,
}

impl Queue {
    /// Waits for a turn; `None` if the queue has stalled.
    async fn wait(&self) -> Option<OwnedMutexGuard<Turn>> {
        let mut waiting = pin!(Arc::clone(&self.turn).lock_owned());
        let mut turn = loop {
            let seen = self.attempts.load(Relaxed);
            match timeout(STALL, waiting.as_mut()).await {
                Ok(turn) => break turn,
                Err(_) if self.attempts.load(Relaxed) == seen => return None,
                Err(_) => {}
            }
        };
        turn.number += 1;
        if let Some(began) = turn.last_attempt.filter(|_| turn.number.is_multiple_of(TURNS_PER_PAUSE)) {
            sleep((began.elapsed() * PAUSE_ATTEMPTS).min(STALL / 2)).await;
        }
        Some(turn)
    }
}

/// The attempts of one request to read, change and commit an object.
pub struct Attempts<'a> {
    queues: &'a Queues,
    key: Key,
    deadline: Instant,
    is_first: bool,
    backoff: Backoff,
    queue: Option<Arc<Queue>>,
    turn: Option<OwnedMutexGuard<Turn>>,
}

impl<'a> Attempts<'a> {
    /// Before the first attempt.
    pub fn new(writer: &'a dyn Writer, target: &Target) -> Self {
        Self::of_key(&writer.registry().queues, target.key(), writer.deadline())
    }

    fn of_key(queues: &'a Queues, key: Key, deadline: Instant) -> Self {
        let backoff = Backoff::doubling(BACKOFF.0, BACKOFF.1);
        Self { queues, key, deadline, is_first: true, backoff, queue: None, turn: None }
    }

    /// Waits until the next attempt may begin; `false` at the deadline. A further call means that it had a conflict.
    pub async fn begin(&mut self) -> bool {
        if std::mem::take(&mut self.is_first) && !self.queues.lock().contains_key(&self.key) {
            return true;
        }
        Instant::now() < self.deadline && Box::pin(timeout_at(self.deadline, self.wait())).await.is_ok()
    }

    async fn wait(&mut self) {
        let queue =
            self.queue.get_or_insert_with(|| Arc::clone(self.queues.lock().entry(self.key.clone()).or_default()));
        match self.turn {
            Some(_) => self.backoff.wait().await,
            None => self.turn = queue.wait().await,
        }
        if let Some(turn) = &mut self.turn {
            turn.last_attempt = Some(Instant::now());
            queue.attempts.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        let Some(queue) = self.queue.take() else { return };
        // References to a queue are made and dropped only under this lock.
        let mut queues = self.queues.lock();
        drop(queue);
        if queues.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.key);
        }
    }
}

/// 504 for a write that had conflicts until its deadline.
pub fn contended(target: &Target) -> Status {
    let (resource, name) = (target.kind.resource(), target.name.as_deref().unwrap_or(""));
    Status::timeout(format!(
        "Timeout: failed to write {resource} {name:?} within the deadline because of concurrent writes; nothing was \
         written, try again"
    ))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::join_all;

    use super::*;

    const COMMIT: Duration = Duration::from_millis(5);

    fn attempts(queues: &Queues) -> Attempts<'_> {
        Attempts::of_key(queues, Key::new("configmaps", "d", "a"), Instant::now() + Duration::from_secs(30))
    }

    /// A transaction that takes `latency` to commit, and fails if another one has committed meanwhile.
    async fn compare_and_swap(revision: &Cell<u64>, latency: Duration) -> bool {
        let read = revision.get();
        sleep(latency).await;
        let is_unchanged = revision.get() == read;
        if is_unchanged {
            revision.set(read + 1);
        }
        is_unchanged
    }

    /// Increments a revision; returns the number of attempts.
    async fn write(queues: &Queues, revision: &Cell<u64>, latency: Duration) -> usize {
        let (mut attempts, mut count) = (attempts(queues), 0);
        loop {
            assert!(attempts.begin().await, "the writer starved");
            count += 1;
            if compare_and_swap(revision, latency).await {
                return count;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_writers_need_two_attempts_each_and_leave_no_queue() {
        let (queues, revision) = (Queues::default(), Cell::new(0));
        let counts = join_all((0..500).map(|_| write(&queues, &revision, COMMIT))).await;
        assert_eq!(counts.into_iter().max(), Some(2));
        assert!(queues.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn slower_master_is_not_starved_by_a_busy_one() {
        let (leader, follower, revision) = (Queues::default(), Queues::default(), Cell::new(0));
        let busy = (0..10).map(|_| async {
            loop {
                write(&leader, &revision, COMMIT).await;
            }
        });
        tokio::select! {
            _ = join_all(busy) => {}
            _ = join_all((0..25).map(|_| write(&follower, &revision, 2 * COMMIT))) => {}
        }
        assert!(leader.lock().is_empty(), "cancelled writers leave the queue");
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_attempt_is_bypassed_and_retries_end_at_the_deadline() {
        let queues = Queues::default();
        let mut stalled = attempts(&queues);
        assert!(stalled.begin().await && stalled.begin().await);
        assert_eq!(write(&queues, &Cell::new(0), COMMIT).await, 1);
        while stalled.begin().await {}
        assert!(Instant::now() >= stalled.deadline);
    }
}
