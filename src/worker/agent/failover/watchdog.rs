//! A hardware watchdog: it resets the machine unless it is fed. Opening the device starts it.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where the kernel describes watchdog devices.
pub(super) const SYSFS: &str = "/sys/class/watchdog";
/// Written before the device is closed, it stops the watchdog.
const MAGIC_CLOSE: &[u8] = b"V";

/// A watchdog device. Dropping it leaves a started watchdog running.
#[derive(Debug)]
pub(super) struct Watchdog {
    path: PathBuf,
    /// The time without feeding after which it resets the machine.
    pub timeout: Duration,
    open: Option<File>,
}

impl Watchdog {
    /// Reads the properties of a device from `sysfs`, without starting it.
    pub fn inspect(path: &Path, sysfs: &Path) -> Result<Self, String> {
        let refuse = |reason: String| format!("its failover.watchdogDevice {} {reason}", path.display());
        let device = fs::canonicalize(path)
            .map_err(|error| refuse(format!("cannot be found: {error}: load its driver, or remove the setting")))?;
        let name = device.file_name().unwrap_or_default().to_string_lossy();
        // The old name of the first device.
        let folder = sysfs.join(if name == "watchdog" { "watchdog0" } else { &*name });
        let read = |file: &str| fs::read_to_string(folder.join(file)).ok()?.trim().parse::<u32>().ok();
        let Some(seconds) = read("timeout").filter(|seconds| *seconds > 0) else {
            return Err(refuse(format!(
                "has no timeout in {}: name a device such as /dev/watchdog0",
                folder.display()
            )));
        };
        if read("nowayout") != Some(0) {
            return Err(refuse("cannot be stopped once started: load its driver with nowayout=0".to_owned()));
        }
        Ok(Self { path: device, timeout: Duration::from_secs(seconds.into()), open: None })
    }

    /// Starts the watchdog, or restarts its timer.
    pub fn feed(&mut self) -> Result<(), String> {
        self.write(b"\0")
    }

    /// Stops the watchdog, also one that an earlier agent has left running.
    pub fn stop(&mut self) -> Result<(), String> {
        self.write(MAGIC_CLOSE)?;
        self.open = None;
        Ok(())
    }

    /// Whether this process has started it.
    pub fn is_running(&self) -> bool {
        self.open.is_some()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let file = self.open.take().map_or_else(|| File::options().append(true).open(&self.path), Ok);
        file.and_then(|file| self.open.insert(file).write_all(bytes)).map_err(|error| {
            format!(
                "its failover.watchdogDevice {} cannot be used: {error}: only one program can have it, so turn off \
                 systemd's RuntimeWatchdogSec",
                self.path.display()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_device_needs_a_known_timeout_and_must_be_stoppable() {
        for (name, timeout, nowayout, expected) in [
            ("watchdog", "30\n", "0\n", Ok(30)),
            ("watchdog0", "30\n", "0\n", Ok(30)),
            ("watchdog0", "30\n", "1\n", Err("nowayout=0")),
            ("watchdog0", "", "0\n", Err("has no timeout")),
            ("disk", "30\n", "0\n", Err("has no timeout")),
            ("missing", "30\n", "0\n", Err("load its driver")),
        ] {
            let (devices, sysfs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            for device in ["watchdog", "watchdog0", "disk"] {
                fs::write(devices.path().join(device), "").unwrap();
            }
            fs::create_dir(sysfs.path().join("watchdog0")).unwrap();
            fs::write(sysfs.path().join("watchdog0/timeout"), timeout).unwrap();
            fs::write(sysfs.path().join("watchdog0/nowayout"), nowayout).unwrap();
            match (Watchdog::inspect(&devices.path().join(name), sysfs.path()), expected) {
                (Ok(watchdog), Ok(seconds)) => assert_eq!(watchdog.timeout.as_secs(), seconds),
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, _) => panic!("{name}: {found:?}"),
            }
        }
    }
}
