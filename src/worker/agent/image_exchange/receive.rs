//! Receives an image archive: verifies it on a blocking thread while the engine loads it.
//!
//! The engine gets the end of the archive only after all of it is verified, so a failed or dropped transfer leaves no image.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use image_model::Digest;
use runtime::Image;
use runtime::chunks::{ChunkReader, ChunkWriter};
use tokio::sync::{SemaphorePermit, mpsc};
use tokio::time::Instant;

use super::exchange::Exchange;
use super::limits::{RECEIVES_PARALLEL, UPLOAD_QUEUE_WAIT};
use super::outcome::ReceiveError;
use super::patience::Patience;
use super::room::Room;
use crate::instruments::{IMAGE_TRANSFER_BYTES, IMAGE_TRANSFERS};
use crate::pressure::Signal;
use crate::steady_clock::steady_seconds;
use crate::usage::FileSystem;

/// The `direction` of this module's metrics.
const RECEIVED: &str = "received";

/// An image archive as it arrives, with the reason if it breaks off.
pub(super) type Incoming = BoxStream<'static, Result<Bytes, String>>;

/// The right to receive one image, with its share of the disk.
pub(super) struct Admission<'a> {
    _permit: SemaphorePermit<'a>,
    room: Room,
    needed_bytes: u64,
    reserved_bytes: &'a AtomicU64,
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.reserved_bytes.fetch_sub(self.needed_bytes, Ordering::Relaxed);
    }
}

/// Why the verifying thread has not passed on a whole archive.
enum Unverified {
    Archive(image_archive::Error),
    /// The operating system and architecture of an image that this node cannot run.
    Platform(String),
}

impl Exchange {
    /// Takes an image that a master uploads for an import, and keeps it until that can be committed.
    pub async fn accept_upload(
        &self,
        digest: &Digest,
        size_bytes: u64,
        archive: &mut Incoming,
    ) -> Result<(), ReceiveError> {
        let patience = Patience::without_alternative(size_bytes);
        if self.keep_sendable(digest).await?.is_some() {
            // The master sends the same bytes to another node, and expects both to read them.
            discard(archive, patience).await?;
        } else {
            let admission = self.admit(size_bytes, UPLOAD_QUEUE_WAIT).await?;
            self.receive(digest, archive, &admission, patience, &mut |_| {}).await?;
        }
        match self.promise(digest).await? {
            true => Ok(()),
            false => Err(ReceiveError::Engine("it was removed from the engine right after its load".to_owned())),
        }
    }

    /// Whether the node can send this image. If so, it is kept for the commit of an import.
    pub async fn promise(&self, digest: &Digest) -> runtime::Result<bool> {
        if self.keep_sendable(digest).await?.is_none() {
            return Ok(false);
        }
        self.state().retention(digest).record_upload(steady_seconds());
        self.save().await;
        Ok(true)
    }

    pub(super) async fn engine_architecture(&self) -> runtime::Result<&str> {
        let read = || async { self.runtime.info().await.map(|info| info.architecture) };
        self.architecture.get_or_try_init(read).await.map(String::as_str)
    }

    /// The error for an image of this other platform.
    pub(super) fn wrong_platform(&self, platform: &str, own_architecture: &str) -> ReceiveError {
        ReceiveError::Architecture(format!(
            "the image is for {platform}, but node {:?} runs linux/{own_architecture}: build it with `--platform \
             linux/{own_architecture}`",
            self.node
        ))
    }

    /// Waits up to `wait` for a turn, and reserves disk space for an image.
    pub(super) async fn admit(&self, size_bytes: u64, wait: Duration) -> Result<Admission<'_>, ReceiveError> {
        let Ok(Ok(permit)) = tokio::time::timeout(wait, self.receive_permits.acquire()).await else {
            return Err(ReceiveError::Busy(format!(
                "node {:?} is receiving {RECEIVES_PARALLEL} other images: try again later",
                self.node
            )));
        };
        let room = self.measure_room()?;
        room.check(size_bytes).map_err(ReceiveError::NoRoom)?;
        let needed_bytes = Room::needed_for(size_bytes);
        self.reserved_bytes.fetch_add(needed_bytes, Ordering::Relaxed);
        Ok(Admission { _permit: permit, room, needed_bytes, reserved_bytes: &self.reserved_bytes })
    }

    fn measure_room(&self) -> Result<Room, ReceiveError> {
        // A simulated engine keeps its images beside the agent's data.
        let path = self.runtime.data_dirs().map_or_else(|| self.data_dir.clone(), |dirs| dirs.images);
        // An agent in a container, or beside Docker Desktop, does not see the engine's directory.
        let path = if device(&path).is_some() { path } else { self.data_dir.clone() };
        let disk = FileSystem::of(&path)
            .map_err(|error| ReceiveError::Engine(format!("failed to measure {}: {error}", path.display())))?;
        let threshold_of = |signal: Signal| {
            let thresholds = self.eviction.thresholds(signal, disk.capacity_bytes);
            thresholds.soft.map_or(thresholds.hard, |(soft, _)| soft.max(thresholds.hard))
        };
        let mut threshold_bytes = threshold_of(Signal::ImageFs);
        if device(&path) == device(&self.data_dir) {
            threshold_bytes = threshold_bytes.max(threshold_of(Signal::NodeFs));
        }
        Ok(Room {
            node: self.node.clone(),
            path: path.display().to_string(),
            available_bytes: disk.available_bytes,
            threshold_bytes,
            reserved_bytes: self.reserved_bytes.load(Ordering::Relaxed),
        })
    }

    /// Loads `archive` as a copy, if it is the image `digest`. `on_progress` gets the number of bytes so far.
    pub(super) async fn receive(
        &self,
        digest: &Digest,
        archive: &mut Incoming,
        admission: &Admission<'_>,
        patience: Patience,
        on_progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<Image, ReceiveError> {
        let outcome = Box::pin(self.verify_and_load(digest, archive, &admission.room, patience, on_progress)).await;
        IMAGE_TRANSFERS.add((RECEIVED, outcome.is_ok()), 1);
        let image = outcome?;
        self.state().saved.unsavable.remove(&image.id);
        self.record_copy(digest, &image);
        Ok(image)
    }

    async fn verify_and_load(
        &self,
        digest: &Digest,
        archive: &mut Incoming,
        room: &Room,
        patience: Patience,
        on_progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<Image, ReceiveError> {
        let architecture = self.engine_architecture().await?;
        let (chunks, reader) = ChunkReader::new();
        let (writer, verified_archive) = ChunkWriter::new();
        let check = Check {
            digest: digest.clone(),
            tag: self.runtime.copy_tag(digest),
            architecture: architecture.to_owned(),
            bytes_max: room.archive_bytes_max(),
        };
        let (fed, verified, loaded) = tokio::join!(
            feed(archive, chunks, patience, on_progress),
            base::spawn_blocking(move || check.relay(reader, writer)),
            self.runtime.load_copy(digest, verified_archive),
        );
        match verified.map_err(|error| ReceiveError::Engine(error.to_string()))? {
            // After a failed write the engine's error is the cause.
            Ok(()) | Err(Unverified::Archive(image_archive::Error::Write(_))) => match loaded {
                Ok(image) => Ok(image),
                // The containerd store fails a load while another node on this engine loads the same image.
                Err(error) => self.keep_sendable(digest).await.ok().flatten().ok_or_else(|| error.into()),
            },
            Err(Unverified::Platform(platform)) => Err(self.wrong_platform(&platform, architecture)),
            Err(Unverified::Archive(image_archive::Error::TooLarge { .. })) => {
                Err(ReceiveError::NoRoom(room.exceeded()))
            }
            Err(Unverified::Archive(error)) => {
                fed?;
                Err(ReceiveError::Sender(format!("the archive is not image {}: {error}", digest.short())))
            }
        }
    }
}

/// What an archive must be.
struct Check {
    digest: Digest,
    tag: String,
    architecture: String,
    bytes_max: u64,
}

impl Check {
    /// Passes an archive on, and ends the output properly only if the archive is right. Blocks.
    fn relay(&self, input: ChunkReader, mut output: ChunkWriter) -> Result<(), Unverified> {
        let image = image_archive::verify::relay(input, &mut output, &self.digest, &self.tag, self.bytes_max)
            .map_err(Unverified::Archive)?;
        if image.os != "linux" || image.architecture != self.architecture {
            return Err(Unverified::Platform(format!("{}/{}", image.os, image.architecture)));
        }
        output.finish().map_err(|error| Unverified::Archive(image_archive::Error::Write(error)))
    }
}

/// Reads an archive within the deadlines of a [`Patience`].
struct Paced<'a> {
    archive: &'a mut Incoming,
    patience: Patience,
    received_bytes: u64,
    waited: Duration,
}

impl<'a> Paced<'a> {
    fn new(archive: &'a mut Incoming, patience: Patience) -> Self {
        Self { archive, patience, received_bytes: 0, waited: Duration::ZERO }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        let began = Instant::now();
        let wait = self.patience.next_wait(self.received_bytes, self.waited);
        let next = tokio::time::timeout(wait, self.archive.next()).await;
        self.waited += began.elapsed();
        let failure = match next {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(chunk))) => {
                self.received_bytes += chunk.len() as u64;
                IMAGE_TRANSFER_BYTES.add(RECEIVED, chunk.len() as u64);
                return Ok(Some(chunk));
            }
            Ok(Some(Err(reason))) => format!("broke off ({reason})"),
            Err(_) => "stalled or was too slow".to_owned(),
        };
        Err(ReceiveError::Sender(format!("the transfer {failure} after {} bytes", self.received_bytes)))
    }
}

/// Passes the chunks of `archive` to the verifying thread, for as long as that reads them.
async fn feed(
    archive: &mut Incoming,
    chunks: mpsc::Sender<Bytes>,
    patience: Patience,
    on_progress: &mut (dyn FnMut(u64) + Send),
) -> Result<(), ReceiveError> {
    let mut paced = Paced::new(archive, patience);
    loop {
        let next = tokio::select! {
            next = paced.next() => next?,
            () = chunks.closed() => None,
        };
        let Some(chunk) = next else { return Ok(()) };
        on_progress(paced.received_bytes);
        if chunks.send(chunk).await.is_err() {
            return Ok(());
        }
    }
}

async fn discard(archive: &mut Incoming, patience: Patience) -> Result<(), ReceiveError> {
    let mut paced = Paced::new(archive, patience);
    while paced.next().await?.is_some() {}
    Ok(())
}

fn device(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|found| found.dev())
}
