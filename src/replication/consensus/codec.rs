//! Encoding of the records that this crate writes to disk and sends to peers: a format byte, then bincode.

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;

/// Raised when an older release could not read the new format; during an upgrade masters of both run together.
pub const FORMAT: u8 = 1;

/// Longest record; bounds the memory that a damaged length can ask for.
pub const BYTES_MAX: usize = 64 << 20;

/// Enough for the fields before or after a payload.
const SPARE_BYTES: usize = 64;

/// Grows a buffer with spare capacity, so that the few bytes after a large payload do not double and copy it.
struct Appender<'a>(&'a mut Vec<u8>);

impl Writer for Appender<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if self.0.capacity() - self.0.len() < bytes.len() {
            self.0.reserve(bytes.len() + SPARE_BYTES);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Encodes `value` after a format byte.
pub fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(SPARE_BYTES);
    encode_into(what, value, &mut bytes)?;
    Ok(bytes)
}

/// As [`encode`], but appends to `bytes`.
pub fn encode_into<T: Serialize>(what: &'static str, value: &T, bytes: &mut Vec<u8>) -> Result<(), Error> {
    bytes.push(FORMAT);
    bincode::serde::encode_into_writer(value, Appender(bytes), bincode::config::standard())
        .map_err(|error| Error::Record { what, reason: error.to_string() })
}

/// Reads what [`encode`] wrote.
pub fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Error> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            bincode::serde::decode_from_slice(rest, bincode::config::standard().with_limit::<BYTES_MAX>())
                .map(|(value, _)| value)
                .map_err(|error| Error::Record { what, reason: error.to_string() })
        }
        Some((other, _)) => {
            Err(Error::Record { what, reason: format!("format {other}, but only up to {FORMAT} is supported") })
        }
        None => Err(Error::Record { what, reason: "it is empty".into() }),
    }
}
