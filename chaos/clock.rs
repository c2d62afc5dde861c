//! Clocks that can be set for one process alone, by Debian's `libfaketime`: network namespaces share the machine's clock.

use std::path::PathBuf;
use std::process::Command;

use harness::Error;

/// Where Debian keeps it, below a folder that is named for the architecture.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";
const LIBRARIES: &str = "/usr/lib";

/// The clock of a process, in a file that the process reads once a second.
#[derive(Debug, Clone)]
pub struct Clock {
    file: PathBuf,
    library: PathBuf,
}

impl Clock {
    /// A clock that is right, kept in `file`.
    ///
    /// # Errors
    /// [`Error::System`] without `libfaketime`, or when the file cannot be written.
    pub fn new(file: PathBuf) -> Result<Self, Error> {
        let folders = std::fs::read_dir(LIBRARIES).map_err(Error::system(format!("read {LIBRARIES}")))?;
        let found = folders.flatten().map(|folder| folder.path().join(LIBRARY)).find(|path| path.exists());
        let missing = || std::io::Error::from(std::io::ErrorKind::NotFound);
        let library = found.ok_or_else(missing).map_err(Error::system("find libfaketime (apt install libfaketime)"))?;
        let clock = Self { file, library };
        clock.set(0, 1.0)?;
        Ok(clock)
    }

    /// From now on the clock is off by so many seconds, and goes at this rate.
    ///
    /// # Errors
    /// [`Error::System`] when the file cannot be written.
    pub fn set(&self, seconds: i64, rate: f64) -> Result<(), Error> {
        std::fs::write(&self.file, format!("{seconds:+} x{rate}\n")).map_err(Error::system("set a clock"))
    }

    /// Lets a process that is to be started go by this clock. What measures durations stays right.
    pub fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("FAKETIME_TIMESTAMP_FILE", &self.file);
        command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
    }
}
