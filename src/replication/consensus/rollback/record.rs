//! The ledger's record on disk.

use database::Storage;

use super::ledger::Record;
use super::report::Span;
use crate::{Error, codec};

const WHAT: &str = "the record of the other masters' progress";

/// Release 0.3.0 neither writes nor reads the flag at the end.
pub fn encode(record: &Record) -> Result<Vec<u8>, Error> {
    codec::encode(WHAT, &(record, record.was_emptied))
}

/// The stored record. Blocks.
pub fn load(storage: &Storage) -> Result<Option<Record>, Error> {
    let Some(bytes) = storage.progress()? else { return Ok(None) };
    let mut record: Record = codec::decode(WHAT, &bytes)?;
    record.was_emptied = codec::decode::<(Record, bool)>(WHAT, &bytes).is_ok_and(|(_, was_emptied)| was_emptied);
    Ok(Some(record))
}

/// The latest tenure in the stored record, if that is readable and of this cluster. Blocks.
pub fn stored_span(storage: &Storage, cluster: &str) -> Option<Span> {
    load(storage).ok()?.filter(|record| record.cluster == cluster)?.newest_span()
}
