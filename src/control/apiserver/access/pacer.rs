//! Shares the worker threads among callers, and keeps them available for Raft, heartbeats and controllers.
//!
//! Permits limit how many requests a caller has in flight, but not how long they occupy the runtime: a hundred requests
//! that take 20 ms each would delay every other task by a second. So a caller gets a time slice. Once it is used up, the
//! caller's requests wait until the runtime has polled its sockets and timers and run other tasks. Requests that compute
//! for long without yielding give up their worker thread first, a few at a time.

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

/// A caller's time slice on each worker thread, in microseconds: far below Raft's heartbeat interval.
const SLICE_MICROS: u64 = 4_000;
/// A poll that takes longer than this is slow, in microseconds.
const SLOW_MICROS: u64 = 15_000;
/// How many of a caller's polls are expected to be slow after a slow one.
const SLOW_POLLS: u32 = 8;
/// Most waiting tasks that a new slice wakes. The watches of all nodes share a pacer, so thousands may wait.
const WOKEN_MAX: usize = 64;

/// The processor time of one caller.
pub struct Pacer {
    slice_micros: u64,
    slice: Arc<Slice>,
    /// How many more polls are expected to be slow.
    slow_polls: AtomicU32,
    /// Limits concurrent slow polls; `None` on a runtime that cannot replace a worker thread.
    slow_threads: Option<Semaphore>,
    /// Limits [`Self::spawn_blocking`]. Separate from `slow_threads`, because a slow poll may wait for it.
    blocking_threads: Arc<Semaphore>,
}

impl Default for Pacer {
    fn default() -> Self {
        let runtime = Handle::try_current().ok().filter(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
        let workers = runtime.as_ref().map_or(1, |runtime| runtime.metrics().num_workers());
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
    /// Runs a request handler. `large` says that its polls are known to be slow.
    pub async fn run<F: Future>(&self, mut handler: Pin<&mut F>, large: bool) -> F::Output {
        loop {
            let slow = large || self.slow_polls.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
            let thread = match &self.slow_threads {
                Some(threads) if slow => threads.acquire().await.ok(),
                _ => None,
            };
            let polled = self.step(handler.as_mut(), thread.is_some()).await;
            drop(thread);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => woken().await,
            }
        }
    }

    /// Runs a step of a response stream. It holds no permit, since a client that does not read suspends it.
    pub async fn run_stream<F: Future>(&self, mut step: Pin<&mut F>) -> F::Output {
        loop {
            match self.step(step.as_mut(), false).await {
                Poll::Ready(output) => return output,
                Poll::Pending => woken().await,
            }
        }
    }

    /// Runs `work` on a thread for blocking work. A caller occupies only a few of those.
    ///
    /// # Errors
    /// 500 when `work` panics.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let thread = Arc::clone(&self.blocking_threads).acquire_owned().await.map_err(Status::internal)?;
        let working = base::spawn_blocking(move || {
            let _thread = thread;
            work()
        });
        working.await.map_err(Status::internal)
    }

    /// Waits for a slice with time left, and polls the future once.
    async fn step<F: Future>(&self, mut future: Pin<&mut F>, off_worker: bool) -> Poll<F::Output> {
        while self.slice.spent_micros.load(Relaxed) >= self.slice_micros {
            // An error means that the runtime is shutting down.
            if Slice::enqueue(&self.slice).await.is_err() {
                break;
            }
        }
        poll_fn(|context| {
            let started = Instant::now();
            let mut poll = || future.as_mut().poll(context);
            let polled = if off_worker { task::block_in_place(poll) } else { poll() };
            let micros = started.elapsed().as_micros() as u64;
            self.slice.spent_micros.fetch_add(micros, Relaxed);
            if micros > SLOW_MICROS {
                self.slow_polls.store(SLOW_POLLS, Relaxed);
            }
            Poll::Ready(polled)
        })
        .await
    }
}

/// The current time slice, and the tasks that wait for a later one.
#[derive(Default)]
struct Slice {
    spent_micros: AtomicU64,
    /// Oldest first. `Some` while a task starts new slices.
    waiting: Mutex<Option<VecDeque<oneshot::Sender<()>>>>,
}

impl Slice {
    /// Joins the queue for a later slice.
    fn enqueue(slice: &Arc<Self>) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = slice.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = waiting.is_none();
        waiting.get_or_insert_with(VecDeque::new).push_back(sender);
        drop(waiting);
        if is_first {
            // A separate task: a waiting one may never be polled again, if its client does not read.
            let slice = Arc::clone(slice);
            tokio::spawn(async move {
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
        // A worker thread runs the task that it woke last before the others.
        senders.rotate_left(1);
        for sender in senders {
            // The request may have been cancelled.
            let _ = sender.send(());
        }
        true
    }
}

/// Suspends the task until a waker that is already registered wakes it.
async fn woken() {
    let mut suspended = false;
    poll_fn(|_| if std::mem::replace(&mut suspended, true) { Poll::Ready(()) } else { Poll::Pending }).await;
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
        let (pacer, served) = (Arc::new(Pacer::default()), Arc::new(AtomicU32::new(0)));
        let mut flood = task::JoinSet::new();
        for _ in 0..REQUESTS {
            let (pacer, served) = (Arc::clone(&pacer), Arc::clone(&served));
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
