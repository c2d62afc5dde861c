//! The maintainer's only access to its machine, so that tests can replace the machine by a temporary directory.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The deadline of a program that only reads, or that only queues work.
pub(crate) const QUICK: Duration = Duration::from_secs(30);

/// The number of lines, and of characters in each, that a report has of a program's output.
pub(crate) const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 400;

/// A machine.
pub(crate) trait System: Send + Sync {
    /// The directory that stands for `/`.
    fn root(&self) -> &Path;

    /// Runs a program with its arguments to its end. Dropping the future kills it.
    fn execute<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, io::Result<Output>>;

    /// Sends SIGKILL to a process, if it exists.
    fn kill(&self, pid: u32);

    /// The free space on the file system of a directory, without the reserve for root.
    fn free_bytes(&self, directory: &Path) -> io::Result<u64>;

    /// The id of this process.
    fn process_id(&self) -> u32;

    /// The release of this process.
    fn release(&self) -> String;
}

/// The result of a program that has ended.
#[derive(Debug, Clone, Default)]
pub(crate) struct Output {
    /// `None` if a signal has ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }
}

impl dyn System + '_ {
    /// Where an absolute path of the machine is.
    pub fn path(&self, absolute: &str) -> PathBuf {
        self.root().join(absolute.trim_start_matches('/'))
    }

    /// The text of a file; empty if it cannot be read.
    pub fn text(&self, absolute: &str) -> String {
        std::fs::read_to_string(self.path(absolute)).unwrap_or_default()
    }

    /// Runs a program. Fails only if it cannot be started or misses the deadline.
    pub async fn output(&self, command: &[&str], deadline: Duration) -> Result<Output, String> {
        match tokio::time::timeout(deadline, self.execute(command)).await {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(error)) => Err(format!("failed to run `{}`: {error}", command.join(" "))),
            Err(_) => Err(format!("failed to run `{}`: no result within {deadline:?}", command.join(" "))),
        }
    }

    /// Runs a program that must succeed, and returns its standard output.
    pub async fn run(&self, command: &[&str], deadline: Duration) -> Result<String, String> {
        let output = self.output(command, deadline).await?;
        if output.is_success() {
            return Ok(output.stdout);
        }
        Err(format!("`{}` failed: {}", command.join(" "), reason_of(&output)))
    }
}

/// Why a program has failed, in one line.
pub(crate) fn reason_of(output: &Output) -> String {
    let lines = last_lines(&output.stderr, 3);
    match output.code {
        _ if !lines.is_empty() => lines.join(" "),
        Some(code) => format!("it exited with {code}"),
        None => "a signal ended it".to_owned(),
    }
}

/// The last lines of a text that are not empty, shortened.
pub(crate) fn last_lines(text: &str, count: usize) -> Vec<String> {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let first = lines.len().saturating_sub(count);
    lines[first..].iter().map(|line| line.chars().take(LINE_CHARS_MAX).collect()).collect()
}

/// The machine that this process runs on.
pub(crate) struct Linux;

impl System for Linux {
    fn root(&self) -> &Path {
        Path::new("/")
    }

    fn execute<'a>(&'a self, command: &'a [&'a str]) -> BoxFuture<'a, io::Result<Output>> {
        Box::pin(async move {
            let (program, args) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
            let mut child = tokio::process::Command::new(program);
            child.args(args).stdin(Stdio::null()).kill_on_drop(true);
            child.env("LC_ALL", "C").env("DEBIAN_FRONTEND", "noninteractive");
            // systemd's tools would send their own status to the service's socket.
            child.env_remove("NOTIFY_SOCKET");
            let output = child.output().await?;
            Ok(Output {
                code: output.status.code(),
                stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
                stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            })
        })
    }

    fn kill(&self, pid: u32) {
        // Other numbers address groups of processes, or systemd.
        if let Ok(pid @ 2..) = i32::try_from(pid) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        let found = nix::sys::statvfs::statvfs(directory)?;
        Ok(found.blocks_available().saturating_mul(found.fragment_size()))
    }

    fn process_id(&self) -> u32 {
        std::process::id()
    }

    fn release(&self) -> String {
        versions::release().to_owned()
    }
}
