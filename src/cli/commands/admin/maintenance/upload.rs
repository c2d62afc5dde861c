//! Uploads packages to a master, from which the machines download them.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use backup_model::text::size;
use client::{Call, Client};
use explain::text::{printable, shortened};
use futures::StreamExt;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method};
use hyper::body::Bytes;
use maintenance_model::api::PACKAGES;
use maintenance_model::package::Package;
use serde_json::Value;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

use super::requests;
use crate::Error;
use crate::progress::{Progress, bar};

/// After a failure of a master, such as a full disk, the client's next attempt goes to another one.
const ATTEMPTS_MAX: usize = 3;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long an upload may stand still. At its end, the master reads the whole package.
const STALL_MAX: Duration = Duration::from_mins(3);
const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_QUEUED_MAX: usize = 4;
/// The most characters of a file's name that leave room for the bar.
const NAME_CHARS_MAX: usize = 25;

/// A package on this computer.
pub struct PackageFile {
    pub path: PathBuf,
    pub package: Package,
}

impl PackageFile {
    /// The file's name, for messages.
    pub fn name(&self) -> String {
        printable(&self.path.file_name().unwrap_or_default().to_string_lossy())
    }
}

/// Uploads the files one after the other, and shows the progress.
pub async fn send_all(client: &Client, files: &[PackageFile]) -> Result<(), Error> {
    let mut progress = Progress::new();
    for file in files {
        progress.begin(&format!("Uploading {}", shortened(&file.name(), NAME_CHARS_MAX)));
        if let Err(error) = send(client, file, &mut progress).await {
            progress.fail();
            return Err(Error::Upgrade(format!("failed to upload {}, so nothing was changed: {error}", file.name())));
        }
        progress.done();
    }
    Ok(())
}

async fn send(client: &Client, file: &PackageFile, progress: &mut Progress) -> Result<(), Error> {
    let mut attempts = 1;
    loop {
        match attempt(client, file, progress).await {
            Err(Error::Client(error)) if attempts < ATTEMPTS_MAX && is_failure_of_master(&error) => {
                progress.note(&printable(&format!("the upload has failed, and is repeated: {error}")));
                attempts += 1;
                tokio::time::sleep(RETRY_AFTER).await;
            }
            // The master has verified the SHA-256, so its description adds nothing.
            answer => return requests::decode::<Package>(answer).map(drop),
        }
    }
}

fn is_failure_of_master(error: &client::Error) -> bool {
    error.is_transient() || error.is_unknown() || matches!(error.code(), Some(408 | 500..))
}

async fn attempt(client: &Client, file: &PackageFile, progress: &mut Progress) -> Result<Value, Error> {
    let package = &file.package;
    let call = Call::new(Method::PUT, format!("{PACKAGES}{}", package.sha256))
        .header(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"))
        .header(CONTENT_LENGTH, HeaderValue::from(package.bytes))
        .deadline(STALL_MAX);
    let (chunks, mut queue) = mpsc::channel(CHUNKS_QUEUED_MAX);
    let body = futures::stream::poll_fn(move |context| queue.poll_recv(context));
    let (response, read) = tokio::join!(client.upload(call, body.boxed()), read_chunks(file, chunks, progress));
    read.map_err(Error::file("read", &file.path))?;
    Ok(response?.json("the upload")?)
}

/// Passes the file to the body of a request, until the file or the request ends.
async fn read_chunks(file: &PackageFile, chunks: mpsc::Sender<Bytes>, progress: &mut Progress) -> io::Result<()> {
    let total = file.package.bytes;
    let mut content = File::open(&file.path).await?;
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut sent = 0;
    loop {
        let length = content.read(&mut buffer).await?;
        if length == 0 || chunks.send(Bytes::copy_from_slice(&buffer[..length])).await.is_err() {
            return Ok(());
        }
        sent += length as u64;
        progress.long_news(&format!("{} {}", bar(sent, total), size(total)));
    }
}
