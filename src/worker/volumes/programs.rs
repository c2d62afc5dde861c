//! Programs that make, check and mount file systems: those of util-linux, e2fsprogs, xfsprogs and others.

use distribution::{Distribution, Package};
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// How long one run may take: a check of a large file system after a power cut takes minutes.
const DEADLINE: Duration = Duration::from_secs(600);

/// The output and the exit code of a program.
pub(crate) struct Finished {
    pub code: i32,
    pub output: String,
    pub errors: String,
}

/// Runs a program to its end, whatever its exit code.
pub(crate) async fn finish(program: &str, arguments: &[&str]) -> Result<Finished, String> {
    finish_within(DEADLINE, program, arguments, Stdio::null()).await
}

async fn finish_within(
    deadline: Duration,
    program: &str,
    arguments: &[&str],
    input: Stdio,
) -> Result<Finished, String> {
    let mut command = Command::new(program);
    command.args(arguments).env("LC_ALL", "C").kill_on_drop(true).stdin(input);
    let running = base::within(deadline, format!("the program {program}"), command.output());
    let output = match running.await.map_err(|error| error.to_string())? {
        Ok(output) => output,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("{program} not found: install {}", Distribution::detect().describe(package(program))));
        }
        Err(error) => return Err(format!("{program}: {error}")),
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().replace('\n', ", ");
    Ok(Finished {
        code: output.status.code().unwrap_or(-1),
        output: text(&output.stdout),
        errors: text(&output.stderr),
    })
}

/// Runs a program and returns its output; an unsuccessful end is an error with the program's words.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    run_within(DEADLINE, program, arguments).await
}

/// As [`run`], for a program that may take less or more time.
pub(crate) async fn run_within(deadline: Duration, program: &str, arguments: &[&str]) -> Result<String, String> {
    output_of(program, finish_within(deadline, program, arguments, Stdio::null()).await?)
}

/// As [`run`]. The program inherits a locked file, so the lock lasts until it exits, even if the agent dies.
pub(crate) async fn run_locked(lock: &std::fs::File, program: &str, arguments: &[&str]) -> Result<String, String> {
    let input = lock.try_clone().map_err(|error| format!("{program}: {error}"))?;
    output_of(program, finish_within(DEADLINE, program, arguments, input.into()).await?)
}

fn output_of(program: &str, finished: Finished) -> Result<String, String> {
    if finished.code == 0 {
        return Ok(finished.output);
    }
    // Most programs name themselves.
    let named = format!("{program}: ");
    Err(format!("{named}{}", finished.errors.strip_prefix(&named).unwrap_or(&finished.errors)))
}

fn package(program: &str) -> Package {
    match program {
        "mkfs.xfs" | "xfs_growfs" => Package::Xfsprogs,
        "mkfs.ext4" | "e2fsck" | "resize2fs" => Package::E2fsprogs,
        "dmsetup" => Package::DeviceMapper,
        "drbdsetup" | "drbdmeta" => Package::Drbd,
        "modinfo" | "modprobe" => Package::Kmod,
        _ => Package::UtilLinux,
    }
}
