//! Checks of the disks: free space, and the sync latency of a master's data directory.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use commands::args::Role;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;

use super::check::Check;
use super::check::Status::{Failure, Warning};
use super::probe;
use super::target::Target;

/// Less free space is a failure, in bytes: the smallest reserve of a master's disk.
const FREE_MIN: u64 = 128 << 20;
/// Less is a warning: where a master with a large disk and a small state warns too.
const FREE_LOW: u64 = 2 << 30;
/// Slower syncs make failover unreliable with the default timers (docs/reference/measurements.md).
const SYNC_MAX: Duration = Duration::from_millis(100);
/// The measurement stops after so many syncs, or after this time.
const SYNCS: usize = 20;
const SYNC_BUDGET: Duration = Duration::from_millis(500);

/// Checks the data directories.
pub async fn check(target: &Target) -> Vec<Check> {
    let mut checks = Vec::new();
    for (role, dir) in &target.data_dirs {
        checks.push(space(&format!("disk.{}", role.name()), dir).await);
    }
    if let Some(dir) = target.data_dir(Role::Master) {
        let path = dir.to_owned();
        let measured = probe::blocking(move || measure(&existing(&path))).await;
        checks.push(judge_sync(dir, measured.unwrap_or_else(|reason| Err(io::Error::other(reason)))));
    }
    checks
}

/// Checks the free space of the file system on which a directory is, or would be.
pub async fn space(code: &str, dir: &Path) -> Check {
    let path = dir.to_owned();
    match probe::blocking(move || statvfs(&existing(&path))).await {
        Ok(Ok(stats)) => judge_space(code, dir, stats.blocks_available().saturating_mul(stats.fragment_size())),
        Ok(Err(error)) => Check::skipped(code, format!("failed to stat {}: {error}", dir.display())),
        Err(reason) => Check::skipped(code, format!("failed to stat {}: {reason}", dir.display())),
    }
}

/// The directory or its nearest ancestor that exists.
fn existing(dir: &Path) -> PathBuf {
    dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new(".")).to_owned()
}

/// The durations of small synced appends to an unnamed file; `None` on a tmpfs.
fn measure(dir: &Path) -> io::Result<Option<Vec<Duration>>> {
    if statfs(dir)?.filesystem_type() == TMPFS_MAGIC {
        return Ok(None);
    }
    let mut file = tempfile::tempfile_in(dir)?;
    let mut samples = Vec::new();
    while samples.len() < SYNCS && (samples.len() < 3 || samples.iter().sum::<Duration>() < SYNC_BUDGET) {
        let start = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        samples.push(start.elapsed());
    }
    Ok(Some(samples))
}

fn judge_space(code: &str, dir: &Path, free: u64) -> Check {
    let message = format!("{} free for {}.", probe::size(free), dir.display());
    let status = match free {
        ..FREE_MIN => Failure,
        FREE_MIN..FREE_LOW => Warning,
        _ => return Check::ok(code, message),
    };
    status.check(
        code,
        message,
        "Free at least 2 GiB there, or enlarge the disk. `du -xh -d 2` on its mount point shows what fills it.",
    )
}

fn judge_sync(dir: &Path, measured: io::Result<Option<Vec<Duration>>>) -> Check {
    const CODE: &str = "disk.sync";
    let dir = dir.display();
    let mut samples = match measured {
        Ok(Some(samples)) => samples,
        Ok(None) => {
            let message = format!("{dir} is on a tmpfs: the master loses its data at a reboot.");
            return Warning.check(CODE, message, "Mount a disk there, or set another `dir` in master.yaml.");
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Check::needs_root(CODE),
        Err(error) => {
            let remedy =
                "Check that the file system is writable and the disk healthy:\n  dmesg --level=err,warn | tail";
            return Failure.check(CODE, format!("Failed to write and sync a file for {dir}: {error}."), remedy);
        }
    };
    samples.sort_unstable();
    let latency = samples.get(samples.len().saturating_sub(1) * 9 / 10).copied().unwrap_or_default();
    let message = format!("A sync in {dir} takes {:.1} ms (90th percentile).", latency.as_secs_f64() * 1e3);
    if latency > SYNC_MAX {
        let remedy = "Above 100 ms, writes are slow and failover is unreliable. Use a faster disk, or find its load:\n  iostat -x 1";
        return Warning.check(CODE, message, remedy);
    }
    Check::ok(CODE, message)
}

#[cfg(test)]
mod tests {
    use super::super::check::Status;
    use super::*;

    #[test]
    fn free_space_has_a_warning_and_a_failure_threshold() {
        for (mib, status, words) in [(127, Failure, "127 MiB"), (128, Warning, "/d"), (20 << 10, Status::Ok, "20 GiB")]
        {
            judge_space("disk", Path::new("/d"), mib << 20).assert(status, words);
        }
    }

    #[test]
    fn sync_check_warns_of_sustained_latency_but_not_of_one_slow_sync() {
        let millis = |all: &[u64]| Ok(Some(all.iter().copied().map(Duration::from_millis).collect()));
        for (measured, status, words) in [
            (millis(&[400, 2, 2, 2, 2, 2, 2, 2, 2, 2]), Status::Ok, "2.0 ms"),
            (millis(&[300, 200, 250]), Warning, "250.0 ms"),
            (Ok(None), Warning, "tmpfs"),
            (Err(ErrorKind::PermissionDenied.into()), Status::Skipped, "needs root"),
            (Err(ErrorKind::ReadOnlyFilesystem.into()), Failure, "read-only"),
        ] {
            judge_sync(Path::new("/d"), measured).assert(status, words);
        }
    }

    #[test]
    fn sync_measurement_leaves_no_files_or_directories() {
        let dir = tempfile::tempdir().unwrap();
        measure(&existing(&dir.path().join("barque/master"))).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
