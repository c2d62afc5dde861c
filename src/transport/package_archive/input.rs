//! The layers between a file and the reader of its format: digest, limits and decompression.
//!
//! Within this crate, [`Error::Read`] stands for a failure of any layer. [`Source::explain`] finds out which one it was.

use std::io::{self, Cursor, Read};

use image_archive::Compression;
use maintenance_model::package;
use ring::digest::{Context, SHA256};

use crate::error::Error;

/// 128 MiB hold the window of every level of `xz` and `zstd`.
const WINDOW_LOG_MAX: u32 = 27;

/// How large a package may be.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub file_bytes: u64,
    /// For each archive in the file, without compression.
    pub unpacked_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { file_bytes: package::BYTES_MAX, unpacked_bytes: 2 * package::BYTES_MAX }
    }
}

/// Hashes, counts and limits the bytes of a file, or of a part of it.
pub(crate) struct Source<'a> {
    input: &'a mut dyn Read,
    digest: Context,
    bytes: u64,
    bytes_max: u64,
    has_ended: bool,
    /// The error of `input`. Decoders replace it with errors of their own.
    failure: Option<io::Error>,
}

impl<'a> Source<'a> {
    pub fn new(input: &'a mut dyn Read, bytes_max: u64) -> Self {
        Self { input, digest: Context::new(&SHA256), bytes: 0, bytes_max, has_ended: false, failure: None }
    }

    pub fn size(&self) -> u64 {
        self.bytes
    }

    /// The digest of what was read, in hexadecimal digits.
    pub fn into_sha256(self) -> String {
        hexadecimal(self.digest.finish().as_ref())
    }

    /// The cause of an error that has occurred above this source.
    pub fn explain(&mut self, error: Error) -> Error {
        if let Some(failure) = self.failure.take() {
            return Error::Read(failure);
        }
        if self.bytes > self.bytes_max {
            return Error::TooLarge { bytes_max: self.bytes_max };
        }
        match error {
            Error::Read(source) if self.has_ended || source.kind() == io::ErrorKind::UnexpectedEof => Error::Truncated,
            Error::Read(source) => Error::Damaged(source.to_string()),
            other => other,
        }
    }
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = loop {
            match self.input.read(buffer) {
                Ok(count) => break count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.failure = Some(error);
                    return Err(io::Error::other("the input has failed"));
                }
            }
        };
        self.has_ended = count == 0 && !buffer.is_empty();
        self.digest.update(&buffer[..count]);
        self.bytes += count as u64;
        if self.bytes > self.bytes_max {
            return Err(io::Error::other("the input is too large"));
        }
        Ok(count)
    }
}

pub(crate) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the first bytes of `input`, at most `count`, and a reader that still has them.
pub(crate) fn peek(input: &mut dyn Read, count: usize) -> Result<(Vec<u8>, impl Read + '_), Error> {
    let mut start = Vec::new();
    input.take(count as u64).read_to_end(&mut start).map_err(Error::Read)?;
    Ok((start.clone(), Cursor::new(start).chain(input)))
}

/// Decompresses an archive for `read`, and then reads it to its end, where its checksum is. Returns the result of `read`, and
/// the size without compression.
pub(crate) fn unpack<T>(
    input: &mut dyn Read,
    limits: Limits,
    read: impl FnOnce(&mut dyn Read) -> Result<T, Error>,
) -> Result<(T, u64), Error> {
    let (start, input) = peek(input, Compression::MAGIC_BYTES)?;
    let plain: Box<dyn Read + '_> = match Compression::detect(&start) {
        Some(compression) => compression.decompress_within(Box::new(input), WINDOW_LOG_MAX).map_err(Error::Read)?,
        None => Box::new(input),
    };

    let allowed = limits.unpacked_bytes.saturating_add(1);
    let mut limited = plain.take(allowed);
    let result = read(&mut limited).and_then(|value| {
        io::copy(&mut limited, &mut io::sink()).map_err(Error::Read)?;
        Ok(value)
    });
    if limited.limit() == 0 {
        return Err(Error::TooLargeUnpacked { bytes_max: limits.unpacked_bytes });
    }
    Ok((result?, allowed - limited.limit()))
}

pub(crate) fn read_array<const N: usize>(input: &mut dyn Read) -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map_err(Error::Read)?;
    Ok(bytes)
}

/// Reads `count` bytes, which the caller has limited.
pub(crate) fn read_bytes(input: &mut dyn Read, count: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    input.take(count).read_to_end(&mut bytes).map_err(Error::Read)?;
    if (bytes.len() as u64) < count { Err(Error::Truncated) } else { Ok(bytes) }
}

pub(crate) fn skip(input: &mut dyn Read, count: u64) -> Result<(), Error> {
    let skipped = io::copy(&mut input.take(count), &mut io::sink()).map_err(Error::Read)?;
    if skipped < count { Err(Error::Truncated) } else { Ok(()) }
}
