//! Preconditions of tests, such as root or a Docker engine. A missing one skips the test on a developer's machine and
//! fails it in CI.

use std::fmt::Arguments;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Returns from the test unless a precondition holds; with `CI=true` the test fails instead.
///
/// `require!(is_root(), "root")`, or `require!(let Some(kubectl) = kubectl(), "kubectl")`.
#[macro_export]
macro_rules! require {
    (let $pattern:pat = $value:expr, $($what:tt)+) => {
        let $pattern = $value else {
            $crate::precondition::missing(format_args!($($what)+));
            return;
        };
    };
    ($holds:expr, $($what:tt)+) => {
        $crate::require!(let true = $holds, $($what)+)
    };
}

/// Reports a missing precondition; see [`require!`].
///
/// # Panics
/// In CI.
#[track_caller]
pub fn missing(what: Arguments<'_>) {
    report(std::env::var("CI").is_ok_and(|value| value == "true"), what);
}

#[track_caller]
fn report(in_ci: bool, what: Arguments<'_>) {
    assert!(!in_ci, "this test requires {what}; CI must provide it");
    eprintln!("SKIPPED: this test requires {what}");
}

/// Whether this process runs as root.
#[must_use]
pub fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Whether this process may attach loop devices.
#[must_use]
pub fn has_loop_devices() -> bool {
    is_root() && Path::new("/dev/loop-control").exists() && program("losetup").is_some()
}

/// Whether the kernel has IPv6, and it is enabled.
#[must_use]
pub fn has_ipv6() -> bool {
    std::fs::read_to_string("/proc/sys/net/ipv6/conf/all/disable_ipv6").is_ok_and(|disabled| disabled.trim() == "0")
}

/// A program on the PATH.
#[must_use]
pub fn program(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(name)).find(|file| file.is_file())
}

/// Where `make test` keeps the clients that it fetches.
#[must_use]
pub fn clients_folder() -> PathBuf {
    std::env::var_os("BARQUE_CLIENTS")
        .map(PathBuf::from)
        .unwrap_or_else(|| PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache/barque/clients"))
}

/// A client that `make test` has fetched, such as `kubectl-1.32`.
#[must_use]
pub fn fetched_client(name: &str) -> Option<PathBuf> {
    Some(clients_folder().join(name)).filter(|client| client.is_file())
}

/// The `restic` that `make test` has installed.
#[must_use]
pub fn restic() -> Option<PathBuf> {
    fetched_client("restic-0.18.1/bin/restic")
}

/// The library that sets the clock of one process.
#[must_use]
pub fn libfaketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1")).find(|library| library.exists())
}

/// kubectl on the PATH, or as `make test` has fetched it.
#[must_use]
pub fn kubectl() -> Option<PathBuf> {
    program("kubectl").or_else(|| fetched_client("kubectl-1.37"))
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "this test requires root")]
    fn a_missing_precondition_fails_in_ci() {
        super::report(true, format_args!("root"));
    }
}
