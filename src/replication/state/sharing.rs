//! Lets similar objects share their bytes in memory.
//!
//! The pods of a template have nearly equal managed fields, specs and statuses, and so have the versions of one pod.
//! Events with one reason differ in little more than names. Such objects form a *group*. The first object of a group stays
//! whole, and is the *base* of the later ones, which keep only a delta from it.
//!
//! A base stays in memory while a delta needs it, also after its own object has changed. So the only pod of a group
//! takes a little more memory than a whole one once the history has dropped its first version.
//!
//! Sharing is not replicated. Rows, hashes and size limits are those of whole objects, so masters may share differently.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use objects::{Key, Object};

use crate::digest;

/// Most groups whose bases are remembered. Beyond it the table starts over, which costs each group one more base.
const GROUPS_MAX: usize = 16_384;

/// The base of each group, by a hash of the group. A base lives only as long as the state or a delta needs it.
#[derive(Clone, Default)]
pub(crate) struct Bases(Arc<HashMap<u64, Weak<Object>>>);

impl Bases {
    /// The object in the form in which the state keeps it. One that is unlike the base of its group replaces that base.
    pub fn share(&mut self, key: &Key, object: Arc<Object>) -> Arc<Object> {
        let Some(group) = group_of(key, &object) else { return object };
        if let Some(base) = self.0.get(&group).and_then(Weak::upgrade) {
            // The digest keeps the hash of the original bytes, by which a scrub would notice a wrong delta.
            digest::of_object(&object);
            if let Some(shared) = object.sharing_bytes_with(&base) {
                return Arc::new(shared);
            }
        }
        let bases = Arc::make_mut(&mut self.0);
        if bases.len() >= GROUPS_MAX {
            bases.clear();
        }
        bases.insert(group, Arc::downgrade(&object));
        object
    }
}

/// A hash of the group of an object; `None` for the resources that share nothing. A collision only shares less.
fn group_of(key: &Key, object: &Object) -> Option<u64> {
    let meta = &object.meta;
    let likeness = match key.resource.as_str() {
        "pods" => {
            let origin = meta.controller().map_or(&meta.uid, |controller| &controller.uid);
            (&**origin, meta.field("status.phase"))
        }
        "events" => (meta.field("source"), meta.field("reason")),
        _ => return None,
    };
    let mut hasher = DefaultHasher::new();
    (likeness, size_class(object.size())).hash(&mut hasher);
    Some(hasher.finish())
}

/// Sizes of one class differ by less than a fifth, so that a small object cannot keep a large base in memory.
fn size_class(size: usize) -> Option<u32> {
    (size as u128).saturating_pow(4).checked_ilog2()
}

#[cfg(test)]
mod tests;
