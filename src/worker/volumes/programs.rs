//! Programs that make, check and mount file systems: util-linux' and e2fsprogs', which every Debian has, and those of others.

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
    finish_within(DEADLINE, program, arguments).await
}

async fn finish_within(deadline: Duration, program: &str, arguments: &[&str]) -> Result<Finished, String> {
    let mut command = Command::new(program);
    command.args(arguments).env("LC_ALL", "C").kill_on_drop(true).stdin(Stdio::null());
    let running = base::within(deadline, format!("the program {program}"), command.output());
    let output = match running.await.map_err(|error| error.to_string())? {
        Ok(output) => output,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!("{program} not found: install {}", package(program)));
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
    let finished = finish_within(deadline, program, arguments).await?;
    if finished.code == 0 {
        return Ok(finished.output);
    }
    // Most programs name themselves.
    let named = format!("{program}: ");
    Err(format!("{named}{}", finished.errors.strip_prefix(&named).unwrap_or(&finished.errors)))
}

fn package(program: &str) -> &'static str {
    match program {
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "mkfs.ext4" | "e2fsck" | "resize2fs" => "e2fsprogs",
        "dmsetup" => "dmsetup",
        _ => "util-linux",
    }
}
