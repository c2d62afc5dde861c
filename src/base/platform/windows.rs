//! Files, programs, signals and consoles on Windows.
//!
//! Windows has no file modes. A new file inherits the access control list of its folder, as those of kubectl do. In a
//! user's profile, that list admits only the user, the administrators and the system.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::windows::io::AsHandle;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

const ERROR_ACCESS_DENIED: i32 = 5;
const ERROR_SHARING_VIOLATION: i32 = 32;
/// How long a replacement waits for other programs to close the file.
const RENAME_DEADLINE: Duration = Duration::from_secs(2);
const RENAME_INTERVAL: Duration = Duration::from_millis(20);

/// Creates a folder and its missing parents, with the permissions of the folder above them.
pub fn create_private_folders(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)
}

/// Returns options for writing, with which a new file has the permissions of its folder.
pub fn private_file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    options
}

/// Atomically replaces `to` with `from`, which is in the same folder. NTFS journals the change; a folder cannot be synced.
///
/// Windows refuses to replace a file while kubectl or a virus scanner reads it, so this retries for a short time.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    let deadline = Instant::now() + RENAME_DEADLINE;
    loop {
        let Err(error) = fs::rename(from, to) else { return Ok(()) };
        let may_be_open = matches!(error.raw_os_error(), Some(ERROR_ACCESS_DENIED | ERROR_SHARING_VIOLATION));
        if !may_be_open || Instant::now() >= deadline {
            return Err(error);
        }
        std::thread::sleep(RENAME_INTERVAL);
    }
}

/// Does nothing: the file at `path` has the permissions of its folder.
pub fn copy_access(_original: &Metadata, _path: &Path) -> io::Result<()> {
    Ok(())
}

/// Returns standard input as a file, without a buffer.
pub fn stdin_file() -> io::Result<File> {
    io::stdin().as_handle().try_clone_to_owned().map(File::from)
}

/// Returns the name to start a program with. The standard library tries only `.exe`, whereas kubectl and the shells try
/// every extension in `PATHEXT`, and so find scripts such as `az.cmd`.
pub fn find_program(name: &Path) -> PathBuf {
    which::which(name).unwrap_or_else(|_| name.to_owned())
}

/// The standard library does not report the allocation, so this is the length.
pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.len()
}

/// Windows has no inodes.
pub fn is_stderr(_file: &str) -> bool {
    false
}

/// Switches the console to escape sequences, and returns whether it supports them.
pub fn enable_escape_sequences() -> bool {
    nu_ansi_term::enable_ansi_support().is_ok()
}

/// Ctrl-Break and Ctrl-C.
#[derive(Debug)]
pub struct Signals {
    terminate: CtrlBreak,
    interrupt: CtrlC,
}

impl Signals {
    pub fn catch() -> io::Result<Self> {
        Ok(Self { terminate: ctrl_break()?, interrupt: ctrl_c()? })
    }

    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "Ctrl-Break",
            _ = self.interrupt.recv() => "Ctrl-C",
        }
    }
}
