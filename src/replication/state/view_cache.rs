//! Caches of what is decoded from one revision of an object.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

type View = dyn Any + Send + Sync;

/// How many typed views the process caches. A typed Pod takes ten times the memory of its JSON.
const RECENT_MAX: usize = 1024;

/// Most bytes of JSON that the cached typed views were decoded from, unless [`limit_view_cache`] sets another limit.
const RECENT_BYTES_MAX: usize = 16 << 20;

static RECENT: Mutex<Recent> = Mutex::new(Recent::new());

/// Limits the cached typed views of this process to those of so many bytes of JSON.
pub fn limit_view_cache(bytes_max: usize) {
    RECENT.lock().unwrap_or_else(PoisonError::into_inner).bytes_max = bytes_max;
}

/// The typed views that were decoded last, oldest first, each with the size of its JSON.
struct Recent {
    views: VecDeque<(Arc<View>, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl Recent {
    const fn new() -> Self {
        Self { views: VecDeque::new(), bytes: 0, bytes_max: RECENT_BYTES_MAX }
    }

    /// Adds a view and returns those that it evicts.
    fn push(&mut self, view: Arc<View>, bytes: usize) -> Vec<Arc<View>> {
        let mut evicted = Vec::new();
        while (self.views.len() >= RECENT_MAX || self.bytes + bytes > self.bytes_max)
            && let Some((oldest, freed)) = self.views.pop_front()
        {
            self.bytes -= freed;
            evicted.push(oldest);
        }
        self.views.push_back((view, bytes));
        self.bytes += bytes;
        evicted
    }
}

/// The views of one stored object, at most one of each type.
#[derive(Default)]
pub(crate) struct Views(Mutex<Vec<Held>>);

enum Held {
    /// Lives as long as the object.
    Summary(Arc<View>),
    /// Lives while it is recent. Points to an `Arc` of the view, because a weak pointer keeps its target's allocation.
    Typed(Weak<View>),
}

impl Views {
    /// The view of type `T`, if it is cached.
    pub fn get<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(|held| match held {
            Held::Summary(view) => Arc::clone(view).downcast().ok(),
            Held::Typed(recent) => recent.upgrade()?.downcast_ref::<Arc<T>>().cloned(),
        })
    }

    /// Caches a view for as long as the object lives.
    pub fn keep<T: Send + Sync + 'static>(&self, view: Arc<T>) {
        self.push(Held::Summary(view));
    }

    /// Caches a view of `bytes` of JSON until newer ones evict it.
    pub fn keep_briefly<T: Send + Sync + 'static>(&self, view: Arc<T>, bytes: usize) {
        let recent: Arc<View> = Arc::new(view);
        self.push(Held::Typed(Arc::downgrade(&recent)));
        let evicted = RECENT.lock().unwrap_or_else(PoisonError::into_inner).push(recent, bytes);
        // Freed outside the lock.
        drop(evicted);
    }

    fn push(&self, held: Held) {
        let mut views = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        views.retain(|held| !matches!(held, Held::Typed(recent) if recent.strong_count() == 0));
        views.reserve_exact(1);
        views.push(held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_views_are_bounded_by_count_and_bytes() {
        let mut recent = Recent::new();
        for _ in 0..RECENT_MAX {
            assert!(recent.push(Arc::new(()), 1).is_empty());
        }
        assert_eq!(recent.push(Arc::new(()), 1).len(), 1);
        assert_eq!(recent.push(Arc::new(()), RECENT_BYTES_MAX - 1).len(), RECENT_MAX - 1);
        assert_eq!(recent.push(Arc::new(()), RECENT_BYTES_MAX + 1).len(), 2);
        assert_eq!((recent.views.len(), recent.bytes), (1, RECENT_BYTES_MAX + 1));
    }
}
