//! Damage that no checksum shows: a row is deleted through the database itself.

use std::path::Path;

use database::{Batch, Durability, Storage, Table};

/// Deletes the row of the newest request from the stopped master in `dir`; its state still loads. Unless it
/// `keeps_digest`, only a comparison with other masters shows the loss.
///
/// # Errors
/// When the database cannot be opened or written, or has no such row.
pub fn lose_row(dir: &Path, keeps_digest: bool) -> Result<(), consensus::Error> {
    let storage = Storage::open(&dir.join("data"))?;
    let row =
        storage.rows().filter(|row| !matches!(row, Ok((table, ..)) if *table != Table::Requests)).last().transpose()?;
    let Some(((table, key, _), applied)) = row.zip(storage.applied()?) else {
        return Err(consensus::Error::Refused("the master has applied no request".into()));
    };
    let mut batch = Batch::new();
    batch.delete(table, key);
    if !keeps_digest {
        batch.applied(consensus::inspect::without_digest(&applied)?);
    }
    Ok(storage.write(&batch, Durability::Synced)?)
}
