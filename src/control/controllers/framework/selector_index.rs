//! A controller's index of objects by their label selectors: which of them select an object with given labels.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use objects::Key;
use objects::selector::{Labels, Selectors};
use state::{Event, EventKind, Stored};

/// The selectors of the objects of one resource.
///
/// Fill it in `Controller::all_keys` and update it in `Controller::keys_for_event`. It may then lag behind the state,
/// which does no harm if the event that updates it also queues the object.
pub(crate) struct SelectorIndex {
    selector_of: fn(&Stored) -> Option<Labels>,
    entries: Mutex<Selectors>,
}

impl SelectorIndex {
    /// An empty index. Objects for which `selector_of` returns `None` select nothing.
    pub fn new(selector_of: fn(&Stored) -> Option<Labels>) -> Self {
        Self { selector_of, entries: Mutex::default() }
    }

    /// Replaces the content with the selectors of these objects.
    pub fn reset<'a>(&self, objects: impl IntoIterator<Item = &'a Arc<Stored>>) {
        let mut entries = Selectors::default();
        for object in objects {
            entries.set(&object.key, (self.selector_of)(object));
        }
        *self.lock() = entries;
    }

    /// Records a change of an object that has a selector.
    pub fn update(&self, event: &Event) {
        let selector = if event.kind == EventKind::Deleted { None } else { (self.selector_of)(&event.current) };
        self.lock().set(event.key(), selector);
    }

    /// Records the selector of an object that does not hold it itself.
    pub fn set(&self, key: &Key, selector: Option<Labels>) {
        self.lock().set(key, selector);
    }

    /// The keys of the objects in the namespace of `object` whose selectors match its labels, in order.
    pub fn selecting(&self, object: &Stored) -> Vec<Key> {
        self.lock().matching(&object.key.namespace, &object.meta().labels)
    }

    fn lock(&self) -> MutexGuard<'_, Selectors> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
