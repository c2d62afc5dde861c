//! Puts the chunks of a leader's snapshot together. openraft takes only a whole one.

use std::sync::Arc;

use database::snapshot::Snapshots;
use tokio::sync::Mutex;
use tracing::warn;

use crate::formats::{Chunk, RemoteError};
use crate::raft_storage::log_store::blocking;
use crate::raft_storage::snapshot_file::SnapshotFile;
use crate::types::{Raft, Snapshot, Vote, disk_error};

pub struct SnapshotReceiver {
    snapshots: Snapshots,
    /// The id and the file of the transfer that is under way.
    transfer: Mutex<Option<(String, SnapshotFile)>>,
}

impl SnapshotReceiver {
    pub fn new(snapshots: Snapshots) -> Self {
        Self { snapshots, transfer: Mutex::default() }
    }

    /// Stores a chunk, and installs the snapshot after its last one. Returns the vote of this master.
    pub async fn receive(&self, raft: &Raft, chunk: Chunk) -> Result<Vote, RemoteError> {
        let own = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(RemoteError::failure)?;
        if chunk.vote >= own
            && let Some(file) = self.store(&chunk).await?
        {
            let installed =
                raft.install_full_snapshot(chunk.vote, Snapshot { meta: chunk.header.meta, snapshot: file });
            return Ok(installed.await.map_err(RemoteError::failure)?.vote);
        }
        Ok(own)
    }

    /// Returns the file once it is complete and checked.
    async fn store(&self, chunk: &Chunk) -> Result<Option<SnapshotFile>, RemoteError> {
        let mut transfer = self.transfer.lock().await;
        let file = match &mut *transfer {
            Some((id, file)) if *id == chunk.header.id => file,
            _ if chunk.offset != 0 => return Err(RemoteError::unexpected_chunk(chunk.header.id.clone(), chunk.offset)),
            other => {
                let snapshots = self.snapshots.clone();
                let file =
                    blocking(move || SnapshotFile::receive(&snapshots).map_err(|error| disk_error(&error))).await;
                &mut other.insert((chunk.header.id.clone(), file.map_err(RemoteError::failure)?)).1
            }
        };
        let (file, data, offset) = (Arc::clone(file.file()), chunk.data.clone(), chunk.offset);
        if !data.is_empty() {
            blocking(move || file.write_at(&data, offset)).await.map_err(RemoteError::failure)?;
        }
        let Some((_, file)) = transfer.take_if(|_| chunk.done) else { return Ok(None) };
        // At the installation, damage would count as a failure of this master's own disk.
        if let Err(error) = file.verify().await {
            warn!(%error, "received corrupted snapshot from the leader, requesting it again");
            return Err(RemoteError::failure(error));
        }
        Ok(Some(file))
    }
}
