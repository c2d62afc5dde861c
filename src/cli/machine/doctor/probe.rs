//! What all probes share: deadlines, blocking calls and small files.

use std::path::Path;
use std::time::Duration;

/// Deadline of one probe. Most take milliseconds; this one allows for a heavily loaded machine.
pub const DEADLINE: Duration = Duration::from_secs(15);

/// Runs a blocking call with the deadline. Not on tokio's pool: a call stuck on a dead disk would delay the exit.
pub async fn blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Boxed, so that the start of a thread is compiled once for all calls.
    let thread: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(call())));
    std::thread::Builder::new().spawn(thread).map_err(|error| format!("failed to start a thread: {error}"))?;
    within(DEADLINE, receiver).await
}

/// The result of a future, or its error or the missed deadline as text.
pub async fn within<T, E: ToString>(deadline: Duration, work: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    match tokio::time::timeout(deadline, Box::pin(work)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("timed out after {} s", deadline.as_secs())),
    }
}

/// The text of a small file; empty if it cannot be read.
pub fn read(path: impl AsRef<Path>) -> String {
    std::fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// The command line of a process; empty if it has exited.
pub fn command_line(pid: u32) -> Vec<String> {
    read(format!("/proc/{pid}/cmdline")).split_terminator('\0').map(str::to_owned).collect()
}

/// A size for people.
pub fn size(bytes: u64) -> String {
    if bytes < 10 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{} GiB", bytes >> 30) }
}
