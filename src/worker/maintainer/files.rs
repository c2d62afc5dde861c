//! The maintainer's files. Two releases use them in turn, so their paths must not change.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use base::files::{DiskError, create_private_folder, replace_file};
use maintenance_model::machine::Journal;
use maintenance_model::package::Package;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::system::System;

/// The journal.
pub(crate) const JOURNAL: &str = "/var/lib/barque/maintenance.json";
/// The directory of the files that a reboot removes.
pub(crate) const RUNTIME: &str = "/run/barque-maintenance";
/// The copy of the journal that counts within a boot, so that a machine can return while its disk is full.
const JOURNAL_COPY: &str = "/run/barque-maintenance/journal.json";
/// The record of the last job.
pub(crate) const JOB: &str = "/run/barque-maintenance/job.json";
/// The maintainer's request to the guard.
pub(crate) const REQUEST: &str = "/run/barque-maintenance/request.json";
/// The crash of a service whose trial has ended in a crash loop.
pub(crate) const CRASH: &str = "/run/barque-maintenance/crash.json";
/// Has a directory for each staged package.
pub(crate) const STAGED: &str = "/usr/local/lib/barque";
/// The directory in [`STAGED`] of a package that is not checked yet.
pub(crate) const PARTIAL: &str = "partial";
/// The package itself, in its directory.
pub(crate) const PACKAGE: &str = "package";
/// How much of a package's digest is in the name of its directory.
pub(crate) const DIGEST_CHARS: usize = 12;

/// The directory of a staged package.
pub(crate) fn staged_dir(package: &Package) -> String {
    format!("{STAGED}/{}-{:.DIGEST_CHARS$}", package.version, package.sha256)
}

/// The program of a staged package.
pub(crate) fn staged_program(package: &Package) -> String {
    format!("{}/{}", staged_dir(package), package_archive::PROGRAM)
}

/// Reads the journal, which is empty on a machine that has had no order.
pub(crate) fn read_journal(system: &dyn System) -> Result<Journal, String> {
    match read(system, JOURNAL_COPY)? {
        Some(journal) => Ok(journal),
        None => Ok(read(system, JOURNAL)?.unwrap_or_default()),
    }
}

/// Writes both copies of the journal, even if one of them fails.
pub(crate) async fn write_journal(system: &dyn System, journal: &Journal) -> Result<(), String> {
    let durable = write(system, JOURNAL, journal).await;
    let copied = write(system, JOURNAL_COPY, journal).await;
    if durable.is_ok() && copied.is_err() {
        // An older copy would hide the journal.
        return remove(&system.path(JOURNAL_COPY));
    }
    durable
}

/// Reads a JSON file; `None` if it does not exist.
pub(crate) fn read<T: DeserializeOwned>(system: &dyn System, path: &str) -> Result<Option<T>, String> {
    match fs::read(system.path(path)) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| format!("failed to parse {path}: {error}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("failed to read {path}: {error}")),
    }
}

/// Replaces a JSON file atomically and durably.
pub(crate) async fn write(system: &dyn System, path: &str, value: &(impl Serialize + Sync)) -> Result<(), String> {
    let bytes = serde_json::to_vec(value).map_err(|error| format!("failed to encode {path}: {error}"))?;
    let path = system.path(path);
    base::blocking(move || {
        path.parent().map_or(Ok(()), create_private_folder)?;
        replace_file(&path, &bytes)
    })
    .await
}

/// Removes a file, or a directory with its content, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), String> {
    let is_directory = path.symlink_metadata().is_ok_and(|found| found.is_dir());
    let removed = if is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed("remove", path)(error)),
        _ => Ok(()),
    }
}

/// For `map_err` on file operations.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> String + use<> {
    let path = path.to_owned();
    move |source| DiskError { action, path, source }.to_string()
}

/// Fails unless the file system of a directory has this much space, and some to spare: a master stops when its disk is full.
pub(crate) fn check_space(system: &dyn System, directory: &str, bytes: u64) -> Result<(), String> {
    const SPARE_BYTES: u64 = 128 << 20;
    let path = system.path(directory);
    let free = system.free_bytes(&path).map_err(failed("measure the free space in", &path))?;
    let needed = bytes.saturating_add(SPARE_BYTES);
    if free < needed {
        return Err(format!(
            "not enough disk space in {directory}: {} MiB are free, and {} MiB are needed. Free some space",
            free >> 20,
            needed >> 20
        ));
    }
    Ok(())
}
