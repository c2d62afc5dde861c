//! Shares tokio's worker threads fairly among callers, and keeps them available for Raft, heartbeats and controllers.
//!
//! The permits of `limiter.rs` limit how many requests a caller has in flight, but not how long those occupy the
//! runtime: a hundred requests that compute for 20 ms each would delay every other task by a second. So each caller
//! also has a [`Pacer`], which polls that caller's request handlers and does two things:
//!
//! - It measures every poll, and charges it to the caller's *time slice*. Once the slice is used up, the caller's
//!   requests wait until the runtime has run its other tasks, sockets and timers. Then a new slice begins.
//! - After a *slow* poll, it expects more of them, and runs the next polls with `block_in_place`, so that they do not
//!   block a worker thread. Only a few of these run at a time.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Instant;

use objects::Status;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};
use tokio::task;

/// A caller's time slice per worker thread. It is far below Raft's heartbeat interval.
const SLICE_MICROS: u64 = 4_000;
/// A poll that takes longer than this is slow.
const SLOW_MICROS: u64 = 15_000;
/// The number of polls that are expected to be slow after a slow one.
const SLOW_POLLS: u32 = 8;
/// The maximum number of waiting tasks that a new slice wakes. The watches of all nodes share one pacer, so thousands
/// may be waiting.
const WOKEN_MAX: usize = 64;

/// Limits the processor time of one caller's requests.
pub struct Pacer {
    /// The length of a time slice, summed over all worker threads.
    slice_micros: u64,
    slice: Arc<Slice>,
    /// How many more polls are expected to be slow.
    slow_polls: AtomicU32,
    /// Limits concurrent slow polls; `None` on a single-threaded runtime, which does not support `block_in_place`.
    slow_threads: Option<Semaphore>,
    /// Limits the concurrent calls of [`Self::spawn_blocking`]. This is separate from `slow_threads`, because a handler
    /// may wait for such a call while it holds a permit of `slow_threads`.
    blocking_threads: Arc<Semaphore>,
}

impl Default for Pacer {
    fn default() -> Self {
        let runtime =
            Handle::try_current().ok().filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
        let workers = runtime.as_ref().map_or(1, |runtime| runtime.metrics().num_workers());
        // Each of the two semaphores gives one caller half as many threads as the runtime has workers.
        let threads = workers.div_ceil(2);
        Self {
            slice_micros: SLICE_MICROS * workers as u64,
            slice: Arc::default(),
            slow_polls: AtomicU32::new(0),
            slow_threads: runtime.map(|_| Semaphore::new(threads)),
            blocking_threads: Arc::new(Semaphore::new(threads)),
        }
    }
}

impl Pacer {
    /// Runs a request handler to completion. `is_large` says that the request has a large body, so that all its polls
    /// are treated as slow.
    pub async fn run<F: Future>(&self, mut handler: Pin<&mut F>, is_large: bool) -> F::Output {
        loop {
            // A poll that is expected to be slow waits for a permit, and then runs with `block_in_place`.
            let expects_slow_poll = is_large || self.take_expected_slow_poll();
            let slow_permit = match &self.slow_threads {
                Some(threads) if expects_slow_poll => threads.acquire().await.ok(),
                _ => None,
            };
            let mode = if slow_permit.is_some() { PollMode::BlockInPlace } else { PollMode::OnWorker };
            let polled = self.poll_once(handler.as_mut(), mode).await;
            drop(slow_permit);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => wait_for_wakeup().await,
            }
        }
    }

    /// Counts down the polls that are expected to be slow. Returns whether there was one left.
    fn take_expected_slow_poll(&self) -> bool {
        self.slow_polls.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Runs the future that produces the next piece of a streamed response. It never takes a permit of `slow_threads`,
    /// because a client that stops reading would suspend it, and so keep the permit.
    pub async fn run_stream<F: Future>(&self, mut next_piece: Pin<&mut F>) -> F::Output {
        loop {
            match self.poll_once(next_piece.as_mut(), PollMode::OnWorker).await {
                Poll::Ready(output) => return output,
                Poll::Pending => wait_for_wakeup().await,
            }
        }
    }

    /// Runs `work` on tokio's blocking pool. One caller occupies only a few of its threads at a time.
    ///
    /// # Errors
    /// Returns 500 if `work` panics.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.blocking_threads).acquire_owned().await.map_err(Status::internal)?;
        let working = base::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        working.await.map_err(Status::internal)
    }

    /// Waits for a slice with time left, polls the future once, and charges the duration to the slice.
    ///
    /// A plain `.await` of the future would hide its single polls. So the callers drive it by hand: they call this, and
    /// after `Pending` sleep in `wait_for_wakeup` until the future's waker fires.
    async fn poll_once<F: Future>(&self, mut future: Pin<&mut F>, mode: PollMode) -> Poll<F::Output> {
        while self.slice.spent_micros.load(Relaxed) >= self.slice_micros {
            // An error means that the runtime is shutting down.
            if Slice::enqueue(&self.slice).await.is_err() {
                break;
            }
        }
        poll_fn(|context| {
            let started = Instant::now();
            let mut poll = || future.as_mut().poll(context);
            let polled = match mode {
                PollMode::OnWorker => poll(),
                PollMode::BlockInPlace => task::block_in_place(poll),
            };
            let micros = started.elapsed().as_micros() as u64;
            self.slice.spent_micros.fetch_add(micros, Relaxed);
            if micros > SLOW_MICROS {
                self.slow_polls.store(SLOW_POLLS, Relaxed);
            }
            // The outer `Ready` ends `poll_fn` after this one poll. `polled` itself may be `Pending`.
            Poll::Ready(polled)
        })
        .await
    }
}

#[derive(Clone, Copy)]
enum PollMode {
    OnWorker,
    /// Hands the thread's other tasks to another thread first.
    BlockInPlace,
}

/// The current time slice, and the tasks that wait for a later one.
#[derive(Default)]
struct Slice {
    spent_micros: AtomicU64,
    /// The waiting tasks, oldest first. `Some` exactly while a background task is running that starts new slices.
    waiting: Mutex<Option<VecDeque<oneshot::Sender<()>>>>,
}

impl Slice {
    /// Joins the queue for a later slice. The receiver completes when it is this task's turn.
    fn enqueue(slice: &Arc<Self>) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = slice.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = waiting.is_none();
        waiting.get_or_insert_with(VecDeque::new).push_back(sender);
        drop(waiting);
        if is_first {
            // A separate task starts the slices, because a waiting task is not polled again if its client stops
            // reading.
            let slice = Arc::clone(slice);
            tokio::spawn(async move {
                // Each `yield_now` lets the runtime run its other tasks before the next slice begins.
                task::yield_now().await;
                while slice.start_next() {
                    task::yield_now().await;
                }
            });
        }
        receiver
    }

    /// Starts a new slice and wakes the tasks that have waited longest; returns false if none is waiting.
    fn start_next(&self) -> bool {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(queue) = waiting.as_mut().filter(|queue| !queue.is_empty()) else {
            *waiting = None;
            return false;
        };
        let count = queue.len().min(WOKEN_MAX);
        let mut senders: Vec<_> = queue.drain(..count).collect();
        drop(waiting);
        self.spent_micros.store(0, Relaxed);
        // Tokio runs the task that was woken last before the others, so the oldest waiter is woken last.
        senders.rotate_left(1);
        for sender in senders {
            // The request may have been cancelled.
            let _ = sender.send(());
        }
        true
    }
}

/// Returns `Pending` once without waking the task. The future that was just polled has registered the task's waker, so
/// the task continues when that future can make progress.
async fn wait_for_wakeup() {
    let mut has_suspended = false;
    poll_fn(|_| {
        if has_suspended {
            return Poll::Ready(());
        }
        has_suspended = true;
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn request_flood_delays_another_caller_by_only_one_time_slice() {
        const REQUESTS: u32 = 20;
        let pacer = Arc::new(Pacer::default());
        let served = Arc::new(AtomicU32::new(0));
        let mut flood = task::JoinSet::new();
        for _ in 0..REQUESTS {
            let pacer = Arc::clone(&pacer);
            let served = Arc::clone(&served);
            flood.spawn(async move {
                let handler = pin!(async {
                    // Stands for computing during a whole slice.
                    std::thread::sleep(Duration::from_micros(SLICE_MICROS));
                    served.fetch_add(1, Relaxed);
                });
                pacer.run(handler, false).await;
            });
        }
        let seen = Arc::clone(&served);
        let quiet = tokio::spawn(async move { Pacer::default().run(pin!(async { seen.load(Relaxed) }), false).await });
        assert_eq!(quiet.await.unwrap(), 1, "the quiet caller came last, and waited for one slice");
        flood.join_all().await;
        assert_eq!(served.load(Relaxed), REQUESTS);
    }

    #[tokio::test]
    async fn each_time_slice_wakes_a_limited_number_of_waiting_tasks() {
        let slice = Arc::new(Slice::default());
        let mut waiting: Vec<_> = (0..3 * WOKEN_MAX).map(|_| Slice::enqueue(&slice)).collect();
        assert!(slice.start_next());
        waiting.retain_mut(|receiver| receiver.try_recv().is_err());
        assert_eq!(waiting.len(), 2 * WOKEN_MAX);
        let last = waiting.pop().unwrap();
        assert!(last.await.is_ok(), "tasks that are not polled do not hold up the queue");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_large_request_does_not_occupy_a_worker_thread() {
        let handling = tokio::spawn(async {
            let handler = pin!(async {
                let (sender, receiver) = mpsc::channel();
                tokio::spawn(async move { sender.send(()) });
                receiver.recv_timeout(Duration::from_secs(60))
            });
            Pacer::default().run(handler, true).await
        });
        assert_eq!(handling.await.unwrap(), Ok(()), "another task ran while the handler blocked");
    }
}
