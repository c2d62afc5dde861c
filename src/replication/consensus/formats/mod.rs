//! How Raft's values are written to disk and sent to peers.
//!
//! openraft is built without serde, so a new version of it cannot change a format. Each of its types has a [`Format`]
//! here. A field of such a type needs `#[serde(with = "formats")]`, and a whole record [`encode`] and [`decode`].
//!
//! bincode writes no names: the order of fields and variants must stay. `tests/released/*.raft` has the bytes of
//! releases 0.1.0 to 0.3.0. The tests in `tests/cluster/releases` read the records of 0.4.0, and exchange messages with it.

mod messages;
mod records;
mod remote_error;

pub use messages::{AppendResponse, Chunk};
pub use records::SnapshotHeader;
pub use remote_error::RemoteError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Error, codec};

/// A value that is serialized as another type.
pub trait Format {
    type Layout: Serialize + DeserializeOwned;

    fn to_layout(&self) -> Self::Layout;

    fn from_layout(layout: Self::Layout) -> Self;
}

/// As [`codec::encode`].
pub fn encode<T: Format>(what: &'static str, value: &T) -> Result<Vec<u8>, Error> {
    codec::encode(what, &value.to_layout())
}

/// As [`codec::decode`].
pub fn decode<T: Format>(what: &'static str, bytes: &[u8]) -> Result<T, Error> {
    codec::decode(what, bytes).map(T::from_layout)
}

pub fn serialize<T: Format, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_layout().serialize(serializer)
}

pub fn deserialize<'de, T: Format, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Layout::deserialize(deserializer).map(T::from_layout)
}

impl<T: Format> Format for Option<T> {
    type Layout = Option<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Self {
        layout.map(T::from_layout)
    }
}

impl<T: Format> Format for Vec<T> {
    type Layout = Vec<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.iter().map(T::to_layout).collect()
    }

    fn from_layout(layout: Self::Layout) -> Self {
        layout.into_iter().map(T::from_layout).collect()
    }
}

impl<T: Format> Format for Result<T, RemoteError> {
    type Layout = Result<T::Layout, RemoteError>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout).map_err(RemoteError::clone)
    }

    fn from_layout(layout: Self::Layout) -> Self {
        layout.map(T::from_layout)
    }
}
