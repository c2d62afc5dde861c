//! Network namespaces, and the programs `ip`, `bridge`, `nft`, `iptables` and `wg` run in them with their commands as text.

use super::{Error, HOST};
use distribution::{Distribution, Package};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

/// How long one run may take; a table with ten thousand Services takes about a second.
const DEADLINE: Duration = Duration::from_secs(30);

/// Runs a job in a network namespace, on a thread that exits with it. Sockets and processes that it creates stay in the
/// namespace.
pub(super) async fn inside<T, F>(namespace: &Path, job: F) -> Result<T, Error>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    on_thread(Some(namespace), job).await
}

/// Waits for a permit and moves it into `job`, so that a thread still counts after its caller has given up.
pub(super) async fn with_permit<T>(limit: &'static Semaphore, job: impl FnOnce() -> T) -> impl FnOnce() -> T {
    // The semaphores are never closed.
    let permit = limit.acquire().await.ok();
    move || {
        let _permit = permit;
        job()
    }
}

/// As [`inside`]; without a namespace the thread stays in the caller's, which needs no privileges.
pub(super) async fn on_thread<T, F>(namespace: Option<&Path>, job: F) -> Result<T, Error>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let failed = |source| Error::Namespace { path: namespace.unwrap_or(Path::new(HOST)).to_owned(), source };
    let (sender, receiver) = oneshot::channel();
    let (runtime, path) = (Handle::current(), namespace.map(Path::to_owned));
    // Boxed, so that the start of a thread is compiled once for all jobs.
    let thread: Box<dyn FnOnce() + Send> = Box::new(move || {
        let _context = runtime.enter();
        let enter = |path| -> io::Result<()> { Ok(setns(File::open(path)?, CloneFlags::CLONE_NEWNET)?) };
        // The caller may have given up.
        let _ = sender.send(path.map_or(Ok(()), enter).map(|()| job()));
    });
    std::thread::Builder::new().name("network".to_owned()).spawn(thread).map_err(failed)?;
    let outcome = receiver.await.unwrap_or_else(|_| Err(io::Error::other("its thread exited early")));
    outcome.map_err(failed)
}

/// Runs a program with a text as its input, in a network namespace or in the host's, and waits for its end.
pub(super) async fn run(
    program: &'static str,
    arguments: &[&str],
    namespace: Option<&Path>,
    text: &str,
) -> Result<Output, Error> {
    let mut command = Command::new(program);
    // Its messages are compared.
    command.args(arguments).env("LC_ALL", "C").kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let started = match namespace {
        None => command.spawn(),
        Some(path) => inside(path, move || command.spawn()).await?,
    };
    let mut child = started.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => missing(program),
        _ => failure(program, namespace, error.to_string()),
    })?;
    let input = child.stdin.take();
    let write = async move {
        if let Some(mut input) = input {
            // A program that ends before it has read everything says why.
            let _ = input.write_all(text.as_bytes()).await;
        }
    };
    let both = async { tokio::join!(write, child.wait_with_output()) };
    let ((), output) = base::within(DEADLINE, format!("the program {program}"), both).await?;
    let output = output.map_err(|error| failure(program, namespace, error.to_string()))?;
    // Callers that tolerate failed commands must not take a crash for one.
    match output.status.code() {
        Some(_) => Ok(output),
        None => Err(failure(program, namespace, format!("it was killed ({})", output.status))),
    }
}

/// As [`run`]; an unsuccessful end is an error that has the program's words.
pub(super) async fn order(
    program: &'static str,
    arguments: &[&str],
    namespace: Option<&Path>,
    text: &str,
) -> Result<Vec<u8>, Error> {
    let output = run(program, arguments, namespace, text).await?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    Err(failure(program, namespace, explain(&String::from_utf8_lossy(&output.stderr), text)))
}

/// Has `ip` carry out commands, one a line; it stops at the first that fails. Does nothing without commands.
pub(super) async fn ip(namespace: Option<&Path>, commands: &str) -> Result<(), Error> {
    if !commands.is_empty() {
        order("ip", &["-batch", "-"], namespace, commands).await?;
    }
    Ok(())
}

/// Has `ip` try all commands; some may fail, because what they are about may have gone.
pub(super) async fn try_ip(namespace: Option<&Path>, commands: &str) -> Result<(), Error> {
    run("ip", &["-force", "-batch", "-"], namespace, commands).await.map(drop)
}

/// Has `bridge` carry out commands, as [`ip`].
pub(super) async fn bridge(namespace: Option<&Path>, commands: &str) -> Result<(), Error> {
    if !commands.is_empty() {
        order("bridge", &["-batch", "-"], namespace, commands).await?;
    }
    Ok(())
}

/// Has `nft` carry out a text, all of it or nothing.
pub(super) async fn nft(namespace: Option<&Path>, text: &str) -> Result<(), Error> {
    order("nft", &["-f", "-"], namespace, text).await.map(drop)
}

/// The program's words, and the command that they are about.
fn explain(said: &str, commands: &str) -> String {
    let said = said.trim();
    let line = said.rsplit_once("Command failed -:").and_then(|(_, line)| line.trim().parse::<usize>().ok());
    match line.and_then(|line| commands.lines().nth(line.checked_sub(1)?)) {
        Some(command) => format!("{said} ({command})"),
        None => said.to_owned(),
    }
}

fn failure(program: &'static str, namespace: Option<&Path>, said: String) -> Error {
    Error::Program { program, place: place(namespace), said }
}

/// Names a network namespace in messages.
pub(super) fn place(namespace: Option<&Path>) -> String {
    namespace.map_or_else(|| "the host's network namespace".to_owned(), |path| path.display().to_string())
}

/// The error for a program that is not installed.
pub(super) fn missing(program: &'static str) -> Error {
    let package = match program {
        "nft" => Package::Nftables,
        "wg" => Package::WireGuard,
        "iptables" | "iptables-restore" | "ip6tables" | "ip6tables-restore" => Package::Iptables,
        _ => Package::Iproute,
    };
    Error::Missing { program, package: Distribution::detect().describe(package) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn job_holds_its_permit_until_it_returns() {
        static LIMIT: Semaphore = Semaphore::const_new(1);
        let job = with_permit(&LIMIT, || LIMIT.available_permits()).await;
        assert_eq!(job(), 0);
        assert_eq!(LIMIT.available_permits(), 1);
    }

    #[tokio::test]
    async fn program_killed_by_a_signal_returns_an_error_naming_the_signal() {
        let error = run("sh", &["-c", "kill -KILL $$"], None, "").await.unwrap_err().to_string();
        assert!(error.contains("SIGKILL"), "{error}");
    }

    #[test]
    fn batch_error_quotes_the_command_that_failed() {
        let said = "RTNETLINK answers: File exists\nCommand failed -:2\n";
        assert!(explain(said, "link add a\nlink add b\n").ends_with("(link add b)"));
        assert_eq!(explain("Error: syntax\n", "x"), "Error: syntax");
    }
}
