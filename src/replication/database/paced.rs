//! Large files that are written beside the log. One sync at their end would keep the disk busy, and the log waiting.

use std::fs::File;
use std::io::{self, Write};

/// Bytes between two syncs.
const SYNC_BYTES: usize = 2 << 20;

/// A file that is synced in small steps while it is written.
pub struct PacedFile {
    file: File,
    unsynced: usize,
}

impl PacedFile {
    /// Writes to `file`.
    pub fn new(file: File) -> Self {
        Self { file, unsynced: 0 }
    }

    /// The file, whose last bytes are not synced yet.
    pub fn into_inner(self) -> File {
        self.file
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
