//! Notice that a data folder is released: all handles are dropped, and the database is closed. A process that ends
//! earlier may be aborted in the middle of RocksDB's own clean-up.

use std::future::poll_fn;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Waits for the release of a data folder.
#[derive(Clone, Default)]
pub struct Closed(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    is_closed: bool,
    waiting: Vec<Waker>,
}

impl Closed {
    /// Blocks for at most `at_most`, and returns whether the folder was released.
    pub fn wait(&self, at_most: Duration) -> bool {
        let waited = self.0.1.wait_timeout_while(self.state(), at_most, |state| !state.is_closed);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_closed
    }

    /// Completes when the folder is released.
    pub async fn released(&self) {
        poll_fn(|context| {
            let mut state = self.state();
            if state.is_closed {
                return Poll::Ready(());
            }
            if !state.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                state.waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports the release when it is dropped.
#[derive(Default)]
pub(crate) struct ClosedOnDrop(pub Closed);

impl Drop for ClosedOnDrop {
    fn drop(&mut self) {
        let closed = State { is_closed: true, waiting: Vec::new() };
        let before = std::mem::replace(&mut *self.0.state(), closed);
        self.0.0.1.notify_all();
        before.waiting.into_iter().for_each(Waker::wake);
    }
}
