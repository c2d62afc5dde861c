//! The processes of a local cluster: started apart from this one, known by pid *and* start time, so that a pid that the
//! system has given to somebody else is never signalled.

use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use base::process::stat;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::daemons::{notify, session};
use crate::local::layout::{is_same_folder, log_path, process_dir};

/// The file in a process's folder that names it.
const FILE: &str = "process.json";
/// The short name of a process that was told to end; the kernel keeps 15 bytes of it.
const ENDING: &str = "barque-ending";

/// A process that was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Process {
    /// Its id.
    pub pid: i32,
    /// Its start, in the kernel's ticks since boot.
    pub started: u64,
}

/// How a process of the local cluster stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It runs.
    Running,
    /// It runs still, but was told to end: it holds its ports and its data until it has.
    Ending,
    /// There is none.
    Gone,
}

impl Process {
    /// The process of this id, as it runs now.
    pub fn of(pid: i32) -> Self {
        Self { pid, started: stat(pid).map(|stat| stat.started).unwrap_or_default() }
    }
}

/// The running process of this name, be it ending; `None` when it does not run.
pub fn running(dir: &Path, name: &str) -> Option<Process> {
    let folder = process_dir(dir, name);
    let process: Process = configuration::read(&folder.join(FILE)).ok()?;
    (alive(&process) && !is_of_another(&process, &folder)).then_some(process)
}

/// Whether this folder is a copy of the one that a process belongs to: the process logs there, and that folder names it too.
fn is_of_another(process: &Process, folder: &Path) -> bool {
    let log = std::fs::read_link(format!("/proc/{}/fd/1", process.pid)).unwrap_or_default();
    let Some(own) = log.parent() else { return false };
    configuration::read(&own.join(FILE)).is_ok_and(|known: Process| known == *process) && !is_same_folder(own, folder)
}

/// How the process of this name stands.
pub fn standing(dir: &Path, name: &str) -> Standing {
    match running(dir, name).and_then(|process| stat(process.pid)) {
        None => Standing::Gone,
        Some(stat) if stat.dying || stat.name == ENDING => Standing::Ending,
        Some(_) => Standing::Running,
    }
}

/// Says to whoever looks (`barque up`, ps) that this process was told to end.
pub fn announce_ending() {
    // Without /proc nobody could look either.
    let _ = std::fs::write("/proc/self/comm", ENDING);
}

/// Starts `barque` with these arguments, detached, its output in the process's log.
pub fn start(dir: &Path, name: &str, arguments: &[&str]) -> Result<Process, Error> {
    let folder = process_dir(dir, name);
    std::fs::create_dir_all(&folder).map_err(Error::file("create", &folder))?;
    let log = log_path(dir, name);
    let output = OpenOptions::new().create(true).append(true).open(&log).map_err(Error::file("open", &log))?;
    let errors = output.try_clone().map_err(Error::file("open", &log))?;
    let program = std::env::current_exe().map_err(Error::file("find", Path::new("barque")))?;
    let child = Command::new(&program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        // Away from the terminal at once; then it begins a session of its own.
        .process_group(0)
        .env(session::OWN, "1")
        // Whoever waits for `barque up` does not wait for each of its processes.
        .env_remove(notify::SOCKET)
        .spawn()
        .map_err(Error::file("start", &program))?;
    let process = Process::of(i32::try_from(child.id()).unwrap_or(i32::MAX));
    configuration::write(&folder.join(FILE), &process)?;
    Ok(process)
}

/// An error that quotes the last line of the process's log.
pub fn ended(dir: &Path, name: &str) -> Error {
    let log = log_path(dir, name);
    let reason = last_line(&log).unwrap_or_else(|| "no error message was logged".to_owned());
    Error::Ended { name: name.to_owned(), reason, log }
}

/// Asks all of them to end, and kills those that have not after `patience`.
pub async fn stop(processes: &[Process], patience: Duration) {
    for process in processes {
        signal(process, Signal::SIGTERM);
    }
    let deadline = Instant::now() + patience;
    while processes.iter().any(alive) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for process in processes.iter().filter(|process| alive(process)) {
        signal(process, Signal::SIGKILL);
    }
}

/// Whether it still runs.
pub fn alive(process: &Process) -> bool {
    stat(process.pid).is_some_and(|stat| stat.started == process.started)
}

fn signal(process: &Process, signal: Signal) {
    if alive(process) {
        // It may have ended in between, which is what was wanted.
        let _ = kill(Pid::from_raw(process.pid), signal);
    }
}

fn last_line(path: &Path) -> Option<String> {
    const TAIL_BYTES: u64 = 4_096;
    let mut file = std::fs::File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES))).ok()?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail).ok()?;
    let text = objects::log_text::plain(&String::from_utf8_lossy(&tail));
    text.lines().rev().find(|line| !line.trim().is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_pid_with_another_start_time_does_not_count_as_alive() {
        let own = i32::try_from(std::process::id()).unwrap();
        let process = Process::of(own);
        assert!(alive(&process));
        assert!(!alive(&Process { started: process.started + 1, ..process }));
        assert!(!alive(&Process { pid: i32::MAX, started: 0 }));
    }

    #[test]
    fn terminating_process_is_reported_as_ending() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(standing(folder.path(), "m"), Standing::Gone);
        let own = Process::of(i32::try_from(std::process::id()).unwrap());
        configuration::write(&process_dir(folder.path(), "m").join("process.json"), &own).unwrap();
        assert_eq!(standing(folder.path(), "m"), Standing::Running);
        let name = std::fs::read_to_string("/proc/self/comm").unwrap();
        announce_ending();
        assert_eq!(standing(folder.path(), "m"), Standing::Ending);
        std::fs::write("/proc/self/comm", name.trim_end()).unwrap();
    }

    #[test]
    fn copied_directory_does_not_claim_the_processes_of_the_original() {
        let outer = tempfile::tempdir().unwrap();
        let [one, two, moved] = ["one", "two", "moved"].map(|name| outer.path().join(name));
        std::fs::create_dir_all(one.join("m")).unwrap();
        std::fs::create_dir_all(two.join("m")).unwrap();
        let log = std::fs::File::create(log_path(&one, "m")).unwrap();
        let mut child = Command::new("sleep").arg("1000").stdout(log).spawn().unwrap();
        let process = Process::of(i32::try_from(child.id()).unwrap());
        for dir in [&one, &two] {
            configuration::write(&process_dir(dir, "m").join(FILE), &process).unwrap();
        }
        let seen = [&one, &two].map(|dir| running(dir, "m"));
        std::fs::rename(&one, &moved).unwrap();
        let later = [&moved, &two].map(|dir| running(dir, "m"));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!((seen, later), ([Some(process), None], [Some(process), None]));
    }

    #[test]
    fn error_for_an_exited_process_quotes_the_end_of_its_log() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("m")).unwrap();
        std::fs::write(folder.path().join("m/log"), "one\nbarque: no port\n\n").unwrap();
        assert!(ended(folder.path(), "m").to_string().contains("barque: no port"));
    }
}
