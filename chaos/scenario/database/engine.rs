//! A Docker engine of the campaign's own, which it may restart. It runs in the namespaces of [`harness::world`], with an
//! empty `/run`, so the machine's engine and its containers are out of reach.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base::claims::{Claims, ports_dir, ranges_dir};
use harness::Error;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use testkit::{TimedOut, Wait};

use super::{PATIENCE, system};

/// How often an engine that starts or stops is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Its configuration and its log. All that it has is in memory, and ends with the campaign.
const CONFIG: &str = "/run/engine.json";
const LOG: &str = "/run/engine.log";
/// The disk of its images and containers.
const DATA: &str = "/run/engine";

/// The running engine. Dropping it stops it.
pub struct Engine(Child);

impl Engine {
    /// Starts it, without images.
    pub fn start() -> Result<Self, Error> {
        if !harness::world::is_entered() {
            return Err(Error::Answer("an engine of its own needs namespaces of its own".into()));
        }
        system(Command::new("mount").args(["-t", "tmpfs", "run", "/run"]))?;
        // Owners outside of these namespaces would seem to be gone, and lose their claims.
        for claims in [ports_dir(), ranges_dir()] {
            Claims::lock(&claims).map_err(Error::system("create a directory of claims"))?;
            system(Command::new("mount").args(["-t", "tmpfs", "claims"]).arg(claims))?;
        }
        system(Command::new("mount").args(["--make-rshared", "/"]))?;
        system(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        std::fs::create_dir(DATA).map_err(Error::system("make the engine's folder"))?;
        system(Command::new("mount").args(["-t", "tmpfs", "engine", DATA]))?;
        let config = json!({"data-root": DATA, "exec-opts": ["native.cgroupdriver=cgroupfs"]});
        std::fs::write(CONFIG, config.to_string()).map_err(Error::system("configure the engine"))?;
        Self::launch()
    }

    /// Restarts it as `systemctl restart docker` does: it stops all containers.
    pub fn restart(&mut self) -> Result<(), Error> {
        self.stop()?;
        *self = Self::launch()?;
        Ok(())
    }

    /// Leaves so many MiB free on its disk; `None` for as many as a tmpfs has.
    pub fn limit_room(&self, mib: Option<u64>) -> Result<(), Error> {
        let disk = nix::sys::statvfs::statvfs(DATA).map_err(std::io::Error::from);
        let disk = disk.map_err(Error::system("measure the engine's disk"))?;
        let used = (disk.blocks() - disk.blocks_free()) * disk.fragment_size();
        let size = mib.map_or_else(|| "50%".to_owned(), |mib| (used + (mib << 20)).to_string());
        system(Command::new("mount").args(["-o", &format!("remount,size={size}"), DATA]))
    }

    fn launch() -> Result<Self, Error> {
        let log = File::create(LOG).map_err(Error::system("open the engine's log"))?;
        let child = Command::new("dockerd").args(["--config-file", CONFIG]).stdout(Stdio::null()).stderr(log).spawn();
        let engine = Self(child.map_err(Error::system("start dockerd"))?);
        wait("an answer of the engine", || system(Command::new("docker").arg("version")).is_ok())?;
        Ok(engine)
    }

    fn stop(&mut self) -> Result<(), Error> {
        if let (Ok(None), Ok(pid)) = (self.0.try_wait(), i32::try_from(self.0.id())) {
            kill(Pid::from_raw(pid), Signal::SIGTERM)
                .map_err(std::io::Error::from)
                .map_err(Error::system("stop dockerd"))?;
        }
        wait("the end of the engine", || !matches!(self.0.try_wait(), Ok(None)))
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            eprintln!("{error}");
        }
    }
}

fn wait(what: &str, is_so: impl FnMut() -> bool) -> Result<(), Error> {
    let log = || format!("its log:\n{}", std::fs::read_to_string(LOG).unwrap_or_default());
    let outcome = Wait::new(what).within(PATIENCE).every(LOOK_EVERY).poll(is_so);
    outcome.map_err(|timeout| TimedOut { last: Some(log()), ..timeout }.into())
}
