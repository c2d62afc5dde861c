//! A cached view of all objects of one resource, as of this master's copy of the state.
//!
//! A lookup computes the view again if an object has changed since the last one; nothing runs in the background.

use std::sync::{Arc, Mutex, PoisonError};

use objects::Resource;
use state::State;
use store::{Store, Watch};

/// A value computed from all objects of a resource.
pub struct CachedView<T> {
    store: Store,
    resource: Resource,
    compute: fn(&State) -> T,
    cached: Mutex<Option<(Watch, Arc<T>)>>,
}

impl<T> CachedView<T> {
    /// The view that `compute` makes of the objects of `resource`, at the first lookup.
    pub fn new(store: Store, resource: Resource, compute: fn(&State) -> T) -> Self {
        Self { store, resource, compute, cached: Mutex::new(None) }
    }

    /// The value as of this master's newest state.
    pub fn get(&self) -> Arc<T> {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((watch, value)) = cached.as_mut()
            && watch.ready().is_ok_and(|events| events.is_empty())
        {
            return Arc::clone(value);
        }
        let state = self.store.current();
        let value = Arc::new((self.compute)(&state));
        *cached = Some((self.store.watch(self.resource.clone(), state.revision()), Arc::clone(&value)));
        value
    }
}
