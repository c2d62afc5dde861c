//! Copies of volumes' files. Where the file system can share blocks between files, a copy is made at once and also while pods
//! write; elsewhere it takes as long as the data need, and the volume must be at rest.

use super::image::{make_room, path, set_size};
use crate::programs::run_within;
use base::blocking;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use rustix::fs::ioctl_ficlone;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

/// How long a copy may take: ten minutes, and a second for each of these bytes.
const COPY_BASE: Duration = Duration::from_secs(600);
const BYTES_PER_SECOND: u64 = 8 << 20;

/// Why there is no copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Uncopied {
    /// Pods use the volume, and the file system cannot share blocks.
    InUse,
    /// It failed.
    Failed(String),
}

impl From<String> for Uncopied {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// Copies the file of a volume within `root`, the folder of all volumes. The copy gets its name when it is complete.
pub(super) async fn copy(root: &Path, source: &Path, folder: &Path, name: &str, is_used: bool) -> Result<(), Uncopied> {
    let (target, draft) = (path(folder, name), folder.join(format!("{name}.new")));
    let copied = async {
        let (from, to) = (source.to_owned(), draft.clone());
        if !blocking(move || share(&from, &to)).await? {
            if is_used {
                return Err(Uncopied::InUse);
            }
            let size = fs::metadata(source).map_err(|error| format!("{}: {error}", source.display()))?.blocks() * 512;
            make_room(root, size)?;
            let deadline = COPY_BASE + Duration::from_secs(size / BYTES_PER_SECOND);
            let (from, to) = (source.display().to_string(), draft.display().to_string());
            // Holes stay holes.
            run_within(deadline, "cp", &["--reflink=never", "--sparse=auto", "--preserve=mode", &from, &to]).await?;
        }
        let (draft, target, folder) = (draft.clone(), target.clone(), folder.to_owned());
        let finish = move || -> io::Result<()> {
            fs::File::open(&draft)?.sync_all()?;
            fs::rename(&draft, &target)?;
            fs::File::open(folder)?.sync_all()
        };
        blocking(finish).await.map_err(Uncopied::Failed)
    };
    let outcome = copied.await;
    if outcome.is_err() {
        let _ = fs::remove_file(&draft);
    }
    outcome
}

/// Makes `target` share all blocks of `source` as they are at this moment. Returns false where the file system cannot do that.
pub(super) fn share(source: &Path, target: &Path) -> io::Result<bool> {
    let from = fs::File::open(source)?;
    let to = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(target)?;
    match ioctl_ficlone(&to, &from) {
        Ok(()) => Ok(true),
        Err(
            rustix::io::Errno::OPNOTSUPP
            | rustix::io::Errno::XDEV
            | rustix::io::Errno::INVAL
            | rustix::io::Errno::NOTTY,
        ) => {
            fs::remove_file(target)?;
            Ok(false)
        }
        Err(errno) => {
            let _ = fs::remove_file(target);
            Err(errno.into())
        }
    }
}

/// Gives a copy blocks of its own, so that neither it nor its source needs more room when it is written to.
/// Deleted volumes in `root` make way.
pub(super) fn reserve(root: &Path, file: &Path) -> io::Result<()> {
    // Shared blocks count as the file's already, so only the attempt tells whether there is room for them.
    let found = fs::metadata(file)?;
    make_room(root, found.len().saturating_sub(found.blocks() * 512)).map_err(io::Error::other)?;
    loop {
        match unshare(file) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull && super::deleted::remove_oldest(root) => {}
            outcome => return outcome,
        }
    }
}

fn unshare(file: &Path) -> io::Result<()> {
    let file = fs::OpenOptions::new().write(true).open(file)?;
    let size = file.metadata()?.len();
    let length = i64::try_from(size).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
    loop {
        match fallocate(&file, FallocateFlags::FALLOC_FL_UNSHARE_RANGE, 0, length) {
            // Where nothing is shared, nothing needs to be done.
            Ok(()) | Err(Errno::EOPNOTSUPP) => break,
            Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    set_size(&file, size, true)
}
