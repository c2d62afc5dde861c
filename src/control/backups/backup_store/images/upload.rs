//! Streams one image from the agent of a *holder*, a node that has it, into the backup store.
//!
//! ```text
//! agent ──► thread that verifies the image ──► job (a child process) ──► backup store
//! ```
//!
//! Only a few pieces are in memory at a time. The job completes its snapshot only after the verification has passed, so a
//! node cannot put other bytes into the backups.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use backup_model::job::{Access, Data, Job, Operation};
use backup_model::{JobError, Recovery, Subject};
use bytes::{Buf, Bytes};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use image_model::{Image, Reference};
use objects::Key;
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::mpsc;

use crate::backup_store::service::StoreView;

/// The most holders that one attempt tries.
const HOLDERS_MAX: usize = 3;
/// How long a holder may send nothing. Docker prepares the whole archive before it sends the first byte.
const SILENCE_MAX: Duration = Duration::from_mins(10);
/// The pieces that may wait before the verification, and after it.
const QUEUE_LENGTH: usize = 4;
const PIECE_BYTES_MAX: usize = 256 << 10;
/// An archive may be this much larger than the estimate in its import, which may be of compressed layers.
const EXCESS_BYTES_MAX: u64 = 100 << 30;

/// One attempt to copy an image.
pub(super) struct Upload<'a> {
    recovery: Recovery,
    generation: u32,
    name: &'a Reference,
    image: &'a Image,
    /// The names and the Node objects of Ready holders.
    holders: Vec<(String, Value)>,
}

enum Fault {
    /// The holder has not sent the image, so another one may.
    Holder(String),
    Store(JobError),
}

impl<'a> Upload<'a> {
    /// Prepares a copy into the repository with the number `generation`. It keeps no revision of the state in memory.
    pub fn new(view: StoreView, generation: u32, name: &'a Reference, image: &'a Image) -> Self {
        let mut holders = Vec::new();
        for holder in image_state::ready_holders(&view.state, &image.digest).take(HOLDERS_MAX) {
            let node = view.state.get(&Key::new("nodes", "", &holder.name)).and_then(|node| node.to_value().ok());
            holders.extend(node.map(|node| (holder.name.clone(), node)));
        }
        Self { recovery: view.recovery, generation, name, image, holders }
    }

    /// Tries the holders in turn, and returns the id of the new snapshot.
    pub async fn run(&self, agent_tls: &Arc<ClientConfig>) -> Result<String, JobError> {
        if self.holders.is_empty() {
            let message = "no Ready node has the image: start one that has it, or import it again";
            return Err(JobError::from(message.to_owned()));
        }
        let mut reasons = Vec::new();
        for (holder, node) in &self.holders {
            match self.copy_from(node, agent_tls).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(Fault::Store(error)) => return Err(error),
                Err(Fault::Holder(reason)) => reasons.push(format!("{holder}: {reason}")),
            }
        }
        let reasons = reasons.join("; ");
        Err(JobError::from(format!("no node has sent the image ({reasons}): check those nodes, or import it again")))
    }

    async fn copy_from(&self, node: &Value, agent_tls: &Arc<ClientConfig>) -> Result<String, Fault> {
        let download = apiserver::download_image(node, Arc::clone(agent_tls), &self.image.digest).await;
        let body = download.map_err(|status| Fault::Holder(status.message))?;

        // If this future is dropped, both channels close, which ends the thread.
        let (received, input) = mpsc::channel(QUEUE_LENGTH);
        let (output, mut verified) = mpsc::channel(QUEUE_LENGTH);
        let digest = self.image.digest.clone();
        // With its name as the tag, an archive that is taken from the store with restic is ready for `docker load`.
        let tag = self.name.to_string();
        let bytes_max = self.image.size_bytes.saturating_add(EXCESS_BYTES_MAX);
        let verification = base::spawn_blocking(move || {
            let input = ChannelReader { pieces: input, piece: Bytes::new() };
            image_archive::verify::relay(input, ChannelWriter(output), &digest, &tag, bytes_max)
        });

        // The archive ends with the result of the verification. An error there keeps the job from completing.
        let mut holder_fault = None;
        let verdict = async {
            let reason = match verification.await {
                Ok(Ok(_)) => return Ok(Bytes::new()),
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            holder_fault = Some(reason.clone());
            Err(JobError::from(reason))
        };
        let pieces = stream::poll_fn(move |context| verified.poll_recv(context));
        let archive = pieces.map(Ok).chain(stream::once(verdict)).boxed();

        let ignore_progress = |_| {};
        let result = tokio::select! {
            result = bucket::job::run(self.job(), Some(archive), &ignore_progress) => result,
            never = receive(body, received) => match never {},
        };
        match (result, holder_fault) {
            (Ok(output), _) => Ok(output.snapshot),
            (Err(_), Some(reason)) => Err(Fault::Holder(reason)),
            (Err(error), None) => Err(Fault::Store(error)),
        }
    }

    fn job(&self) -> Job {
        Job {
            access: Access::Direct(self.recovery.store.clone()),
            repository: self.recovery.key.repository(&Subject::images(), self.generation),
            operation: Operation::Backup { source: Data::Archive, parent: None, time: base::clock::now() },
        }
    }
}

/// Passes an agent's response to the verification, including its failure. Never returns, because the job has the result.
async fn receive(mut body: Incoming, pieces: mpsc::Sender<io::Result<Bytes>>) -> ! {
    loop {
        let piece = match base::within(SILENCE_MAX, "the next part of the image", body.frame()).await {
            Ok(None) => break,
            Ok(Some(Ok(frame))) => Ok(frame.into_data().unwrap_or_default()),
            Ok(Some(Err(error))) => Err(io::Error::other(error)),
            Err(elapsed) => Err(io::Error::other(elapsed)),
        };
        let has_failed = piece.is_err();
        if pieces.send(piece).await.is_err() || has_failed {
            break;
        }
    }
    drop(pieces);
    std::future::pending().await
}

/// Reads the pieces in a channel, and blocks while there are none.
struct ChannelReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// The unread part of the last piece.
    piece: Bytes,
}

impl Read for ChannelReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.piece = piece?;
        }
        let length = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

/// Writes pieces into a channel, and blocks while that is full.
struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES_MAX)];
        self.0.blocking_send(Bytes::copy_from_slice(piece)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
