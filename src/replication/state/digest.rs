//! The digest of the state's contents, by which masters compare their states.
//!
//! Each collection keeps the sum of its items' hashes, so a change costs one hash for each item that it adds or removes,
//! and the order of loading does not matter. The hash is XXH3 of an item's bincode: it detects accidents, not attacks.
//! What is hashed is fixed from [`level::DIGESTS`](crate::level::DIGESTS) on.

use objects::Object;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

/// Enough for most items, and for the indexed metadata of most objects.
const ITEM_BYTES: usize = 512;

/// The sum of the hashes of a collection's items.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Sum(u64);

impl Sum {
    pub fn add(&mut self, item: &impl Serialize) {
        self.0 = self.0.wrapping_add(hash(item));
    }

    pub fn subtract(&mut self, item: &impl Serialize) {
        self.0 = self.0.wrapping_sub(hash(item));
    }
}

/// Stands for an object in an item. The objects, the history and the journal share each version, which is hashed once.
pub(crate) fn of_object(object: &Object) -> u64 {
    object.cached_hash(|object| hash_with_buffer(object, object.size() + ITEM_BYTES))
}

/// Whether an object in memory still has the hash that it had when it was stored.
pub(crate) fn is_intact(object: &Object) -> bool {
    of_object(object) == hash(object)
}

pub(crate) fn hash(item: &impl Serialize) -> u64 {
    hash_with_buffer(item, ITEM_BYTES)
}

fn hash_with_buffer(item: &impl Serialize, capacity: usize) -> u64 {
    let mut bytes = Vec::with_capacity(capacity);
    // Writing to a vector cannot fail, and every item can be encoded for its row.
    let _ = bincode::serde::encode_into_std_write(item, &mut bytes, bincode::config::standard());
    xxh3_64(&bytes)
}
