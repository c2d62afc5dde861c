//! A *spool* is a temporary file with an archive that came as a stream. The command needs the whole archive before it sends
//! anything, because the list of images comes last, and it needs it again if a transfer fails.
//!
//! The file has no name, so it is gone with the process, however that ends.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use backup_model::text::size;
use base::platform::Platform;

use crate::Error;
use crate::progress::{Progress, bar};

const BUFFER_BYTES: usize = 256 * 1024;
pub const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Copies `input` to a new spool. `expected_bytes` is an estimate for the progress bar.
///
/// The inner error is that of `input`, which only the caller can explain.
pub fn fill(
    input: &mut dyn Read,
    expected_bytes: Option<u64>,
    progress: &mut Progress,
) -> Result<io::Result<File>, Error> {
    let (variable, default) = match Platform::CURRENT {
        // Unlike /tmp, this directory is on a disk.
        Platform::Linux | Platform::MacOs => ("TMPDIR", PathBuf::from("/var/tmp")),
        Platform::Windows => ("TMP", std::env::temp_dir()),
    };
    let chosen = std::env::var_os(variable).filter(|directory| !directory.is_empty());
    let directory = chosen.map_or(default, PathBuf::from);
    let failure = |written: u64, error: io::Error| {
        let directory = directory.display();
        Error::Image(match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => format!(
                "{directory} is full after {} of the archive: set {variable} to a directory with room for the whole \
                 uncompressed archive, or import a plain tar file, which is read in place",
                size(written)
            ),
            _ => {
                format!("failed to write a temporary file in {directory}: {error}; set {variable} to another directory")
            }
        })
    };

    let mut spool = tempfile::tempfile_in(&directory).map_err(|error| failure(0, error))?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut written = 0;
    let mut drawn = Instant::now();
    loop {
        let count = match input.read(&mut buffer) {
            Ok(0) => return Ok(Ok(spool)),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Ok(Err(error)),
        };
        spool.write_all(&buffer[..count]).map_err(|error| failure(written, error))?;
        written += count as u64;
        if drawn.elapsed() >= REDRAW_INTERVAL {
            drawn = Instant::now();
            match expected_bytes {
                Some(total) if written <= total => {
                    progress.long_news(&format!("{} {}", bar(written, total), size(written)))
                }
                _ => progress.long_news(&size(written)),
            }
        }
    }
}
