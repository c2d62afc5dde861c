//! The hidden commands of upgrades, which a maintainer runs in the program of another release. They bypass the parser of
//! the command line, so that no change of it can break them.

use std::ffi::OsStr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use commands::logging::{self, LogArgs};
use configuration::NodeFile;
use maintainer::{CHECK_COMMAND, EXIT_COMMAND, JOB_COMMAND};
use master::config::MasterFile;

use crate::Error;

/// Runs the hidden command of this name; `None` if it is another command.
pub fn run(command: &OsStr) -> Option<ExitCode> {
    let outcome = match command.to_str()? {
        JOB_COMMAND => run_in_unit(maintainer::run_job()),
        EXIT_COMMAND => run_in_unit(maintainer::handle_exit()),
        CHECK_COMMAND => {
            let args: Vec<String> = std::env::args_os().skip(2).map(|arg| arg.to_string_lossy().into_owned()).collect();
            check(&args).map(|()| println!("{}", versions::release()))
        }
        _ => return None,
    };
    Some(commands::dispatch::finish(outcome.map_err(Into::into)))
}

fn run_in_unit(work: impl Future<Output = Result<(), String>>) -> Result<(), Error> {
    logging::init(&LogArgs::default(), None)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::file("start the runtime of", Path::new("barque")))?;
    runtime.block_on(work).map_err(Error::Machine)
}

/// Checks that this release accepts the cluster's level, and the machine's configuration and data. It changes nothing.
fn check(args: &[String]) -> Result<(), Error> {
    let usage = || Error::Usage(format!("usage: barque {CHECK_COMMAND} LEVEL [master=FILE] [node=FILE]"));
    let (level, files) = args.split_first().ok_or_else(usage)?;
    let level: u32 = level.parse().map_err(|_| usage())?;
    let known = state::level::known();
    if level > known {
        return Err(Error::Machine(format!(
            "the cluster is at level {level}, but this release supports only level {known}: use a newer release"
        )));
    }
    for file in files {
        match file.split_once('=') {
            Some(("master", path)) => check_master(Path::new(path))?,
            Some(("node", path)) => check_node(Path::new(path))?,
            // A later release may pass more.
            Some(_) => {}
            None => return Err(usage()),
        }
    }
    Ok(())
}

fn check_master(path: &Path) -> Result<(), Error> {
    let file: MasterFile = configuration::read(path)?;
    file.options()?;
    let format_file = file.dir.join("data/FORMAT");
    let format = std::fs::read_to_string(&format_file).map_err(Error::file("read", &format_file))?;
    if format.trim() != versions::DATA_FORMAT.to_string() {
        return Err(Error::Machine(format!(
            "the master's data have format {}, but this release reads format {}",
            format.trim(),
            versions::DATA_FORMAT
        )));
    }
    Ok(())
}

fn check_node(path: &Path) -> Result<(), Error> {
    let file: NodeFile = configuration::read(path)?;
    let dir = file.dir.clone().unwrap_or_else(|| configuration::NODE_DIR.into());
    node::Settings::new(file, Some(path), None, Duration::ZERO)?;
    node::join::known(&dir)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The refusal of a machine with one role; empty if there is none.
    fn refusal(level: u32, role: &str, keys: &str, format: u32) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config.yaml");
        std::fs::write(&path, format!("name: m1\ndir: {}\n{keys}\n", directory.path().display())).unwrap();
        std::fs::create_dir(directory.path().join("data")).unwrap();
        std::fs::write(directory.path().join("data/FORMAT"), format!("{format}\n")).unwrap();
        let args = [level.to_string(), format!("{role}={}", path.display())];
        check(&args).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn staged_release_refuses_a_newer_level_an_unknown_key_and_another_data_format() {
        let master = "api: {listen: '127.0.0.1:6443'}\npeers: {listen: '127.0.0.1:6444'}";
        let node = "masters: ['127.0.0.1:6443']\naddress: 127.0.0.1";
        let level = state::level::known();
        let format = versions::DATA_FORMAT;
        assert_eq!(refusal(level, "master", master, format), "");
        assert_eq!(refusal(level, "node", node, format), "");
        assert!(refusal(level + 1, "node", node, format).contains("supports only level"));
        assert!(refusal(level, "master", master, format + 1).contains("reads format"));
        assert!(refusal(level, "master", &format!("{master}\nlaterKey: 1"), format).contains("laterKey"));
        assert!(refusal(level, "node", &format!("{node}\nlaterKey: 1"), format).contains("laterKey"));
    }
}
