//! The supervisor of `barque up`: starts the processes of a local cluster. One that ran before may have been told to
//! end a moment ago, and is started again when it does; one that the supervisor started must not end.

use std::path::PathBuf;

use crate::Error;
use crate::local::process::{self, Standing};

/// The processes of the cluster that were started or found running.
pub struct Supervisor {
    dir: PathBuf,
    /// Flags that every process gets.
    flags: Vec<String>,
    processes: Vec<Supervised>,
}

struct Supervised {
    name: String,
    arguments: Vec<String>,
    /// Whether this command started it; else it ran before.
    started_here: bool,
}

impl Supervisor {
    /// A supervisor without processes; their folders lie in `dir`.
    pub fn new(dir: PathBuf, flags: Vec<String>) -> Self {
        Self { dir, flags, processes: Vec::new() }
    }

    /// Adds a process, and starts it unless it runs. One that is ending is started by [`Supervisor::restart_ended`]
    /// once it has ended.
    ///
    /// # Errors
    /// [`commands::Error::File`] when it cannot be started.
    pub fn ensure_started(&mut self, name: &str, arguments: &[&str]) -> Result<(), Error> {
        if !self.processes.iter().any(|process| process.name == name) {
            let arguments = arguments.iter().map(|argument| (*argument).to_owned()).chain(self.flags.clone()).collect();
            self.processes.push(Supervised { name: name.to_owned(), arguments, started_here: false });
        }
        self.restart_ended()
    }

    /// Starts every process that ran before this command and has ended.
    ///
    /// # Errors
    /// [`Error::Ended`] for one that this command started; [`commands::Error::File`] when one cannot be started.
    pub fn restart_ended(&mut self) -> Result<(), Error> {
        for supervised in &mut self.processes {
            if process::standing(&self.dir, &supervised.name) != Standing::Gone {
                continue;
            }
            if supervised.started_here {
                return Err(process::ended(&self.dir, &supervised.name));
            }
            let arguments: Vec<&str> = supervised.arguments.iter().map(String::as_str).collect();
            process::start(&self.dir, &supervised.name, &arguments)?;
            supervised.started_here = true;
        }
        Ok(())
    }

    /// Whether this one runs and was not told to end.
    pub fn is_running(&self, name: &str) -> bool {
        process::standing(&self.dir, name) == Standing::Running
    }

    /// Whether all of them run and none was told to end.
    pub fn all_running(&self) -> bool {
        self.processes.iter().all(|supervised| self.is_running(&supervised.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::layout;
    use crate::local::process::Process;

    /// A process that does nothing until it is killed, entered under `name` as if an earlier `up` had started it.
    fn sleeper(dir: &std::path::Path, name: &str) -> std::process::Child {
        let child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let process = Process::of(i32::try_from(child.id()).unwrap());
        configuration::write(&layout::process_dir(dir, name).join("process.json"), &process).unwrap();
        child
    }

    #[test]
    fn adopted_process_is_restarted_and_exit_of_a_spawned_one_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let mut child = sleeper(folder.path(), "m");
        let mut supervisor = Supervisor::new(folder.path().to_owned(), Vec::new());
        // This test's own program stands in for `barque`; told to list nothing, it ends at once.
        supervisor.ensure_started("m", &["--list", "--exact", "no such test"]).unwrap();
        assert!(supervisor.is_running("m") && supervisor.all_running());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!supervisor.all_running());
        supervisor.restart_ended().unwrap();
        let ended = testkit::until("it ends by itself", || supervisor.restart_ended().err());
        assert!(matches!(&ended, Error::Ended { name, .. } if name == "m"), "{ended}");
    }
}
