//! Finds the machine's programs, and runs them with a deadline.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use crate::Error;

/// Directories of nft, iptables, mkfs and losetup. Root's `PATH` lacks them under cron and after Debian's `su`.
const SYSTEM_DIRS: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];

/// Executes this program again with the system directories appended to `PATH`, if root's lacks one. That covers every
/// crate and child process; setting the variable in place would need `unsafe`.
pub fn ensure_system_path() {
    if !crate::root::is_root() {
        return;
    }
    let path = extended(&std::env::var_os("PATH").unwrap_or_default(), &SYSTEM_DIRS.map(Path::new));
    let mut args = std::env::args_os();
    if let (Some(path), Ok(program), Some(name)) = (path, std::env::current_exe(), args.next()) {
        // It returns only on failure; missing programs are then reported where they are needed.
        let _ = std::process::Command::new(program).arg0(name).args(args).env("PATH", path).exec();
    }
}

/// The search path with those of `dirs` appended that exist and are missing; `None` if there are none.
fn extended(path: &OsStr, dirs: &[&Path]) -> Option<OsString> {
    let path = if path.is_empty() { OsStr::new("/usr/bin:/bin") } else { path };
    // /sbin is often a link to /usr/sbin.
    let present: Vec<PathBuf> = std::env::split_paths(path).filter_map(|dir| dir.canonicalize().ok()).collect();
    let mut longer = path.to_owned();
    for dir in dirs.iter().filter(|dir| dir.canonicalize().is_ok_and(|dir| !present.contains(&dir))) {
        longer.push(":");
        longer.push(dir);
    }
    (longer != path).then_some(longer)
}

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
    let mut command = tokio::process::Command::new(program);
    command.args(args).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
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

    #[test]
    fn existing_directories_missing_from_path_are_appended_once() {
        let root = tempfile::tempdir().unwrap();
        let (real, link, absent) = (root.path().join("real"), root.path().join("link"), root.path().join("absent"));
        std::fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        assert_eq!(extended(real.as_os_str(), &[&link, &absent]), None);
        for (path, start) in [("/a:", "/a:"), ("", "/usr/bin:/bin")] {
            let longer = extended(OsStr::new(path), &[&real, &absent]).unwrap();
            assert_eq!(longer.to_str().unwrap(), format!("{start}:{}", real.display()));
            assert_eq!(extended(&longer, &[&real, &absent]), None);
        }
    }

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
