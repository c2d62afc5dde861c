//! The differences between the operating systems that the client runs on. Masters and nodes run only on Linux.
//!
//! A decision, such as which program opens a link, takes a [`Platform`] as a parameter, so that tests on Linux cover all
//! systems. Calls that compile on only some systems are in `unix.rs` and `windows.rs`, which have the same items.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::io::IsTerminal;

pub(crate) use system::{Signals, allocated_bytes, is_stderr};
pub use system::{copy_access, create_private_folders, find_program, private_file_options, rename_durably, stdin_file};

/// An operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Platform {
    Linux,
    MacOs,
    Windows,
}

impl Platform {
    /// The system that this program was built for.
    pub const CURRENT: Self = if cfg!(windows) {
        Self::Windows
    } else if cfg!(target_os = "macos") {
        Self::MacOs
    } else {
        Self::Linux
    };
}

/// Whether `stream` is a terminal that interprets ANSI escape sequences.
pub fn is_ansi_terminal(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && system::enable_escape_sequences()
}
