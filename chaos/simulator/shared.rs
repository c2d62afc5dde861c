//! What the simulator shares with the tasks of its machines: values behind a lock, virtual time, and random streams.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::SeedableRng;
use rand::rngs::SmallRng;

/// A value with several owners. A run has one thread; the lock is there because tasks must be `Send`.
#[derive(Debug, Default)]
pub struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    pub fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A process has one run, and so one virtual time.
static NOW: AtomicU64 = AtomicU64::new(0);
static ORIGIN: AtomicU64 = AtomicU64::new(0);
static INSTANTS: AtomicU64 = AtomicU64::new(0);

/// Virtual milliseconds since the beginning of the run.
pub fn now() -> u64 {
    NOW.load(Ordering::Relaxed)
}

/// Makes the present the time 0 of the plan.
pub fn begin_plan() {
    ORIGIN.store(now(), Ordering::Relaxed);
}

/// Virtual milliseconds since the time 0 of the plan.
pub fn plan_time() -> u64 {
    now() - ORIGIN.load(Ordering::Relaxed)
}

/// The same in nanoseconds; each call returns a later time.
pub fn instant() -> u64 {
    plan_time() * 1_000_000 + INSTANTS.fetch_add(1, Ordering::Relaxed)
}

/// Begins the next virtual millisecond.
pub fn tick() {
    NOW.fetch_add(1, Ordering::Relaxed);
    INSTANTS.store(0, Ordering::Relaxed);
}

/// The random stream of one link, disk or client. With separate streams, removing a step from a plan changes little
/// else.
pub fn random_stream(seed: u64, owner: impl Hash) -> SmallRng {
    let mut hasher = DefaultHasher::new();
    (seed, owner).hash(&mut hasher);
    SmallRng::seed_from_u64(hasher.finish())
}
