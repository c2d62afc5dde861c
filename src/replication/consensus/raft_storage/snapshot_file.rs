//! The file of a snapshot, read asynchronously, with each call on a thread for blocking work.

use std::fmt;
use std::io::SeekFrom;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use database::files::File;
use database::snapshot::Snapshots;
use tokio::io::{self, AsyncRead, AsyncSeek, ReadBuf};

/// The file of a snapshot that is sent to or received from a peer. A call that is pending must be polled to its end
/// before another one begins.
pub struct SnapshotFile {
    snapshots: Snapshots,
    file: Arc<dyn File>,
    path: PathBuf,
    size: u64,
    offset: u64,
    /// Whether the file is temporary, to be removed unless it becomes a snapshot.
    temporary: bool,
    /// The call that is under way; it yields the bytes that it has read.
    pending: Option<base::BlockingTask<io::Result<Vec<u8>>>>,
}

impl SnapshotFile {
    /// Creates an empty file for a snapshot from a peer. Blocks.
    pub fn receive(snapshots: &Snapshots) -> Result<Self, database::Error> {
        let (path, file) = snapshots.create_temporary()?;
        Ok(Self { snapshots: snapshots.clone(), file, path, size: 0, offset: 0, temporary: true, pending: None })
    }

    /// Opens a snapshot for reading. Blocks.
    pub fn open(snapshots: &Snapshots, path: PathBuf) -> Result<Self, database::Error> {
        let file = snapshots.open_file(&path)?;
        let failed =
            |error| database::Error::Disk { place: path.clone(), reason: format!("reading its size: {error}") };
        let size = file.size().map_err(failed)?;
        Ok(Self { snapshots: snapshots.clone(), file, path, size, offset: 0, temporary: false, pending: None })
    }

    /// Makes a temporary file the newest snapshot. It is opened first, because the next snapshot removes it. Blocks.
    pub fn commit(snapshots: &Snapshots, temporary: PathBuf) -> Result<Self, database::Error> {
        let mut file = Self::open(snapshots, temporary)?;
        file.path = snapshots.commit(&file.path)?;
        Ok(file)
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The open file.
    pub fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    /// Its length in bytes when it was opened.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads and checks the whole snapshot. A damaged one is removed, so that the next request builds a new one.
    pub async fn verify(&self) -> Result<(), String> {
        let (snapshots, file, path) = (self.snapshots.clone(), Arc::clone(&self.file), self.path.clone());
        let verify = move || database::snapshot::check(&file, &path).inspect_err(|_| drop(snapshots.remove(&path)));
        let checked = base::spawn_blocking(verify).await.map_err(|error| error.to_string())?;
        // Without the remedy for other damaged files.
        checked.map_err(|error| error.damage().unwrap_or_else(|| error.to_string()))
    }

    /// Polls the call that is under way; `begin` gives its work if there is none.
    fn poll_call<W>(&mut self, context: &mut Context<'_>, begin: impl FnOnce() -> W) -> Poll<io::Result<Vec<u8>>>
    where
        W: FnOnce(&Arc<dyn File>) -> io::Result<Vec<u8>> + Send + 'static,
    {
        let pending = self.pending.get_or_insert_with(|| {
            let (file, work) = (Arc::clone(&self.file), begin());
            base::spawn_blocking(move || work(&file))
        });
        let result = ready!(Pin::new(pending).poll(context));
        self.pending = None;
        Poll::Ready(result.map_err(io::Error::other)?)
    }
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(out)
    }
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        // It was renamed if it became a snapshot. If it is left behind, the next start removes it.
        if self.temporary && tokio::runtime::Handle::try_current().is_ok() {
            let (snapshots, path) = (self.snapshots.clone(), self.path.clone());
            base::spawn_blocking(move || drop(snapshots.remove(&path)));
        }
    }
}

impl AsyncRead for SnapshotFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (offset, wanted) = (self.offset, buffer.remaining());
        let read = move |file: &Arc<dyn File>| {
            let mut bytes = vec![0; wanted];
            let length = file.read_at(&mut bytes, offset)?;
            bytes.truncate(length);
            Ok(bytes)
        };
        let bytes = ready!(self.poll_call(context, || read))?;
        let length = bytes.len().min(wanted);
        buffer.put_slice(&bytes[..length]);
        self.offset += length as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for SnapshotFile {
    /// Also abandons a read whose caller was dropped.
    fn start_seek(mut self: Pin<&mut Self>, position: SeekFrom) -> io::Result<()> {
        let offset = match position {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(distance) => self.size.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.offset.checked_add_signed(distance),
        };
        (self.offset, self.pending) = (offset.ok_or(io::ErrorKind::InvalidInput)?, None);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.offset))
    }
}
