//! Recognizes compressed data by its first bytes, as container engines do. They ignore names and media types.

use std::fmt;
use std::io::{self, BufReader, Read};

use crate::BUFFER_BYTES;

/// The windows of `zstd --long=31` and of `xz` with its largest dictionary fit into 2 GiB.
const WINDOW_LOG_MAX: u32 = 31;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Zstd,
    Xz,
    Bzip2,
}

impl Compression {
    /// How many bytes [`Compression::detect`] needs.
    pub const MAGIC_BYTES: usize = 10;

    /// The compression of the data that begins with `start`.
    pub fn detect(start: &[u8]) -> Option<Self> {
        match start {
            [0x1f, 0x8b, 0x08, ..] => Some(Self::Gzip),
            // The second form is a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            // A tar file begins with a name, which may well begin with BZh. So this includes the magic of the first block.
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => Some(Self::Bzip2),
            _ => None,
        }
    }

    /// Decompresses a user's whole file, which may consist of several streams. The file decides how much memory that takes, so
    /// this is not for data from other machines.
    ///
    /// # Errors
    /// If memory is short.
    pub fn decompress<'a>(self, input: Box<dyn Read + 'a>) -> io::Result<Box<dyn Read + 'a>> {
        self.decompress_within(input, WINDOW_LOG_MAX)
    }

    /// As [`Self::decompress`], but reading fails if the data needs a window of more than 2^`window_log_max` bytes.
    ///
    /// # Errors
    /// If memory is short.
    pub fn decompress_within<'a>(
        self,
        input: Box<dyn Read + 'a>,
        window_log_max: u32,
    ) -> io::Result<Box<dyn Read + 'a>> {
        let input = BufReader::with_capacity(BUFFER_BYTES, input);
        Ok(match self {
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Self::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(input)?;
                decoder.window_log_max(window_log_max)?;
                Box::new(decoder)
            }
            Self::Xz => Box::new(lzma_rust2::XzReader::new_mem_limit(input, true, 1 << (window_log_max - 10))),
            Self::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(input)),
        })
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Xz => "xz",
            Self::Bzip2 => "bzip2",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of `printf 'one ' | xz`.
    const XZ: &[u8] = b"\
        \xfd\x37\x7a\x58\x5a\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x16\x00\x00\x00\x74\x2f\xe5\xa3\x01\
        \x00\x03\x6f\x6e\x65\x20\x00\x5a\x8c\x83\xa3\x31\x35\xef\x7e\x00\x01\x1c\x04\x6f\x2c\x9c\xc1\x1f\xb6\
        \xf3\x7d\x01\x00\x00\x00\x00\x04\x59\x5a";

    fn read_all(mut input: impl Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn every_format_is_read_across_streams_and_fails_when_truncated() {
        let text = &b"one "[..];
        for (compression, stream) in [
            (Compression::Gzip, read_all(flate2::read::GzEncoder::new(text, flate2::Compression::fast())).unwrap()),
            (Compression::Zstd, zstd::encode_all(text, 1).unwrap()),
            (Compression::Xz, XZ.to_vec()),
            (Compression::Bzip2, read_all(bzip2::read::BzEncoder::new(text, bzip2::Compression::fast())).unwrap()),
        ] {
            assert_eq!(Compression::detect(&stream[..Compression::MAGIC_BYTES]), Some(compression));
            let twice = stream.repeat(2);
            assert_eq!(read_all(compression.decompress(Box::new(&twice[..])).unwrap()).unwrap(), b"one one ");
            let truncated = &stream[..stream.len() - 2];
            assert!(read_all(compression.decompress(Box::new(truncated)).unwrap()).is_err(), "{compression}");
        }
        assert_eq!(Compression::detect(b"BZh1.txt\0\0"), None);
    }
}
