//! The recovery file, and the other small files that these commands read.

use std::io::Read;
use std::path::{Path, PathBuf};

use backup_model::Recovery;
use serde_json::json;

use super::connection::refused;
use crate::{Error, text_file};

const BYTES_MAX: u64 = 512 << 10;

/// Reads and parses a text file; `what` names it in errors.
pub fn read<T>(what: &str, path: &Path, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, Error> {
    let mut bytes = Vec::new();
    let text = match std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > BYTES_MAX => Err(format!("it is larger than {} KiB", BYTES_MAX >> 10)),
        Ok(_) => text_file::decode(&bytes),
        Err(error) => Err(error.to_string()),
    };
    let parsed = text.and_then(|text| parse(text.trim_start_matches('\u{feff}')));
    parsed.map_err(|reason| refused(format!("failed to read the {what} {}: {reason}", path.display())))
}

/// A recovery file that is to be written.
pub struct RecoveryFile {
    path: PathBuf,
    /// Its present content.
    pub existing: Option<Recovery>,
}

impl RecoveryFile {
    /// Refuses a file with other content, and a directory that is missing.
    pub fn check(given: &Path) -> Result<Self, Error> {
        let path = given.canonicalize().unwrap_or_else(|_| given.to_owned());
        let existing = match path.metadata() {
            Ok(found) if found.is_file() && found.len() == 0 => None,
            Ok(found) if found.is_file() => Some(read("recovery file", given, Recovery::parse)?),
            Err(_) if path.parent().is_some_and(|parent| parent.as_os_str().is_empty() || parent.is_dir()) => None,
            _ => {
                return Err(refused(format!(
                    "--recovery-file {} must name a file in an existing directory",
                    given.display()
                )));
            }
        };
        Ok(Self { path, existing })
    }

    /// Writes it atomically, with mode 0600.
    pub fn write(&self, recovery: &Recovery) -> Result<(), Error> {
        Ok(identity::files::write_private(&self.path, format!("{:#}\n", json!(recovery)).as_bytes())?)
    }
}
