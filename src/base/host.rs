//! The seam through which a simulator replaces the wall clock and threads.
//!
//! A simulator runs several machines on one thread. While it runs one of them, it [enters](enter) that machine's
//! [`Host`]. Outside a simulator there is no host, and the operating system is used.

use std::cell::RefCell;
use std::sync::Arc;

use futures::future::BoxFuture;
use jiff::Timestamp;

/// A simulated machine. Blocking work runs on it in no time, between the two waits.
pub trait Host: Send + Sync {
    /// The wall clock.
    fn now(&self) -> Timestamp;

    /// Waits until a thread would begin the next piece of blocking work.
    fn before_blocking(&self) -> BoxFuture<'static, ()>;

    /// Waits until the blocking work that has just run would have returned.
    fn after_blocking(&self) -> BoxFuture<'static, ()>;
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Host>>> = const { RefCell::new(None) };
}

/// Makes `host` that of this thread, until the guard is dropped.
pub fn enter(host: Arc<dyn Host>) -> Entered {
    Entered(CURRENT.replace(Some(host)))
}

/// Guard of [`enter`].
#[must_use]
pub struct Entered(Option<Arc<dyn Host>>);

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// The host of this thread; `None` outside a simulator.
pub(crate) fn current() -> Option<Arc<dyn Host>> {
    CURRENT.try_with(|host| host.borrow().clone()).ok().flatten()
}
