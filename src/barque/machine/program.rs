//! Runs a program of the machine, with a deadline.

use std::process::Stdio;
use std::time::Duration;

use crate::Error;

/// What a program that ran to its end has printed.
#[derive(Debug)]
pub struct Output {
    /// Whether it exited with 0.
    pub success: bool,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

/// Runs a program in the C locale. Fails only if it cannot be started or misses the deadline; it is then killed.
pub async fn output(program: &str, args: &[&str], deadline: Duration) -> Result<Output, Error> {
    // Users' PATH often lacks the directories of nft, ufw and modprobe.
    let mut path = std::env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let mut command = tokio::process::Command::new(program);
    command.args(args).env("PATH", path).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(deadline, command.output()).await {
        Ok(Ok(output)) => Ok(Output {
            success: output.status.success(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }),
        Ok(Err(error)) => Err(failed(program, args, &error.to_string())),
        Err(_) => Err(failed(program, args, &format!("no result within {deadline:?}"))),
    }
}

/// Runs a program that must succeed, and returns its standard output.
pub async fn run(program: &str, args: &[&str], deadline: Duration) -> Result<String, Error> {
    let output = output(program, args, deadline).await?;
    match output.stderr.trim() {
        _ if output.success => Ok(output.stdout),
        "" => Err(failed(program, args, "it exited with an error and no message")),
        reason => Err(failed(program, args, reason)),
    }
}

fn failed(program: &str, args: &[&str], reason: &str) -> Error {
    Error::Machine(format!("failed to run `{}`: {reason}", [&[program], args].concat().join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_name_the_command_and_the_cause() {
        let long = Duration::from_secs(60);
        assert_eq!(run("echo", &["a"], long).await.unwrap(), "a\n");
        for (program, args, deadline, expected) in [
            ("sh", &["-c", "echo no >&2; false"][..], long, "`sh -c echo no >&2; false`: no"),
            ("no-such-program", &[], long, "`no-such-program`: "),
            ("sleep", &["60"], Duration::from_millis(10), "`sleep 60`: no result within 10ms"),
        ] {
            let error = run(program, args, deadline).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
