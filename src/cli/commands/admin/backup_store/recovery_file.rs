//! Reads and writes the *recovery file*, which has the backup store's address, credentials and encryption key. It is all
//! that is needed to restore a cluster. Also reads the other small files that the backup commands take.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use backup_model::Recovery;
use serde_json::json;

use super::errors::refused;
use crate::{Error, text_file};

const BYTES_MAX: u64 = 512 << 10;

pub fn read(path: &Path) -> Result<Recovery, Error> {
    read_text_file("recovery file", path, Recovery::parse)
}

/// Reads and parses a small text file. `what` names the file in errors, such as "CA file".
pub fn read_text_file<T>(what: &str, path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, Error> {
    let failed = |reason: String| refused(format!("failed to read the {what} {}: {reason}", path.display()));
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| failed(error.to_string()))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(failed(format!("it is larger than {} KiB", BYTES_MAX / 1024)));
    }
    let text = text_file::decode(&bytes).map_err(failed)?;
    parse(&text).map_err(failed)
}

/// A path to which a recovery file may be written.
pub struct RecoveryFile {
    path: PathBuf,
    /// The recovery file that is there now, and would be overwritten.
    pub existing: Option<Recovery>,
}

impl RecoveryFile {
    /// Checks a path before the cluster is changed. It must be an empty file, a recovery file, or a new name in an existing
    /// directory.
    pub fn check(given: &Path) -> Result<Self, Error> {
        // A symbolic link is followed, so that its target is replaced and not the link.
        let path = dunce::canonicalize(given).unwrap_or_else(|_| given.to_owned());
        let existing = match path.metadata() {
            Ok(metadata) if metadata.is_file() && metadata.len() == 0 => None,
            Ok(metadata) if metadata.is_file() => Some(read(given)?),
            Err(_) if has_existing_parent(&path) => None,
            _ => {
                return Err(refused(format!(
                    "--recovery-file {} must name a file in an existing directory",
                    given.display()
                )));
            }
        };
        Ok(Self { path, existing })
    }

    /// Writes the file atomically, with mode 0600.
    pub fn write(&self, recovery: &Recovery) -> Result<(), Error> {
        let text = format!("{:#}\n", json!(recovery));
        identity::files::write_private(&self.path, text.as_bytes())?;
        crate::files::warn_if_exposed(&self.path);
        Ok(())
    }
}

fn has_existing_parent(path: &Path) -> bool {
    // The parent of a bare file name is empty, and stands for the working directory.
    path.parent().is_some_and(|parent| parent.as_os_str().is_empty() || parent.is_dir())
}
