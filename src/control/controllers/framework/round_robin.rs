//! A queue of keys in which namespaces take turns, so that a flood in one of them does not delay the others.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use objects::Key;

/// The keys of each namespace leave in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    /// The namespaces that have keys, the next one first.
    turns: VecDeque<Arc<str>>,
    keys: HashMap<Arc<str>, VecDeque<Key>>,
}

impl RoundRobin {
    pub fn push(&mut self, key: Key) {
        let keys = self.keys.entry(Arc::clone(&key.namespace)).or_default();
        if keys.is_empty() {
            self.turns.push_back(Arc::clone(&key.namespace));
        }
        keys.push_back(key);
    }

    pub fn pop(&mut self) -> Option<Key> {
        let namespace = self.turns.pop_front()?;
        let keys = self.keys.get_mut(&namespace)?;
        let key = keys.pop_front();
        if keys.is_empty() {
            self.keys.remove(&namespace);
        } else {
            self.turns.push_back(namespace);
        }
        key
    }

    pub fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }
}
