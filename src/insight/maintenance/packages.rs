//! The uploaded packages on this master's disk. Each is one file, named by its SHA-256.
//!
//! An upload is written to a temporary file, and gets that name only once it is verified and on disk. Packages are no part of
//! the state: another master may have other ones, and a lost one is uploaded again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use apiserver::PackageUpload;
use base::Stopping;
use futures::StreamExt;
use maintenance_model::package::{BYTES_MAX, Package, is_sha256};
use objects::Status;
use tempfile::NamedTempFile;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::sync::{Mutex, Semaphore};
use tracing::{info, warn};

/// The packages of two releases, in every format and architecture.
const PACKAGES_MAX: usize = 12;
/// How long a package stays without an operation. A command may still be uploading the others of its release.
const UNUSED_LIFETIME: Duration = Duration::from_secs(3 * 60 * 60);
const PRUNE_EVERY: Duration = Duration::from_secs(10 * 60);
/// Most concurrent uploads. The verification of each takes a core, and up to 128 MiB.
const UPLOADS_MAX: usize = 2;
/// An upload checks the disk again after this many bytes, because the state and other uploads grow meanwhile.
const SPACE_CHECK_BYTES: u64 = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;
const UPLOAD_PREFIX: &str = "upload-";

/// The store of packages.
pub struct Packages {
    directory: PathBuf,
    in_use: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    spare_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    uploads: Arc<Semaphore>,
    /// Held while files get or lose their names, so that a package is not removed just after it was uploaded again.
    names: Mutex<()>,
}

/// A package or an unfinished upload in the directory.
#[derive(Debug)]
struct Entry {
    name: String,
    age: Duration,
}

impl Packages {
    /// A store in `directory`, which the first upload creates.
    ///
    /// `in_use` returns the digests of the operation that has not ended. `spare_bytes` measures the free space of the disk,
    /// less the reserve of the state.
    pub fn new(
        directory: PathBuf,
        in_use: impl Fn() -> Vec<String> + Send + Sync + 'static,
        spare_bytes: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            directory,
            in_use: Box::new(in_use),
            spare_bytes: Box::new(spare_bytes),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            names: Mutex::default(),
        })
    }

    /// The file of a package, if this master has it.
    pub fn file(&self, sha256: &str) -> Option<PathBuf> {
        if !is_sha256(sha256) {
            return None;
        }
        Some(self.directory.join(sha256)).filter(|path| path.is_file())
    }

    /// Receives, verifies and keeps a package. A failed or dropped upload leaves no file.
    ///
    /// # Errors
    /// 400 if the file is no package of Barque or has another digest, 408 if the client is silent, 413 beyond the limits, 429
    /// during too many other uploads, 507 if the disk has no space for it, 500 for other errors of the disk.
    pub async fn store(&self, upload: PackageUpload) -> Result<Package, Status> {
        let declared_bytes = upload.declared_bytes.unwrap_or(0);
        check_size(declared_bytes)?;
        let Ok(permit) = Arc::clone(&self.uploads).try_acquire_owned() else {
            return Err(Status::new(
                429,
                "TooManyRequests",
                "this master is receiving other packages: try again later",
            ));
        };
        self.prune().await;
        self.check_space(declared_bytes)?;

        let sha256 = upload.sha256.clone();
        let temporary = self.receive(upload).await?;
        let verifying = base::spawn_blocking(move || {
            // The permit lasts as long as the work, even if the request is dropped.
            let _permit = permit;
            verify(temporary.path(), &sha256).map(|package| (package, temporary))
        });
        let (package, temporary) = verifying.await.map_err(Status::internal)??;

        let names = self.names.lock().await;
        let path = self.directory.join(&package.sha256);
        let renaming = base::spawn_blocking(move || base::platform::rename_durably(temporary.path(), &path));
        renaming.await.map_err(Status::internal)?.map_err(|error| self.disk_error(&error))?;
        drop(names);
        self.prune().await;
        Ok(package)
    }

    /// Removes unused packages, and the uploads that a crash has left behind, until `stopping`.
    pub async fn run(self: Arc<Self>, stopping: Stopping) {
        // The pause comes first: a master that has just started may not know the operation yet.
        while stopping.unless(tokio::time::sleep(PRUNE_EVERY)).await.is_some() {
            self.prune().await;
        }
    }

    /// Writes an upload into a temporary file, and syncs that.
    async fn receive(&self, mut upload: PackageUpload) -> Result<NamedTempFile, Status> {
        let disk_error = |error| self.disk_error(&error);
        let directory = self.directory.clone();
        let creating = base::spawn_blocking(move || {
            base::platform::create_private_folders(&directory)?;
            tempfile::Builder::new().prefix(UPLOAD_PREFIX).tempfile_in(&directory)
        });
        let temporary = creating.await.map_err(Status::internal)?.map_err(disk_error)?;
        let file = tokio::fs::File::from_std(temporary.as_file().try_clone().map_err(disk_error)?);
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, file);

        let mut received = 0;
        let mut next_space_check = 0;
        while let Some(chunk) = upload.content.next().await {
            let chunk = chunk.map_err(|error| client_error(&error))?;
            received += chunk.len() as u64;
            check_size(received)?;
            if received > next_space_check {
                self.check_space(SPACE_CHECK_BYTES)?;
                next_space_check = received + SPACE_CHECK_BYTES;
            }
            output.write_all(&chunk).await.map_err(disk_error)?;
        }
        output.flush().await.map_err(disk_error)?;
        output.get_ref().sync_all().await.map_err(disk_error)?;
        Ok(temporary)
    }

    fn check_space(&self, needed_bytes: u64) -> Result<(), Status> {
        if needed_bytes > (self.spare_bytes)() { Err(self.no_space()) } else { Ok(()) }
    }

    fn no_space(&self) -> Status {
        let message = format!(
            "failed to store the package: this master's disk has no space for it beside the reserve of the state. Free \
             some on the file system of {}, and run the command again",
            self.directory.display()
        );
        Status::new(507, "InsufficientStorage", message)
    }

    fn disk_error(&self, error: &io::Error) -> Status {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => self.no_space(),
            _ => Status::internal(format!("failed to store the package in {}: {error}", self.directory.display())),
        }
    }

    async fn prune(&self) {
        let _names = self.names.lock().await;
        let directory = self.directory.clone();
        let in_use = (self.in_use)();
        if let Err(error) = base::blocking(move || remove_surplus(&directory, &in_use)).await {
            warn!(%error, directory = %self.directory.display(), "failed to remove unused packages");
        }
    }
}

fn check_size(bytes: u64) -> Result<(), Status> {
    if bytes > BYTES_MAX {
        return Err(refusal(&package_archive::Error::TooLarge { bytes_max: BYTES_MAX }));
    }
    Ok(())
}

fn client_error(error: &io::Error) -> Status {
    let message = format!("the upload of the package ended early ({error}): run the command again");
    if error.kind() == io::ErrorKind::TimedOut {
        Status::new(408, "Timeout", message)
    } else {
        Status::bad_request(message)
    }
}

fn verify(file: &Path, sha256: &str) -> Result<Package, Status> {
    let package = package_archive::inspect(file).map_err(|error| refusal(&error))?.package;
    if package.sha256 != sha256 {
        return Err(Status::bad_request(format!(
            "the uploaded package has the SHA-256 {}, not {sha256}: check that the file does not change, and run the \
             command again",
            package.sha256
        )));
    }
    Ok(package)
}

fn refusal(error: &package_archive::Error) -> Status {
    use package_archive::Error::{Read, TooLarge, TooLargeUnpacked, Write};
    match error {
        Read(_) | Write(_) => Status::internal(error),
        TooLarge { .. } | TooLargeUnpacked { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()),
        _ => Status::bad_request(error.to_string()),
    }
}

fn remove_surplus(directory: &Path, in_use: &[String]) -> io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    let now = SystemTime::from(base::clock::now());
    let mut entries = Vec::new();
    for entry in directory.read_dir()? {
        let entry = entry?;
        // An upload that fails removes its file at any time.
        let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) else { continue };
        // After the clock was set back, a file from the future counts as old, so that it is not kept for years.
        let age = now.duration_since(modified).unwrap_or_else(|future| future.duration());
        entries.push(Entry { name: entry.file_name().to_string_lossy().into_owned(), age });
    }
    for name in surplus(entries, in_use) {
        std::fs::remove_file(directory.join(&name))?;
        info!(name, "removed an unused package");
    }
    Ok(())
}

/// The names of the files to remove: those that have expired, and the oldest unused packages beyond the limit. Pure.
fn surplus(mut entries: Vec<Entry>, in_use: &[String]) -> Vec<String> {
    entries.sort_by_key(|entry| entry.age);
    let mut kept = entries.iter().filter(|entry| in_use.contains(&entry.name)).count();
    let mut names = Vec::new();
    for Entry { name, age } in entries {
        let is_package = is_sha256(&name);
        if in_use.contains(&name) || !(is_package || name.starts_with(UPLOAD_PREFIX)) {
            continue;
        }
        if age >= UNUSED_LIFETIME || (is_package && kept >= PACKAGES_MAX) {
            names.push(name);
        } else if is_package {
            kept += 1;
        }
    }
    names
}

#[cfg(test)]
mod tests;
