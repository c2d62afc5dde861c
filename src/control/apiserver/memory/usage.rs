//! The counters of callers and connections.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::task::AtomicWaker;

/// A user, a node, or all service accounts of a namespace.
#[derive(Default)]
pub(super) struct Holder {
    pub name: Arc<str>,
    pub held: AtomicUsize,
}

/// The memory and the progress of one client connection.
#[derive(Default)]
pub struct Connection {
    /// The caller of the latest request.
    pub(super) holder: Mutex<Arc<Holder>>,
    /// The bytes that are freed only when the client reads or sends more.
    pub(super) held: AtomicUsize,
    pub(super) transferred: AtomicU64,
    is_evicted: AtomicBool,
    /// The tasks that wait for the socket. An eviction wakes them.
    pub reader: AtomicWaker,
    pub writer: AtomicWaker,
}

impl Connection {
    /// Counts bytes that the socket has sent or received.
    pub fn count_transfer(&self, bytes: usize) {
        self.transferred.fetch_add(bytes as u64, Relaxed);
    }

    /// Whether the connection has to be closed.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(SeqCst)
    }

    pub(super) fn evict(&self) {
        self.is_evicted.store(true, SeqCst);
        self.reader.wake();
        self.writer.wake();
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
