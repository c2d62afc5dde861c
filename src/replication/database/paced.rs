//! Large files that are written beside the log. One sync at their end would keep the disk busy, and the log waiting.

use std::io::{self, Write};
use std::sync::Arc;

use crate::files::{Cursor, File};

/// Bytes between two syncs.
const SYNC_BYTES: usize = 2 << 20;

/// A file that is synced in small steps while it is written.
pub struct PacedFile {
    cursor: Cursor,
    unsynced: usize,
}

impl PacedFile {
    /// Writes to `file`, from its beginning.
    pub fn new(file: Arc<dyn File>) -> Self {
        Self { cursor: Cursor::new(file), unsynced: 0 }
    }

    /// Syncs the last bytes too.
    ///
    /// # Errors
    /// What the system reported.
    pub fn sync(&self) -> io::Result<()> {
        self.cursor.file().sync()
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= SYNC_BYTES {
            self.sync()?;
            self.unsynced = 0;
        }
        let written = self.cursor.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.cursor.flush()
    }
}
