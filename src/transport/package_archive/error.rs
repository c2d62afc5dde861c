//! What can be wrong with a package. The caller adds the name of the file to a message.

use std::io;

/// The files that a release has for its machines.
const EXPECTED: &str = "use a release's barque_VERSION_ARCH.deb, barque-VERSION-1.ARCH.rpm or \
                        barque-VERSION-linux-ARCH-glibcX.Y.tar.gz";
const DOWNLOAD: &str = "download it again, and compare it with the release's checksums";
/// Most characters of a package's own text in a message.
const EXCERPT_CHARS_MAX: usize = 100;

/// Only [`Error::Read`] and [`Error::Write`] may pass when the call is repeated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input failed, which says nothing about the package.
    #[error("failed to read the package: {0}")]
    Read(io::Error),
    #[error("failed to write the package's files: {0}")]
    Write(io::Error),
    #[error("the file is not a package: {EXPECTED}")]
    NotPackage,
    #[error("the file is a package of {0:?}, not of Barque: {EXPECTED}")]
    OtherProgram(String),
    #[error("the file is the client for workstations, which cannot run a master or a node: {EXPECTED}")]
    ClientArchive,
    #[error("the package is truncated: {DOWNLOAD}")]
    Truncated,
    #[error("the package is damaged ({0}): {DOWNLOAD}")]
    Damaged(String),
    #[error("the file is larger than {} MiB, which no package of Barque is: {EXPECTED}", bytes_max >> 20)]
    TooLarge { bytes_max: u64 },
    #[error("the file unpacks to more than {} MiB, which no package of Barque does: {EXPECTED}", bytes_max >> 20)]
    TooLargeUnpacked { bytes_max: u64 },
    #[error("the package has the version {0:?}, which no release of Barque has: {EXPECTED}")]
    InvalidVersion(String),
    #[error("the package is for the architecture {0:?}: use one for amd64 or arm64")]
    UnknownArchitecture(String),
    #[error("the package is for {declared}, but its program is for {found}: {EXPECTED}")]
    WrongProgram { declared: &'static str, found: &'static str },
    #[error("the package has no regular file {0}: {EXPECTED}")]
    MissingFile(&'static str),
    /// A trial and an installation could use different copies.
    #[error("the package has the file {0} twice: {EXPECTED}")]
    RepeatedFile(&'static str),
    #[error("the package's entry {0:?} is outside its directory: {EXPECTED}")]
    ForeignPath(String),
}

impl Error {
    pub(crate) fn damaged(reason: &str) -> Self {
        Self::Damaged(reason.to_owned())
    }

    /// Converts an error of the reader of tar headers.
    pub(crate) fn of_tar(error: image_archive::Error) -> Self {
        match error {
            image_archive::Error::Read(source) => Self::Read(source),
            image_archive::Error::Truncated => Self::Truncated,
            image_archive::Error::NotTar(reason) => Self::damaged(reason),
            other => Self::Damaged(other.to_string()),
        }
    }
}

/// The beginning of a text from a package. Messages quote and escape it.
pub(crate) fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS_MAX).collect()
}
