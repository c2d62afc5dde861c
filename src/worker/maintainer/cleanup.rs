//! The removal of staged packages. An installation restarts nothing, so a staged program may run for months after it.

use std::fs;
use std::path::{Path, PathBuf};

use maintenance_model::package::{Package, is_version};

use crate::files::{self, DIGEST_CHARS, PACKAGE, PARTIAL, STAGED};
use crate::system::{Linux, System};
use crate::trial_units;

/// Removes all that reboots and upgrades have left on this machine. Its services and its job must have been stopped.
///
/// # Errors
/// If a file cannot be removed, or systemd cannot reload its units.
pub async fn remove_all() -> Result<(), String> {
    let system: &dyn System = &Linux;
    if trial_units::exist(system) {
        trial_units::remove(system).await?;
    }
    remove_unused(system, None)?;
    files::remove(&system.path(files::RUNTIME))?;
    files::remove(&system.path(files::JOURNAL))
}

/// Removes the staged packages other than `keep`, but no program that runs.
pub(crate) fn remove_unused(system: &dyn System, keep: Option<&Package>) -> Result<(), String> {
    let staged = system.path(STAGED);
    let Ok(entries) = fs::read_dir(&staged) else { return Ok(()) };
    if trial_units::exist(system) {
        return Ok(());
    }
    let keep = keep.map(|package| system.path(&files::staged_dir(package)));
    for entry in entries.flatten() {
        let directory = entry.path();
        if !is_own(&entry.file_name().to_string_lossy()) || keep.as_ref() == Some(&directory) {
            continue;
        }
        if is_in_use(system, &directory) {
            files::remove(&directory.join(PACKAGE))?;
        } else {
            files::remove(&directory)?;
        }
    }
    // This fails unless the directory is empty.
    let _ = fs::remove_dir(staged);
    Ok(())
}

/// Whether any process runs a program in this directory.
pub(crate) fn is_in_use(system: &dyn System, directory: &Path) -> bool {
    let Ok(directory) = directory.canonicalize() else { return false };
    let Ok(processes) = fs::read_dir(system.path("/proc")) else { return true };
    let program_of = |process: fs::DirEntry| -> Option<PathBuf> { fs::read_link(process.path().join("exe")).ok() };
    processes.flatten().filter_map(program_of).any(|program| program.starts_with(&directory))
}

/// Whether the maintainer has made the entry of this name.
fn is_own(name: &str) -> bool {
    let is_digest = |text: &str| text.len() == DIGEST_CHARS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    name == PARTIAL || name.rsplit_once('-').is_some_and(|(version, digest)| is_version(version) && is_digest(digest))
}
