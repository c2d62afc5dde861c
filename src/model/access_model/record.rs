//! What all records of access have in common.

use jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

/// The `spec` of an object that the API does not serve.
pub trait Record: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Its resource, in the group `barque`.
    const RESOURCE: &'static str;

    /// Its name.
    fn name(&self) -> String;

    /// The user whom it concerns.
    fn user(&self) -> Option<&str> {
        None
    }

    /// When it is deleted.
    fn expires(&self) -> Option<Timestamp> {
        None
    }
}

/// The first 160 bits of a text's SHA-256, in hex. They fit in a name and in a label.
pub fn digest(text: &str) -> String {
    let hash = Sha256::digest(text);
    let digits = hash.iter().take(20).flat_map(|byte| [byte >> 4, byte & 15]);
    let mut hex = String::with_capacity(40);
    hex.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
    hex
}
