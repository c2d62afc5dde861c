//! Large files that are written beside the log, and rarely read. One sync at their end would keep the disk busy, and the
//! log waiting. Their pages are dropped from the page cache in steps, so that they do not displace those of workloads.

use std::io::{self, Read, Write};
use std::sync::Arc;

use crate::files::{Cursor, File};

/// Bytes of a step.
const STEP_BYTES: u64 = 2 << 20;

/// A file that is written and synced, or read, in small steps.
pub struct PacedFile {
    cursor: Cursor,
    /// Offset at which the current step began.
    step: u64,
}

impl PacedFile {
    /// At the beginning of `file`.
    pub fn new(file: Arc<dyn File>) -> Self {
        Self { cursor: Cursor::new(file), step: 0 }
    }

    /// Syncs the last bytes too.
    ///
    /// # Errors
    /// What the system reported.
    pub fn sync(&self) -> io::Result<()> {
        self.cursor.file().sync()
    }

    fn is_step_complete(&self) -> bool {
        self.cursor.offset() - self.step >= STEP_BYTES
    }

    fn begin_step(&mut self) {
        self.step = self.cursor.offset();
        self.cursor.file().drop_cache(self.step);
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_step_complete() {
            self.sync()?;
            self.begin_step();
        }
        self.cursor.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.cursor.flush()
    }
}

impl Read for PacedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_step_complete() {
            self.begin_step();
        }
        self.cursor.read(buffer)
    }
}
