//! The record format of RocksDB's write-ahead log and MANIFEST, for tests that damage these files. It shares no code with
//! the product's reader.

use std::ops::Range;

/// Bytes of a record's header: checksum, length and type.
pub const HEADER: usize = 7;
const BLOCK: usize = 32 << 10;

/// Each physical record of an intact file, with its header.
pub fn fragments(bytes: &[u8]) -> Vec<Range<usize>> {
    let (mut fragments, mut at) = (Vec::new(), 0);
    while at + HEADER <= bytes.len() {
        let end = at + HEADER + usize::from(u16::from_le_bytes([bytes[at + 4], bytes[at + 5]]));
        fragments.push(at..end);
        at = if BLOCK - end % BLOCK < HEADER { end.next_multiple_of(BLOCK) } else { end };
    }
    fragments
}
