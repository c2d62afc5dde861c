//! Limits the runs that work at once, without letting a hook keep other runs waiting.
//!
//! A run needs a place to read or write data. It gives its place up when a hook is slow, and takes one again afterwards.
//! Between its pre and post hooks, a backup may have locked a database, so it reads without a place if none is free.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use backup_model::sharing::WORKING_MAX;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

/// For how long a run keeps its place while it waits for a hook.
const PATIENCE: Duration = Duration::from_secs(5);

/// The places of a node. The run in each takes up to 300 MB.
pub(super) struct Places {
    regular: Arc<Semaphore>,
    /// One more, only for restores, because pods wait for them.
    reserve: Arc<Semaphore>,
    /// The locks of the namespaces in which hooks are running.
    namespaces: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Places {
    pub fn new() -> Self {
        Self {
            regular: Arc::new(Semaphore::new(WORKING_MAX)),
            reserve: Arc::new(Semaphore::new(1)),
            namespaces: Mutex::default(),
        }
    }

    /// Waits until no other backup runs hooks in a namespace. Otherwise the post hook of an earlier backup could
    /// release the lock that the pre hook of the next one has taken.
    pub async fn lock_namespace(&self, namespace: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut namespaces = locked(&self.namespaces);
            namespaces.retain(|_, lock| lock.strong_count() > 0);
            let lock = namespaces.get(namespace).and_then(Weak::upgrade).unwrap_or_default();
            namespaces.insert(namespace.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

/// The use of a node's places by one group of runs.
pub(super) struct Turn<'a> {
    places: &'a Places,
    place: Mutex<Option<OwnedSemaphorePermit>>,
    may_use_reserve: AtomicBool,
    awaits_hook: AtomicBool,
}

impl<'a> Turn<'a> {
    pub fn new(places: &'a Places) -> Self {
        Self { places, place: Mutex::default(), may_use_reserve: false.into(), awaits_hook: false.into() }
    }

    /// Marks the run as a restore.
    pub fn allow_reserve(&self) {
        self.may_use_reserve.store(true, Relaxed);
    }

    pub fn awaits_hook(&self) -> bool {
        self.awaits_hook.load(Relaxed)
    }

    /// Waits for a place, unless the group has one.
    pub async fn take_place(&self) {
        if locked(&self.place).is_some() {
            return;
        }
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.places.regular).acquire_owned() => permit,
            permit = Arc::clone(&self.places.reserve).acquire_owned(), if self.may_use_reserve.load(Relaxed) => permit,
        };
        // The semaphores are never closed.
        *locked(&self.place) = permit.ok();
    }

    /// Takes a place if the group has none and one is free.
    pub fn take_free_place(&self) {
        let mut place = locked(&self.place);
        if place.is_none() {
            *place = Arc::clone(&self.places.regular).try_acquire_owned().ok();
        }
    }

    pub fn leave_place(&self) {
        locked(&self.place).take();
    }

    /// Waits for something that only a tenant's hook delays, and leaves the place if that takes long.
    pub async fn wait_for_hook<T>(&self, hook: impl Future<Output = T>) -> T {
        let mut hook = Box::pin(hook);
        if let Ok(result) = tokio::time::timeout(PATIENCE, &mut hook).await {
            return result;
        }
        self.leave_place();
        self.awaits_hook.store(true, Relaxed);
        let result = hook.await;
        self.awaits_hook.store(false, Relaxed);
        result
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn gets_place(turn: &Turn<'_>) -> bool {
        turn.take_place().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn hung_hooks_leave_their_places_and_only_a_restore_gets_the_third() {
        let places = Places::new();
        let hung: Vec<Turn<'_>> = (0..5).map(|_| Turn::new(&places)).collect();
        for turn in &hung {
            assert!(gets_place(turn));
            let hook = turn.wait_for_hook(std::future::pending::<()>());
            assert!(tokio::time::timeout(2 * PATIENCE, hook).await.is_err());
            assert!(turn.awaits_hook());
        }
        let others = [(); 3].map(|()| Turn::new(&places));
        assert_eq!(others.each_ref().map(gets_place), [true, true, false]);
        assert!(!gets_place(&hung[0]));
        hung[0].take_free_place();
        let restore = Turn::new(&places);
        restore.allow_reserve();
        assert!(gets_place(&restore));
        others[0].leave_place();
        hung[0].take_free_place();
        assert!(!gets_place(&others[2]));
    }

    #[tokio::test]
    async fn namespace_is_locked_only_against_itself() {
        let places = Places::new();
        let shop = places.lock_namespace("shop").await;
        assert!(places.lock_namespace("bank").now_or_never().is_some());
        assert!(places.lock_namespace("shop").now_or_never().is_none());
        drop(shop);
        assert!(places.lock_namespace("shop").now_or_never().is_some());
    }
}
