//! The bytes of an object in memory: whole, or as a delta from those of another object. Both forms are compared, printed
//! and serialized alike.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Object, delta};

#[derive(Clone)]
pub(super) enum Body {
    Whole(Bytes),
    Delta {
        /// An object whose body is whole.
        base: Arc<Object>,
        delta: Box<[u8]>,
        /// The number of bytes that the delta stands for.
        size: usize,
    },
}

impl Body {
    /// The same bytes as a delta. `None` unless both bodies are whole, and the delta saves at least half of the bytes.
    pub fn as_delta(&self, base: &Arc<Object>) -> Option<Self> {
        let (Self::Whole(bytes), Self::Whole(base_bytes)) = (self, &base.body) else { return None };
        let delta = delta::encode(base_bytes, bytes, bytes.len() / 2)?;
        Some(Self::Delta { base: Arc::clone(base), delta, size: bytes.len() })
    }

    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Whole(bytes) => Cow::Borrowed(bytes),
            Self::Delta { base, delta, size } => {
                let mut bytes = Vec::with_capacity(*size);
                delta::decode(&base.bytes(), delta, &mut bytes);
                // A damaged delta may give another number of bytes, and callers rely on offsets.
                bytes.resize(*size, 0);
                Cow::Owned(bytes)
            }
        }
    }

    pub fn size(&self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Delta { size, .. } => *size,
        }
    }

    pub fn unshared_size(&self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Delta { delta, .. } => delta.len(),
        }
    }
}

impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        self.size() == other.size() && self.bytes() == other.bytes()
    }
}

impl Eq for Body {}

impl fmt::Debug for Body {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "b\"{}\"", self.bytes().escape_ascii())
    }
}

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes())
    }
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Self::Whole)
    }
}
