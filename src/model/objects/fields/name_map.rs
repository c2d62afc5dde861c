//! A hash map for the names in the field table, which are looked up for every field of every write.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A map whose keys are fixed at compile time. Clients cannot add colliding keys, so a cheap hash is safe.
pub(crate) type NameMap<T> = HashMap<&'static str, T, BuildHasherDefault<NameHasher>>;

/// Hashes the length and the last eight bytes of a name: names of messages share long prefixes.
#[derive(Debug, Default)]
pub(crate) struct NameHasher(u64);

impl Hasher for NameHasher {
    fn write(&mut self, bytes: &[u8]) {
        let tail = match bytes.last_chunk::<8>() {
            Some(chunk) => u64::from_le_bytes(*chunk),
            None => bytes.iter().fold(0, |tail, byte| (tail << 8) | u64::from(*byte)),
        };
        self.0 = (self.0 ^ tail ^ (tail >> 32)).wrapping_add(bytes.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    /// Ignores the terminator that `str` appends.
    fn write_u8(&mut self, _: u8) {}

    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}
