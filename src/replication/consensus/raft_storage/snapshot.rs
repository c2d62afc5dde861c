//! Snapshots of the state: a file with the metadata first and then the rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use database::Storage;
use database::files::Cursor;
use database::snapshot::Reader;
use openraft::RaftSnapshotBuilder;
use state::{Row, State};

use crate::counters::{Counters, count};
use crate::formats::SnapshotHeader;
use crate::raft_storage::log_store::blocking;
use crate::raft_storage::snapshot_file::SnapshotFile;
use crate::types::{DiskError, LogId, Membership, Meta, Snapshot, TypeConfig, disk_error};
use crate::{Error, codec, formats};

/// Index of the last entry in a snapshot.
pub fn last_index(meta: &Meta) -> u64 {
    meta.last_log_id.map_or(0, |id| id.index)
}

/// Builds a snapshot of the state at the time when the builder was made; applying continues meanwhile.
pub struct Builder {
    pub storage: Storage,
    pub counters: Arc<Counters>,
    /// Raised to the last index of the snapshot when it is built.
    pub newest: Arc<AtomicU64>,
    pub state: State,
    pub last_applied: Option<LogId>,
    pub membership: Membership,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, DiskError> {
        let index = self.last_applied.map_or(0, |id| id.index);
        let meta = Meta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        let (storage, state, head) = (self.storage.clone(), self.state.clone(), SnapshotHeader::new(meta.clone()));
        let file = blocking(move || write(&storage, &state, &head).map_err(|error| disk_error(&error))).await?;
        self.newest.fetch_max(index, Ordering::SeqCst);
        count(&self.counters.snapshots_built);
        Ok(Snapshot { meta, snapshot: file })
    }
}

fn write(storage: &Storage, state: &State, head: &SnapshotHeader) -> Result<SnapshotFile, Error> {
    let mut writer = storage.snapshots().create()?;
    writer.write(&formats::encode("the snapshot header", head)?)?;
    let mut record = Vec::new();
    for row in state.rows() {
        record.clear();
        codec::encode_into("a snapshot row", &row?, &mut record)?;
        writer.write(&record)?;
    }
    Ok(SnapshotFile::commit(storage.snapshots(), writer.finish()?)?)
}

/// Reads the metadata of a snapshot.
pub fn read_meta(file: &SnapshotFile) -> Result<Meta, Error> {
    // Unbuffered, because only the beginning is needed.
    let head = Reader::begin(Cursor::new(Arc::clone(file.file())), file.path())?.next().unwrap_or_else(|| {
        Err(database::Error::Damaged { place: file.path().to_owned(), reason: "the snapshot is empty".into() })
    })?;
    formats::decode("the snapshot header", &head).map(|head: SnapshotHeader| head.meta)
}

/// Reads the rows of a snapshot and checks each.
pub fn read_rows(file: &SnapshotFile) -> Result<impl Iterator<Item = Result<Row, Error>> + use<>, Error> {
    let records = Reader::open(file.file(), file.path())?.skip(1);
    Ok(records.map(|record| codec::decode("a snapshot row", &record?)))
}
