//! Caches of what is decoded from one revision of an object.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

type View = dyn Any + Send + Sync;

/// How many typed views the process caches. A typed Pod takes ten times the memory of its JSON.
const RECENT_MAX: usize = 1024;

/// The typed views that were decoded last, oldest first.
static RECENT: Mutex<VecDeque<Arc<View>>> = Mutex::new(VecDeque::new());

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

    /// Caches a view until [`RECENT_MAX`] others have been decoded.
    pub fn keep_briefly<T: Send + Sync + 'static>(&self, view: Arc<T>) {
        let recent: Arc<View> = Arc::new(view);
        self.push(Held::Typed(Arc::downgrade(&recent)));
        let mut all = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
        let evicted = if all.len() == RECENT_MAX { all.pop_front() } else { None };
        all.push_back(recent);
        drop(all);
        drop(evicted);
    }

    fn push(&self, held: Held) {
        let mut views = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        views.retain(|held| !matches!(held, Held::Typed(recent) if recent.strong_count() == 0));
        views.reserve_exact(1);
        views.push(held);
    }
}
