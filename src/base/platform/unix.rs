//! Files, programs, signals and terminals on Linux and macOS.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Creates a folder and its missing parents, so that only the owner may enter them.
pub fn create_private_folders(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Returns options for writing, with which a new file is readable only by its owner.
pub fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(0o600);
    options
}

/// Atomically replaces `to` with `from`, which is in the same folder, and syncs that folder.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let folder = to.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// Gives the file at `path` the owner and mode of another.
pub fn copy_access(original: &Metadata, path: &Path) -> io::Result<()> {
    chown(path, Some(original.uid()), Some(original.gid()))?;
    fs::set_permissions(path, original.permissions())
}

/// Returns standard input as a file, without a buffer.
pub fn stdin_file() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

/// Returns the name to start a program with. The system itself searches `PATH`.
pub fn find_program(name: &Path) -> PathBuf {
    name.to_owned()
}

/// The system counts in blocks of 512 bytes, whatever the disk has.
pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * 512
}

/// Whether `file`, in the form `DEVICE:INODE`, is this process's standard error.
pub fn is_stderr(file: &str) -> bool {
    let stderr = io::stderr().as_fd().try_clone_to_owned().and_then(|fd| File::from(fd).metadata());
    stderr.is_ok_and(|stderr| file == format!("{}:{}", stderr.dev(), stderr.ino()))
}

/// Terminals interpret them without being asked.
pub fn enable_escape_sequences() -> bool {
    true
}

/// SIGTERM and SIGINT.
#[derive(Debug)]
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub fn catch() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
