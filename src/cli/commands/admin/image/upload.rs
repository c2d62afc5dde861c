//! Brings one image to as many nodes as a commit needs.
//!
//! The image goes to a master, which passes it on to one or two nodes. If a node fails, the next attempt has another, and if the
//! master fails, another master. The nodes verify the layers, so the command hashes them only after a failure, to tell whether
//! the archive is to blame.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backup_model::text::size;
use base::Backoff;
use client::{Call, Client};
use explain::text::{printable, shortened};
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use hyper::body::Bytes;
use image_archive::Package;
use image_model::Reference;
use image_model::api::{NodeFailure, UPLOAD, UploadPlan, Uploaded};
use tokio::sync::mpsc;

use super::naming::Candidate;
use super::requests::{self, TOO_FEW_NODES};
use super::source::{Archive, SHOWN_CHARS_MAX, describe_damage};
use super::spool::REDRAW_INTERVAL;
use crate::Error;
use crate::progress::{Progress, bar};

/// The limit of all uploads of one image.
const ATTEMPTS_MAX: usize = 8;
/// A node gets a second attempt once all others have failed too, because it may have restarted.
const NODE_FAILURES_MAX: usize = 2;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long an upload may stand still: a little longer than a master waits for `docker load`, which also depends on the size.
const LOAD_TIME: Duration = Duration::from_mins(6);
const LOAD_BYTES_PER_SECOND: u64 = 5_000_000;
const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_QUEUED_MAX: usize = 4;

/// The nodes that have an image.
#[derive(Debug, Default)]
pub struct Placed {
    pub holders: BTreeSet<String>,
    /// The holders to which this command has sent the image.
    pub loaded: BTreeSet<String>,
}

/// The result of an upload that a master has answered.
struct Attempt {
    uploaded: Uploaded,
    is_sent_whole: bool,
}

/// The upload of one image.
pub struct Upload<'a> {
    pub client: &'a Client,
    /// A name of the image, for messages.
    pub name: &'a Reference,
    pub candidate: Candidate<'a>,
    pub archive: &'a Archive,
}

impl Upload<'_> {
    pub async fn run(&self, progress: &mut Progress) -> Result<Placed, Error> {
        let mut placed = Placed::default();
        let mut failures: Vec<NodeFailure> = Vec::new();
        let mut master_failure = None;
        let mut package: Option<Package> = None;
        let mut pause = Backoff::doubling(PAUSE_MIN, PAUSE_MAX);
        for attempt in 0..=ATTEMPTS_MAX {
            let plan = match requests::plan(self.client, &self.candidate.record()).await {
                Ok(plan) => plan,
                // The failures say why nodes are missing now.
                Err(error) if !failures.is_empty() && requests::has_reason(&error, TOO_FEW_NODES) => break,
                Err(error) => return Err(error),
            };
            placed.holders = plan.holders.iter().chain(&placed.loaded).cloned().collect();
            if placed.holders.len() >= plan.needed {
                return Ok(placed);
            }
            let nodes = choose_nodes(&plan, &placed.holders, &failures);
            if nodes.is_empty() || attempt == ATTEMPTS_MAX {
                break;
            }

            progress.begin(&format!("Uploading {}", shortened(&self.name.to_string(), SHOWN_CHARS_MAX)));
            let package = match &package {
                Some(package) => package,
                None => package.insert(self.pack()?),
            };
            master_failure = None;
            let Attempt { uploaded, is_sent_whole } = match self.send(package, &nodes, progress).await? {
                Ok(attempt) => attempt,
                Err(reason) => {
                    progress.fail();
                    progress.note(&format!("the upload has failed: {reason}"));
                    master_failure = Some(reason);
                    pause.wait().await;
                    continue;
                }
            };
            placed.holders.extend(uploaded.loaded.iter().cloned());
            placed.loaded.extend(uploaded.loaded);
            if uploaded.failed.is_empty() {
                progress.done();
                return Ok(placed);
            }
            progress.fail();
            // A node finds a wrong layer only at the archive's end. After an earlier refusal, hashing would only cost time.
            if is_sent_whole && placed.loaded.is_empty() && failures.is_empty() {
                package.verify(&*self.archive.file).map_err(|error| self.damaged(&error))?;
            }
            for failure in uploaded.failed {
                progress.note(&describe_failure(&failure));
                failures.push(failure);
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
        Err(Error::Image(describe_defeat(self.name, &failures, master_failure)))
    }

    fn pack(&self) -> Result<Package, Error> {
        Package::new(self.candidate.image, &*self.archive.file).map_err(|error| self.damaged(&error))
    }

    fn damaged(&self, error: &image_archive::Error) -> Error {
        Error::Image(describe_damage(&self.archive.label, error))
    }

    /// One attempt. The inner error is a failure of the master, after which another attempt makes sense.
    async fn send(
        &self,
        package: &Package,
        nodes: &[&str],
        progress: &mut Progress,
    ) -> Result<Result<Attempt, String>, Error> {
        let total = package.size_bytes();
        let digest = &self.candidate.image.digest;
        let call =
            Call::new(Method::PUT, format!("{UPLOAD}?digest={digest}&sizeBytes={total}&nodes={}", nodes.join(",")))
                .header(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"))
                .deadline(LOAD_TIME + Duration::from_secs(total / LOAD_BYTES_PER_SECOND));

        let (chunks, mut queue) = mpsc::channel(CHUNKS_QUEUED_MAX);
        let file = Arc::clone(&self.archive.file);
        let package = package.clone();
        let output = BufWriter::with_capacity(CHUNK_BYTES, ChunkSender(chunks));
        let writer = base::spawn_blocking(move || package.write(&*file, output));
        let sent = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&sent);
        let body = futures::stream::poll_fn(move |context| queue.poll_recv(context)).inspect(move |chunk: &Bytes| {
            counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        });

        let mut uploading = self.client.upload(call, body.boxed());
        let response = loop {
            match tokio::time::timeout(REDRAW_INTERVAL, &mut uploading).await {
                Ok(response) => break response,
                Err(_) => progress.long_news(&describe_progress(sent.load(Ordering::Relaxed), total)),
            }
        };
        // The writer ends with the body. It must not move the file's offset during the next attempt.
        drop(uploading);
        let is_sent_whole = match writer.await {
            Ok(Ok(())) => true,
            Ok(Err(image_archive::Error::Write(_))) => false,
            Ok(Err(error)) => return Err(self.damaged(&error)),
            Err(panic) => return Err(Error::Image(format!("failed to read {}: {panic}", self.archive.label))),
        };
        match response.and_then(|response| response.json("the upload")) {
            Ok(uploaded) => Ok(Ok(Attempt { uploaded: requests::decode(uploaded)?, is_sent_whole })),
            Err(client::Error::Unknown { cause, .. }) => Ok(Err(cause)),
            Err(error) if error.is_transient() || matches!(error.code(), Some(408 | 500..)) => {
                Ok(Err(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Passes what a thread writes to the body of a request.
struct ChunkSender(mpsc::Sender<Bytes>);

impl Write for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The nodes for the next attempt: the best of those that have failed least. None if too few are left.
fn choose_nodes<'a>(plan: &'a UploadPlan, holders: &BTreeSet<String>, failures: &[NodeFailure]) -> Vec<&'a str> {
    let mut nodes = Vec::new();
    for failure_count in 0..NODE_FAILURES_MAX {
        for node in plan.candidates.iter().filter(|node| !holders.contains(*node)) {
            if failures.iter().filter(|failure| failure.node == *node).count() == failure_count {
                nodes.push(node.as_str());
            }
        }
    }
    let missing = plan.needed.saturating_sub(holders.len());
    if nodes.len() < missing {
        return Vec::new();
    }
    nodes.truncate(missing);
    nodes
}

fn describe_progress(sent: u64, total: u64) -> String {
    if sent < total { format!("{} {}", bar(sent, total), size(total)) } else { format!("{} loading", bar(sent, total)) }
}

fn describe_failure(failure: &NodeFailure) -> String {
    printable(&format!("{}: {}", failure.node, failure.reason))
}

/// The message for an image that has not reached enough nodes.
fn describe_defeat(name: &Reference, failures: &[NodeFailure], master_failure: Option<String>) -> String {
    let mut nodes = BTreeSet::new();
    // A node's first failure is the cause, and the second often only its result.
    let first_failures = failures.iter().filter(|failure| nodes.insert(&failure.node));
    let reasons: String =
        first_failures.map(describe_failure).chain(master_failure).map(|it| format!("\n  {it}")).collect();
    format!(
        "failed to import {name}: too few nodes have received it, so the name is unchanged.{reasons}\nFix that (see `barque \
         status`), and run the command again."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_failed_come_last_and_get_one_more_attempt() {
        let plan = UploadPlan { holders: Vec::new(), candidates: ["a", "b", "c"].map(String::from).into(), needed: 2 };
        for (holders, failed, expected) in [
            ("", "", "a b"),
            ("a", "", "b"),
            ("a", "b", "c"),
            ("", "a b", "c a"),
            ("a", "b c b", "c"),
            ("a", "b c b c", ""),
            ("", "a b a b", ""),
        ] {
            let holders = holders.split_whitespace().map(String::from).collect();
            let failure = |node: &str| NodeFailure { node: node.into(), reason: String::new() };
            let failures: Vec<NodeFailure> = failed.split_whitespace().map(failure).collect();
            assert_eq!(choose_nodes(&plan, &holders, &failures).join(" "), expected, "{holders:?}, {failed}");
        }
    }
}
