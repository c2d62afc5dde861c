//! Decoders for the parts of RocksDB's file formats that the checks before an opening need. No I/O.

mod cursor;
pub mod records;
pub mod version_edit;
pub mod write_batch;
