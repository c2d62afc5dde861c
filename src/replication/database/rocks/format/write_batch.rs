//! The write batches that are the records of the write-ahead log.

use std::ops::Range;

use super::cursor::Cursor;

// Tags of changes outside the default column family, which is not used.
const DELETE: u8 = 0x4;
const PUT: u8 = 0x5;
const DELETE_RANGE: u8 = 0xe;

/// The sequence numbers of a batch: one per change, continuing those of the batch before.
pub fn sequences(batch: &[u8]) -> Option<Range<u64>> {
    header(&mut Cursor(batch))
}

fn header(cursor: &mut Cursor<'_>) -> Option<Range<u64>> {
    let first = u64::from_le_bytes(cursor.array()?);
    let count = u32::from_le_bytes(cursor.array()?);
    Some(first..first.checked_add(count.into())?)
}

/// The column family id and the key of each change. Of a batch that ends early, the last key may be `None`.
pub fn changes(batch: &[u8]) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
    let mut cursor = Cursor(batch);
    let mut is_readable = header(&mut cursor).is_some();
    std::iter::from_fn(move || {
        let [tag] = cursor.array().filter(|[tag]| is_readable && matches!(*tag, DELETE | PUT | DELETE_RANGE))?;
        let (family, key) = (cursor.varint()?, cursor.string());
        is_readable = key.is_some() && (tag == DELETE || cursor.string().is_some());
        Some((family, key))
    })
}
