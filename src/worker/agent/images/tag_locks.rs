//! One pull at a time for each tag. Docker does not return the id of a pulled image, so the runtime looks up the tag
//! afterwards, and another pull must not move it in between.

use super::under_way::is_same_tag;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::OwnedMutexGuard;

type Lock = tokio::sync::Mutex<()>;

/// The locks of the tags that are being pulled.
#[derive(Default)]
pub(super) struct TagLocks(Mutex<Vec<(String, Weak<Lock>)>>);

impl TagLocks {
    /// Waits for earlier pulls of this tag. A reference by digest needs no lock.
    pub(super) async fn acquire(&self, reference: &str) -> Option<OwnedMutexGuard<()>> {
        if reference.contains('@') {
            return None;
        }
        Some(self.lock_of(reference).lock_owned().await)
    }

    fn lock_of(&self, reference: &str) -> Arc<Lock> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|(_, lock)| lock.strong_count() > 0);
        let held = locks.iter().find(|(tag, _)| is_same_tag(tag, reference)).and_then(|(_, lock)| lock.upgrade());
        held.unwrap_or_else(|| {
            let lock = Arc::new(Lock::new(()));
            locks.push((reference.to_owned(), Arc::downgrade(&lock)));
            lock
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn lock_blocks_only_spellings_of_the_same_tag() {
        let locks = TagLocks::default();
        let held = locks.acquire("app").await;
        let is_free = |reference: &str| locks.acquire(reference).now_or_never().is_some();
        assert!(!is_free("app") && !is_free("docker.io/library/app:latest") && !is_free("docker.io/app"));
        assert!(is_free("app:1") && is_free("other") && is_free("app@sha256:d"));
        drop(held);
        assert!(is_free("app"));
        assert_eq!(locks.0.lock().unwrap().len(), 1);
    }
}
