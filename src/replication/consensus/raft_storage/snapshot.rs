//! Snapshots of the state: a file with the metadata first and then the rows.

use std::io::SeekFrom;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use database::Storage;
use database::snapshot::Reader;
use openraft::{ErrorVerb, RaftSnapshotBuilder, Snapshot, SnapshotMeta};
use state::{Row, State};
use tokio::fs::File;
use tokio::io::{self, AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::warn;

use crate::counters::{Counters, count};
use crate::raft_storage::log_store::blocking;
use crate::types::{DiskError, LogId, Member, Membership, TypeConfig, disk_error};
use crate::{Error, codec};

pub type Meta = SnapshotMeta<u64, Member>;

/// The file of a snapshot that is sent to or received from a peer.
#[derive(Debug)]
pub struct SnapshotFile {
    file: File,
    path: PathBuf,
    /// Whether the file is temporary, to be removed unless it becomes a snapshot.
    temporary: bool,
    /// The check of the file, which begins when all of it is received.
    checking: Option<JoinHandle<Result<(), database::Error>>>,
}

impl SnapshotFile {
    /// An empty file for a snapshot from a peer.
    pub async fn receive(path: PathBuf) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path).await?;
        Ok(Self { file, path, temporary: true, checking: None })
    }

    /// A snapshot to read.
    pub async fn open(path: PathBuf) -> io::Result<Self> {
        Ok(Self { file: File::open(&path).await?, path, temporary: false, checking: None })
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        if self.temporary {
            // It was renamed if it became a snapshot; otherwise the next start would remove it too.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl AsyncRead for SnapshotFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_read(context, buffer)
    }
}

impl AsyncWrite for SnapshotFile {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.file).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_flush(context)
    }

    /// End of a received snapshot: checks the whole file. An error here is returned to the peer, which sends the
    /// snapshot again; at the installation it would count as a failure of this master's own disk.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.temporary {
            return Pin::new(&mut self.file).poll_shutdown(context);
        }
        if self.checking.is_none() {
            ready!(Pin::new(&mut self.file).poll_flush(context))?;
        }
        let path = self.path.clone();
        let checking = self.checking.get_or_insert_with(|| spawn_blocking(move || database::snapshot::check(&path)));
        let checked = ready!(Pin::new(checking).poll(context));
        self.checking = None;
        Poll::Ready(checked.map_err(io::Error::other)?.map_err(|error| {
            warn!(%error, "received corrupted snapshot from the leader, requesting it again");
            io::Error::other(error)
        }))
    }
}

impl AsyncSeek for SnapshotFile {
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.file).start_seek(position)
    }

    fn poll_complete(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.file).poll_complete(context)
    }
}

/// Builds a snapshot of the state at the time when the builder was made; applying continues meanwhile.
pub struct Builder {
    pub storage: Storage,
    pub counters: Arc<Counters>,
    pub state: State,
    pub last_applied: Option<LogId>,
    pub membership: Membership,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, DiskError> {
        let index = self.last_applied.map_or(0, |id| id.index);
        let meta = Meta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{index}-{}", base::random::suffix(8)),
        };
        let (storage, state, head) = (self.storage.clone(), self.state.clone(), meta.clone());
        let path =
            blocking(move || write(&storage, &state, &head).map_err(|error| disk_error(ErrorVerb::Write, &error)))
                .await?;
        count(&self.counters.snapshots_built);
        let file = SnapshotFile::open(path).await.map_err(|error| disk_error(ErrorVerb::Read, &error))?;
        Ok(Snapshot { meta, snapshot: Box::new(file) })
    }
}

fn write(storage: &Storage, state: &State, meta: &Meta) -> Result<PathBuf, Error> {
    let mut writer = storage.snapshots().create()?;
    writer.write(&codec::encode("the snapshot header", meta)?)?;
    for row in state.rows() {
        writer.write(&codec::encode("a snapshot row", &row?)?)?;
    }
    Ok(storage.snapshots().commit(&writer.finish()?)?)
}

/// Reads the metadata of the snapshot at `path`.
pub fn read_meta(path: &Path) -> Result<Meta, Error> {
    let head = Reader::open(path)?.next().unwrap_or_else(|| {
        Err(database::Error::Damaged { place: path.to_owned(), reason: "the snapshot is empty".into() })
    })?;
    codec::decode("the snapshot header", &head)
}

/// Reads the rows of the snapshot at `path` and checks each.
pub fn read_rows(path: &Path) -> Result<impl Iterator<Item = Result<Row, Error>> + use<>, Error> {
    let records = Reader::open(path)?.skip(1);
    Ok(records.map(|record| codec::decode("a snapshot row", &record?)))
}
