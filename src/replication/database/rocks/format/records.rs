//! The record framing that the MANIFEST and the write-ahead log share.
//!
//! A file consists of blocks of 32 KiB. A record is stored as one fragment per block that it touches. Each fragment has
//! a header: a masked CRC-32C of its type and payload, the length of the payload, and the type. The end of a block that
//! is too short for a header is padding.

use super::cursor::Cursor;

pub const BLOCK_BYTES: usize = 32 << 10;
pub const HEADER_BYTES: usize = 7;

const FULL: u8 = 1;
const FIRST: u8 = 2;
/// Type 3 is a fragment between the first and the last.
const LAST: u8 = 4;

/// The header of a fragment, as found in the file. The offsets are relative to the file.
#[derive(Debug, Clone, Copy)]
pub struct Header {
    pub start: usize,
    /// Where the fragment ends according to its length field.
    pub end: usize,
    /// The stored, masked checksum.
    pub checksum: u32,
    kind: u8,
}

impl Header {
    /// `None` if the file ends before the end of the header.
    pub fn at(file: &[u8], start: usize) -> Option<Self> {
        let mut cursor = Cursor(file.get(start..)?);
        let checksum = u32::from_le_bytes(cursor.array()?);
        let length = usize::from(u16::from_le_bytes(cursor.array()?));
        let [kind] = cursor.array()?;
        Some(Self { start, end: start + HEADER_BYTES + length, checksum, kind })
    }

    pub fn begins_record(self) -> bool {
        matches!(self.kind, FULL | FIRST)
    }

    pub fn ends_record(self) -> bool {
        matches!(self.kind, FULL | LAST)
    }

    pub fn payload_start(self) -> usize {
        self.start + HEADER_BYTES
    }

    /// The offset of the type, where the bytes that the checksum covers begin.
    pub fn checked_start(self) -> usize {
        self.payload_start() - 1
    }

    pub fn block_end(self) -> usize {
        (self.start + 1).next_multiple_of(BLOCK_BYTES)
    }

    /// Whether RocksDB can write this type and length at this offset.
    pub fn is_well_formed(self) -> bool {
        (FULL..=LAST).contains(&self.kind)
            && (self.begins_record() || self.start.is_multiple_of(BLOCK_BYTES))
            && if self.ends_record() { self.end <= self.block_end() } else { self.end == self.block_end() }
    }

    /// The payload, if the fragment is complete and its checksum matches.
    pub fn intact_payload(self, file: &[u8]) -> Option<&[u8]> {
        let checked = file.get(self.checked_start()..self.end).filter(|_| self.is_well_formed())?;
        (mask(crc32c::crc32c(checked)) == self.checksum).then(|| &checked[1..])
    }
}

const MASK_ROTATION: u32 = 15;
const MASK_OFFSET: u32 = 0xa282_ead8;

/// The form in which a checksum is stored.
pub fn mask(crc: u32) -> u32 {
    crc.rotate_right(MASK_ROTATION).wrapping_add(MASK_OFFSET)
}

pub fn unmask(stored: u32) -> u32 {
    stored.wrapping_sub(MASK_OFFSET).rotate_left(MASK_ROTATION)
}

/// A record, or as much of it as is intact.
pub struct Record {
    /// The end of the record before it.
    pub start: usize,
    /// The payload of its intact fragments, up to the first other one.
    pub payload: Vec<u8>,
    /// Its end, or else the offset of its first fragment that is not intact.
    pub end: Result<usize, usize>,
}

/// Reads the record that follows the offset `start`.
pub fn read(file: &[u8], start: usize) -> Record {
    let block_end = (start + 1).next_multiple_of(BLOCK_BYTES);
    let first = if block_end - start < HEADER_BYTES { block_end } else { start };
    let (mut at, mut payload) = (first, Vec::new());
    while let Some(header) = Header::at(file, at)
        && header.begins_record() == (at == first)
        && let Some(fragment) = header.intact_payload(file)
    {
        payload.extend_from_slice(fragment);
        if header.ends_record() {
            return Record { start, payload, end: Ok(header.end) };
        }
        at = header.end;
    }
    Record { start, payload, end: Err(at) }
}

/// The records of a file, up to and including the first that is not intact.
pub fn all(file: &[u8]) -> impl Iterator<Item = Record> {
    let from = |start| (start < file.len()).then(|| read(file, start));
    std::iter::successors(from(0), move |record| from(record.end.ok()?))
}
