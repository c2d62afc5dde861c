//! Errors of the disk. Each names the file or folder, and the remedy.

use std::path::PathBuf;

use nix::errno::Errno;

use crate::owner::Owner;

/// The system's text for `EIO`, with which it reports a bad sector, or a wrong checksum of the file system.
const BAD_SECTOR: &str = "Input/output error";
/// How RocksDB names a read that has failed. It also reads while it opens the database, and in compactions.
const FAILED_READS: [&str; 2] = ["While pread", "While reading"];

/// Why something could not be read from or written to the disk. None is retryable: the process must end, because what
/// it believes to be durable may not be.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process uses the folder.
    #[error("{dir} is in use by another process ({reason}): stop that process first")]
    InUse {
        /// The data folder.
        dir: PathBuf,
        /// What the lock reported.
        reason: String,
    },
    /// The folder was written by a newer release.
    #[error("{file} has format {found}, but this release only supports up to {known}: use a newer release")]
    Format {
        /// The file that holds the version.
        file: PathBuf,
        /// Its content.
        found: String,
        /// The newest format known here.
        known: u32,
    },
    /// The folder holds the data of another master.
    #[error(
        "{dir} contains the data of {found}, but this is {wanted}: restore the correct directory, or empty this \
         master's whole data directory, including master.json and its keys, and join it again"
    )]
    OtherOwner {
        /// The data folder.
        dir: PathBuf,
        /// The master that it belongs to.
        found: Owner,
        /// The master that tried to use it.
        wanted: Owner,
    },
    /// Durable data is missing or changed. Never ignored: a vote or an acknowledged write may be among it.
    #[error(
        "{place} is corrupted ({reason}): restore it; or, if the other masters are running, empty this master's whole \
         data directory, including master.json and its keys, and join it again; if no master starts, rebuild from the \
         best data directory or restore a backup"
    )]
    Damaged {
        /// The file or folder.
        place: PathBuf,
        /// What was found.
        reason: String,
    },
    /// An input or output error; often a full or failing disk, or missing permissions.
    #[error("{place}: {reason}; check free space, permissions and the disk's health, then start again")]
    Disk {
        /// The file or folder.
        place: PathBuf,
        /// The operation, and what the system reported.
        reason: String,
    },
}

impl Error {
    /// For [`Error::Damaged`]: the file and what was found, without the remedy.
    pub fn damage(&self) -> Option<String> {
        let Self::Damaged { place, reason } = self else { return None };
        Some(format!("{} is corrupted: {reason}", place.display()))
    }

    /// Classifies an error of RocksDB, which names the file in its text where it knows one.
    pub(crate) fn from_rocks(dir: &std::path::Path, doing: &str, error: &rocksdb::Error) -> Self {
        let (text, place) = (error.to_string(), dir.to_owned());
        let is_read = doing.starts_with("reading") || FAILED_READS.iter().any(|words| text.contains(words));
        match error.kind() {
            _ if is_read && text.contains(BAD_SECTOR) => Self::Damaged { place, reason: format!("{doing}: {text}") },
            rocksdb::ErrorKind::Corruption => Self::Damaged { place, reason: format!("{doing}: {text}") },
            rocksdb::ErrorKind::IOError if text.contains("lock ") || text.contains("LOCK: ") => {
                Self::InUse { dir: place, reason: text }
            }
            _ => Self::Disk { place, reason: format!("{doing}: {text}") },
        }
    }

    pub(crate) fn damaged(place: &std::path::Path, reason: impl Into<String>) -> Self {
        Self::Damaged { place: place.to_owned(), reason: reason.into() }
    }

    /// Classifies a failed read. Data that the disk cannot return is damaged, unlike after a failed write.
    pub(crate) fn from_read(file: &std::path::Path, error: &std::io::Error) -> Self {
        if error.raw_os_error() == Some(Errno::EIO as i32) {
            return Self::damaged(file, format!("reading: {error}"));
        }
        Self::from_io(file, "reading", error)
    }

    pub(crate) fn from_io(place: &std::path::Path, doing: &str, error: &std::io::Error) -> Self {
        Self::Disk { place: place.to_owned(), reason: format!("{doing}: {error}") }
    }
}
